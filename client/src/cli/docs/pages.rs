//! Reads the manual's Markdown pages, and separates their code from their prose.

use std::path::{Path, PathBuf};

/// The root of the repository.
pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The path from the root and the text of `README.md`, the code map and every page below `docs/`.
pub(super) fn pages() -> Vec<(PathBuf, String)> {
    let mut paths = files_below(Path::new("docs"));
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    paths.extend(["README.md".into(), "node/README.md".into()]);
    paths.sort();
    let read = |path: PathBuf| {
        let text = std::fs::read_to_string(root().join(&path)).unwrap();
        (path, text)
    };
    paths.into_iter().map(read).collect()
}

/// The files in a folder and its subfolders. All paths are relative to the root.
pub(super) fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(root().join(folder)).unwrap() {
        let path = folder.join(entry.unwrap().file_name());
        if root().join(&path).is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}

/// The text outside fenced code blocks.
pub(super) fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// Every line of a fenced block, with continuation lines joined, and every inline code span.
pub(super) fn code(page: &str) -> Vec<String> {
    let mut code = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        // The first line names the language.
        code.extend(block.replace("\\\n", " ").lines().skip(1).map(str::to_owned));
    }
    code.extend(prose(page).split("\n\n").flat_map(spans));
    code
}

/// The inline code spans of a paragraph.
pub(super) fn spans(paragraph: &str) -> impl Iterator<Item = String> {
    paragraph.split('`').skip(1).step_by(2).map(|span| span.replace('\n', " "))
}

#[test]
fn every_part_of_the_manual_is_read() {
    let pages = pages();
    for part in ["docs/guides", "docs/reference", "docs/internals"] {
        assert!(pages.iter().any(|(path, _)| path.starts_with(part)), "no page in {part}");
    }
}

#[test]
fn code_is_found_in_blocks_and_spans() {
    let page = "Run `a\nb`.\n\n```sh\nc \\\nd\n```\n\nThen `e`.";
    assert_eq!(code(page), ["c  d", "a b", "e"]);
}
