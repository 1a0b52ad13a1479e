//! Habits of the source that a machine can hold: sizes, stubs, and who may call what.

use std::fs;
use std::path::{Path, PathBuf};

/// A file longer than this is two things.
const FILE_LINES_MAX: usize = 700;
/// A function longer than this hides something.
const FUNCTION_LINES_MAX: usize = 70;
/// The model is read beside the paper, top to bottom.
const LONG_FILES: [&str; 1] = ["node/diffusion/src/transformer.rs"];

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace holds this crate").into()
}

fn sources_below(folder: &Path, found: &mut Vec<PathBuf>) {
    let entries = fs::read_dir(folder).expect("a folder of the workspace can be read");
    for path in entries.map(|entry| entry.expect("an entry can be read").path()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            sources_below(&path, found);
        } else if name.ends_with(".rs") {
            found.push(path);
        }
    }
}

pub(crate) fn sources() -> Vec<(String, String)> {
    let mut paths = Vec::new();
    for folder in ["proto", "node", "client", "simulation"] {
        sources_below(&root().join(folder), &mut paths);
    }
    assert!(paths.len() > 30, "the walk finds the sources");
    paths
        .into_iter()
        .map(|path| {
            let text = fs::read_to_string(&path).expect("a source is UTF-8");
            let name = path.strip_prefix(root()).expect("below the root").display().to_string();
            (name, text)
        })
        .collect()
}

/// Counts lines without blank ones and comments, so that the limits do not discourage either.
fn code_lines<'a>(lines: impl Iterator<Item = &'a str>) -> usize {
    lines.map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).count()
}

/// First line and length of each function with a body, of a file that rustfmt has laid out.
fn functions(text: &str) -> Vec<(usize, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        let body = line.trim_start();
        let mut words = body.split_whitespace();
        let qualifier = |word: &&str| {
            word.starts_with("pub") || ["async", "const", "unsafe", "extern"].contains(word)
        };
        let is_function = words.find(|word| !qualifier(word)) == Some("fn");
        let mut head = lines[start..].iter().map(|line| line.trim_end());
        let declared = head.find(|line| line.ends_with('{') || line.ends_with(';'));
        if !is_function || declared.is_some_and(|line| line.ends_with(';')) {
            continue;
        }
        let end = format!("{}}}", &line[..line.len() - body.len()]);
        let length = lines[start..].iter().position(|l| *l == end).map_or(1, |n| n + 1);
        found.push((start + 1, code_lines(lines[start..start + length].iter().copied())));
    }
    found
}

#[test]
fn functions_are_found_and_measured() {
    let text = "struct A {\n    f: fn() -> u8,\n}\ntrait B {\n    fn c(\n        &self,\n    );\n}\n\
                pub async fn d() {\n\n    // Why.\n    e();\n}\n";
    assert_eq!(functions(text), [(9, 3)]);
}

#[test]
fn no_function_is_longer_than_a_screen() {
    let mut long = Vec::new();
    for (name, text) in sources() {
        for (line, length) in functions(&text) {
            if length > FUNCTION_LINES_MAX {
                long.push(format!("{name}:{line} has {length} lines"));
            }
        }
    }
    assert!(long.is_empty(), "functions above {FUNCTION_LINES_MAX} lines: {long:#?}");
}

#[test]
fn no_file_is_two_things() {
    let long: Vec<_> = sources()
        .into_iter()
        .filter(|(name, _)| !LONG_FILES.contains(&name.as_str()))
        .map(|(name, text)| (name, code_lines(text.lines())))
        .filter(|(_, lines)| *lines > FILE_LINES_MAX)
        .collect();
    assert!(long.is_empty(), "files above {FILE_LINES_MAX} lines: {long:?}");
}

#[test]
fn nothing_is_left_to_do_and_no_test_is_skipped() {
    // Written apart, so that this file is not found by its own search. Clippy finds the stubs.
    let marks = [["#[ig", "nore"], ["TO", "DO"], ["FIX", "ME"]];
    for (name, text) in sources() {
        for mark in &marks {
            assert!(!text.contains(&mark.concat()), "{name} holds {}", mark.concat());
        }
    }
}

#[test]
fn only_fuzz_targets_and_the_gpu_kit_include_modules_by_path() {
    let attribute = ["#[pa", "th"].concat();
    for (name, text) in sources() {
        // The kit joins whole programs, which must stay out of the library that a node links.
        let is_kit = name == "node/diffusion/examples/gpu_kit.rs";
        let is_allowed =
            is_kit || name.starts_with("simulation/fuzz/") || !text.contains(&attribute);
        assert!(is_allowed, "{name} has {attribute}]; share the module through a crate");
    }
}

/// The library crates of a node, by directory below `node/`, without those for tests.
fn node_crates() -> Vec<String> {
    let crate_of = |(name, _): (String, String)| {
        Some(name.strip_prefix("node/")?.strip_suffix("/src/lib.rs")?.to_owned())
    };
    let crates = sources().into_iter().filter_map(crate_of);
    crates.filter(|krate| !["bench", "testing"].contains(&&**krate)).collect()
}

/// The source files of a node's crate, without their tests.
fn product_of(krate: &str) -> Vec<(String, String)> {
    let mut files = sources();
    files.retain(|(name, _)| {
        name.starts_with(&format!("node/{krate}/src/")) && !name.contains("test")
    });
    assert!(!files.is_empty(), "node/{krate} has no source");
    for (_, text) in &mut files {
        text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
    }
    files
}

#[test]
fn only_the_applier_applies() {
    let mut files: Vec<_> = node_crates()
        .iter()
        .filter(|krate| *krate != "state")
        .flat_map(|it| product_of(it))
        .collect();
    files.extend(sources().into_iter().filter(|(name, _)| name.starts_with("node/src/")));
    files.retain(|(_, text)| text.contains(".apply(index"));
    let names: Vec<_> = files.iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["node/raft/src/apply.rs"]);
}

#[test]
fn transports_never_read_the_replicated_state() {
    let mut files: Vec<_> = ["http", "http-compat", "http-core"].map(product_of).concat();
    files.extend(product_of("api").into_iter().filter(|(name, _)| name.contains("/src/grpc")));
    // The probes only hand the state to the metrics.
    files.retain(|(name, _)| name != "node/http-core/src/probes.rs");
    assert!(files.len() > 50, "the transports are found");
    for (name, text) in files {
        for read in [".view()", ".view.", "view::View", "atelier_state::State", ".state."] {
            assert!(!text.contains(read), "{name} has {read}; add a named query to the gateway");
        }
    }
}

/// Whether a source borrows from a view receiver. It knows one by the name `view`, by its declared
/// type, or by the `let` that copies it.
fn borrows_a_view(text: &str) -> bool {
    let mut names = vec!["view", "view()"];
    for line in text.lines() {
        let declared =
            line.split_once("watch::Receiver<View>").and_then(|(head, _)| head.rsplit_once(": "));
        let is_copy = line.ends_with(".view();") || line.ends_with("view.clone();");
        let bound = if is_copy { line.split_once(" = ") } else { declared };
        names.extend(bound.and_then(|(head, _)| head.rsplit([' ', '(']).next()));
    }

    // Joins the lines of a method chain.
    let code = Vec::from_iter(text.split_whitespace())
        .join(" ")
        .replace(" .", ".")
        .replace(".clone()", "");
    let mut borrows = code.match_indices(".borrow").chain(code.match_indices(".wait_for("));
    borrows.any(|(at, _)| {
        let mut heads = names.iter().filter_map(|name| code[..at].strip_suffix(name));
        heads.any(|head| !head.ends_with(char::is_alphanumeric))
    })
}

#[test]
fn borrows_of_a_view_are_found() {
    for text in [
        "self.parts.view\n    .borrow().state",
        "log.view().clone().wait_for(is_ready)",
        "let mut changes = log.view();\nchanges.borrow_and_update()",
        "fn f(id: u64, applied: &mut watch::Receiver<View>) {\napplied.borrow()",
    ] {
        assert!(borrows_a_view(text), "{text}");
    }
    assert!(!borrows_a_view("view.get(); status.borrow(); preview.borrow()"));
}

/// A nested borrow deadlocks with the applier, and `ViewHandle` cannot make one.
#[test]
fn only_the_view_handle_borrows_a_view() {
    let mut files = Vec::from_iter(node_crates().iter().flat_map(|it| product_of(it)));
    files.extend(sources().into_iter().filter(|(name, _)| name.starts_with("node/src/")));
    files.retain(|(_, text)| borrows_a_view(text));

    let names: Vec<_> = files.iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["node/ports/src/view.rs"], "read the view through a ViewHandle");
}

#[test]
fn unsafe_stays_in_the_engine() {
    let node = node_crates().into_iter().filter(|krate| krate != "diffusion");
    let node = node.map(|krate| format!("node/{krate}/src/lib.rs"));
    let libraries = ["proto", "client", "simulation"].map(|krate| format!("{krate}/src/lib.rs"));
    let programs = ["node", "client", "simulation"].map(|krate| format!("{krate}/src/main.rs"));
    for file in node.chain(libraries).chain(programs) {
        let text = fs::read_to_string(root().join(&file)).expect("a crate root");
        assert!(text.contains("#![forbid(unsafe_code)]"), "{file} does not forbid unsafe");
    }
}
