//! Checks that the relative links and repository paths in the manual exist.

use std::path::Path;

use super::pages::{code, pages, prose, root};

/// A word of code that starts with one of these is a path in the repository.
const DIRECTORIES: [&str; 7] =
    [".cargo/", ".ci/", "client/", "docs/", "node/", "proto/", "simulation/"];

#[test]
fn every_link_and_path_exists() {
    let pages = pages();
    assert!(pages.iter().map(|(_, text)| links(text).len()).sum::<usize>() > 50);
    assert!(pages.iter().map(|(_, text)| paths(text).len()).sum::<usize>() > 20);
    let mut broken = Vec::new();
    for (page, text) in &pages {
        broken.extend(missing(page, text).iter().map(|it| format!("{}: {it}", page.display())));
    }
    assert!(broken.is_empty(), "these do not exist: {broken:#?}");
}

#[test]
fn a_missing_file_heading_or_path_is_found() {
    let text = "[a](cli.md#exit-codes) [b](absent.md) [c](cli.md#absent) [d](https://example.org) \
                `client/src/lib.rs` `client/absent.rs` `docs/*.md`";
    let found = missing(Path::new("docs/reference/cli.md"), text);
    assert_eq!(found, ["absent.md", "cli.md#absent", "client/absent.rs"]);
}

fn missing(page: &Path, text: &str) -> Vec<String> {
    let links = links(text).into_iter().filter(|link| !resolves(page, link));
    links.chain(paths(text).into_iter().filter(|path| !root().join(path).exists())).collect()
}

/// The targets of relative links and images.
fn links(text: &str) -> Vec<String> {
    let prose = prose(text);
    let targets = prose.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).map(str::to_owned).collect()
}

/// The repository paths in code. A pattern or placeholder is cut back to its directory.
fn paths(text: &str) -> Vec<String> {
    let code = code(text);
    let words = code.iter().flat_map(|line| line.split([' ', '=', '"', '\'', '(', ')', ',', ':']));
    let paths = words.filter(|word| DIRECTORIES.iter().any(|start| word.starts_with(start)));
    let literal = |path: &str| match path.split_once(['*', '<', '{', '$', '…']) {
        Some((start, _)) => start.rsplit_once('/').unwrap().0.to_owned(),
        None => path.to_owned(),
    };
    paths.map(literal).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
    let page = root().join(page);
    let target = if file.is_empty() { page } else { page.parent().unwrap().join(file) };
    if fragment.is_empty() {
        return target.exists();
    }
    let text = prose(&std::fs::read_to_string(target).unwrap_or_default());
    text.lines().filter(|line| line.starts_with('#')).any(|heading| anchor(heading) == fragment)
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "")
}
