//! Only `legacy` modules and their tests use what those modules define.
//!
//! The names are read from the modules, so a new one needs no entry here. A method whose name other
//! types have too cannot be found as text: list it in `.clippy.toml`.

use super::tidy::sources;

type File = (String, String);

#[test]
fn only_legacy_modules_and_their_tests_use_legacy_names() {
    let uses = legacy_uses(&sources());
    assert!(uses.is_empty(), "use the current items instead: {uses:#?}");
}

#[test]
fn a_planted_use_is_found() {
    let mut files = sources();
    files.retain(|(name, text)| is_legacy(name) || text.contains("legacy::"));
    for (name, text) in [
        ("node/src/a.rs", "use atelier_client::{\n    Client, Submission,\n};"),
        ("node/src/a.rs", "let clock = atelier_peer::real::SystemClock::new();"),
        ("node/src/a.rs", "use atelier_peer::ports::Clock;"),
        ("node/src/a.rs", "use atelier_engine::port::Picture;"),
        ("node/src/a.rs", "client.job_details(id).await"),
        ("node/http/src/a.rs", "use crate::Front;"),
        ("node/http/src/a.rs", "http.gateway\n    .read_job(context, id)"),
    ] {
        let files = [&files[..], &[(name.to_owned(), text.to_owned())]].concat();
        assert!(legacy_uses(&files).iter().any(|it| it.starts_with(name)), "{text}");
    }
}

fn legacy_uses(files: &[File]) -> Vec<String> {
    let (legacy, current): (Vec<&File>, Vec<&File>) = files.iter().partition(|it| is_legacy(&it.0));
    let current: Vec<_> = current.iter().map(|(name, text)| (name, code_of(text))).collect();
    let mut uses = Vec::new();
    for (owner, text) in files.iter().filter(|it| !is_legacy(&it.0)) {
        let names = legacy_exports(owner, text, files);
        let Some((folder, file)) = owner.split_once("/src/").filter(|_| !names.is_empty()) else {
            continue;
        };
        let module = format!("::{}", file.trim_end_matches(".rs")).replace('/', "::");
        let module = module.trim_end_matches("::lib");
        let krate = format!("atelier_{}", folder.trim_start_matches("node/").replace('-', "_"));
        for (name, code) in &current {
            let root = if name.starts_with(&format!("{folder}/src/")) { "crate" } else { &krate };
            let used = names_after(&format!("{root}{module}::"), code);
            let used = used.into_iter().filter(|it| names.contains(it));
            uses.extend(used.map(|it| format!("{name}: {krate}{module}::{it}")));
        }
    }
    let lines = legacy.iter().flat_map(|(_, text)| text.lines());
    let methods = lines.filter(|line| line.starts_with("    pub ")).filter_map(|line| {
        let method = words(line.split_once("fn ")?.1).next()?;
        let definition = format!("fn {method}(");
        current.iter().all(|(_, code)| !code.contains(&definition)).then_some(method)
    });
    for call in methods.map(|method| format!(".{method}(")) {
        let callers = current.iter().filter(|(_, code)| code.contains(&call));
        uses.extend(callers.map(|(name, _)| format!("{name}: {call})")));
    }

    // The gateway's released methods have the names of its services' methods.
    let of_gateway = legacy.iter().filter(|it| it.0.starts_with("node/api/src/legacy/"));
    let definitions = of_gateway.flat_map(|(_, text)| text.split(" fn ").skip(1));
    let delegations: Vec<&str> = definitions.filter_map(|it| words(it).next()).collect();
    // Tests call RPCs of the same names.
    for (name, code) in current.iter().filter(|it| !it.0.contains("/test")) {
        for rest in code.split("gateway").skip(1) {
            let Some(call) = rest.trim_start().strip_prefix('.') else { continue };
            let method = call.split('(').next().unwrap_or_default();
            if delegations.contains(&method) {
                uses.push(format!("{name}: Gateway::{method}"));
            }
        }
    }
    uses
}

fn is_legacy(name: &str) -> bool {
    name.contains("/legacy") || name.contains("/released/")
}

/// Returns a file without its comments and its tests named `legacy_…`.
fn code_of(text: &str) -> String {
    let mut in_test = false;
    let lines = text.lines().filter(|line| {
        in_test = line.contains("fn legacy_") || (in_test && *line != "}");
        !in_test && !line.trim_start().starts_with("//")
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Lists the names that a file re-exports from its crate's `legacy` module.
fn legacy_exports<'a>(name: &str, text: &'a str, files: &'a [File]) -> Vec<&'a str> {
    let statements = |text: &'a str| text.split("\npub ").skip(1);
    let mut names = Vec::new();
    for statement in statements(text).filter(|it| it.starts_with("use ")) {
        match statement.split(';').next().and_then(|it| it.split_once("legacy::")) {
            Some((_, "*")) => {
                let module = name.replace("lib.rs", "legacy.rs");
                let (_, text) =
                    files.iter().find(|it| it.0 == module).expect("it is beside lib.rs");
                for item in statements(text) {
                    let end = if item.starts_with("use ") { ';' } else { '{' };
                    names.extend(last_words(item.split(end).next().unwrap_or_default()));
                }
            }
            Some((_, list)) => names.extend(last_words(list)),
            None => {}
        }
    }
    names
}

/// Lists the names that follow a path, alone or in braces.
fn names_after<'a>(path: &str, code: &'a str) -> Vec<&'a str> {
    let items = code.split(path).skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split(';').next().unwrap_or_default().split(',').collect(),
        None => vec![rest],
    });
    // A log filter, such as `atelier_peer::raft=debug`, may name a former module.
    let name = |item: &'a str| words(item).next().filter(|it| !item.starts_with(&format!("{it}=")));
    items.filter_map(name).collect()
}

fn last_words(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter_map(|item| words(item).last())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}
