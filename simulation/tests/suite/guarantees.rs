//! Every guarantee of the manual names a test, or a checker of the simulation, that exists.

use crate::tidy::{root, sources};
use std::collections::BTreeSet;
use std::fs;

const PAGES: [&str; 2] = ["docs/reference/guarantees.md", "docs/reference/failures.md"];

/// The names that a page may cite.
struct Names {
    tests: BTreeSet<String>,
    /// The source of the simulation, in which each checker's name is a string.
    simulation: String,
}

impl Names {
    fn of_workspace() -> Names {
        let mut names = Names { tests: BTreeSet::new(), simulation: String::new() };
        for (path, text) in sources() {
            names.tests.extend(rust_tests(&text));
            if path.starts_with("simulation/src/") {
                names.simulation += text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(&text);
            }
        }
        for entry in fs::read_dir(root().join("client/python/tests")).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.extension().is_some_and(|extension| extension == "py") {
                names.tests.extend(python_tests(&fs::read_to_string(path).expect("a source")));
            }
        }
        names
    }

    /// A test's name has underscores, and a checker's has none.
    fn contains(&self, name: &str) -> bool {
        if name.contains('_') {
            self.tests.contains(name)
        } else {
            has_checker(&self.simulation, name)
        }
    }
}

/// Whether `source` reports violations under `name`. The same string may also be a JSON key or a
/// label, which must not stand in for a checker that was removed.
fn has_checker(source: &str, name: &str) -> bool {
    source.match_indices(&format!("\"{name}\"")).any(|(start, quoted)| {
        let before = source[..start].trim_end();
        let after = &source[start + quoted.len()..];

        let is_named = before.ends_with("name:") || before.ends_with("broken(");
        let has_detail = after
            .strip_prefix(',')
            .is_some_and(|rest| rest.trim_start().starts_with(char::is_alphabetic));
        is_named || (before.ends_with('(') && has_detail)
    })
}

fn rust_tests(text: &str) -> Vec<String> {
    let after_attributes = ["#[test]", "#[tokio::test"].map(|it| text.split(it).skip(1));
    let name = |rest: &str| Some(rest.split_once("fn ")?.1.split_once('(')?.0.to_owned());
    after_attributes.into_iter().flatten().filter_map(name).collect()
}

fn python_tests(text: &str) -> Vec<String> {
    let name = |rest: &str| Some(format!("test_{}", rest.split_once('(')?.0));
    text.split("def test_").skip(1).filter_map(name).collect()
}

/// The first and last cell of each row in the tables that end with the column "Checked by",
/// without the rows that only begin a group.
fn rows(page: &str) -> Vec<(&str, &str)> {
    let tables = page.split("| Checked by |\n").skip(1);
    let lines = tables.flat_map(|it| it.lines().skip(1).take_while(|line| line.starts_with('|')));
    let cells = lines.map(|line| Vec::from_iter(line.trim_matches('|').split('|').map(str::trim)));
    let ends = cells.map(|cells| (cells[0], cells[cells.len() - 1]));
    ends.filter(|(first, _)| !(first.starts_with("**") && first.ends_with("**"))).collect()
}

fn faults(page: &str, names: &Names) -> Vec<String> {
    let mut found = Vec::new();
    for (guarantee, checks) in rows(page) {
        let cited = Vec::from_iter(checks.split('`').skip(1).step_by(2));
        if cited.is_empty() {
            found.push(format!("nothing checks: {guarantee}"));
        }
        let unknown = cited.into_iter().filter(|name| !names.contains(name));
        found.extend(unknown.map(|name| format!("no test or checker is called {name}")));
    }
    found
}

/// The words such as `I7`.
fn property_ids(text: &str) -> BTreeSet<&str> {
    let is_id = |word: &&str| word.strip_prefix('I').is_some_and(|it| it.parse::<u8>().is_ok());
    text.split(|letter: char| !letter.is_alphanumeric()).filter(is_id).collect()
}

fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).expect("a page of the manual")
}

#[test]
fn every_guarantee_names_a_test_or_checker_that_exists() {
    let names = Names::of_workspace();
    for page in PAGES {
        let text = read(page);
        assert!(rows(&text).len() > 20, "{page} has its tables");
        let found = faults(&text, &names);
        assert!(found.is_empty(), "{page}: {found:#?}");
    }
}

#[test]
fn a_missing_name_or_a_function_that_is_no_test_is_found() {
    let page = "| Guarantee | Checked by |\n|---|---|\n| **Group** | |\n\
                | One | `kept` (I1)<br>`functions_are_found_and_measured` |\n\
                | Two | |\n| Three | `no such checker`<br>`rust_tests` |\n\nText | `other_name` |\n";
    let expected = [
        "nothing checks: Two",
        "no test or checker is called no such checker",
        "no test or checker is called rust_tests",
    ];
    assert_eq!(faults(page, &Names::of_workspace()), expected);
}

#[test]
fn a_string_that_reports_no_violation_is_no_checker() {
    let reports = [
        r#"Property { name: "inputs", checker }"#,
        r#"return Err(("inputs", detail));"#,
        r#"check(history).map_err(broken("inputs"))"#,
    ];
    for source in reports {
        assert!(has_checker(source, "inputs"), "{source}");
    }

    let others = [
        r#"json!({ "inputs": inputs })"#,
        r#"Call::Inputs => "inputs","#,
        r#"("inputs", &["an event"])"#,
        r#"const LEFT_OUT: [&str; 2] = ["inputs", "order"];"#,
    ];
    for source in others {
        assert!(!has_checker(source, "inputs"), "{source}");
    }
}

#[test]
fn every_property_that_the_simulation_cites_is_a_guarantee() {
    let (page, names) = (read(PAGES[0]), Names::of_workspace());
    let (cited, defined) = (property_ids(&names.simulation), property_ids(&page));
    assert!(cited.len() > 40);
    assert_eq!(Vec::from_iter(cited.difference(&defined)), [&""; 0]);
}
