//! Holds what people read to one word for each thing, and to the singular after a 1.

use super::pages::{files_below, pages, prose, root};

/// The words that are only left in released names, which the manual writes as code.
const RETIRED: [&str; 8] =
    ["leased", "star", "stars", "starred", "unstar", "archived", "unarchived", "archiving"];

#[test]
fn the_manual_and_the_help_say_running_and_kept() {
    let mut found = Vec::new();
    for (path, page) in pages().into_iter().filter(|(path, _)| !path.starts_with("docs/internals"))
    {
        let text: String = prose(&page).split('`').step_by(2).collect::<Vec<_>>().join(" ");
        // A dot or an underscore makes a word a part of a name.
        let words = text.split(|it: char| !it.is_alphanumeric() && !"._".contains(it));
        let words = words.map(|word| word.trim_end_matches('.').to_lowercase());
        let retired = words.filter(|word| RETIRED.contains(&word.as_str()));
        found.extend(retired.map(|word| format!("{}: {word}", path.display())));
    }
    assert_eq!(found, [""; 0]);
}

#[test]
fn no_command_writes_a_number_before_a_fixed_plural() {
    // These are no number, or never 1.
    let allowed = [
        "{phase} jobs",
        "{images} images cannot",
        "all {images} images",
        "scopes.len()",
        "ids.len()",
        "{refused} of {jobs} jobs were rejected, and",
    ];
    let mut found = Vec::new();
    for path in files_below("client/src/cli".as_ref()).iter().filter(|it| !it.ends_with("words.rs"))
    {
        let source = std::fs::read_to_string(root().join(path)).unwrap();
        let lines = source.split("#[cfg(test)]").next().unwrap().lines();
        let counts = |line: &&str| ["} jobs", "} images"].iter().any(|it| line.contains(it));
        let lines = lines.filter(counts).filter(|line| !allowed.iter().any(|it| line.contains(it)));
        found.extend(lines.map(|line| format!("{}: {}", path.display(), line.trim())));
    }
    assert_eq!(found, [""; 0], "use `wording::count`");
}
