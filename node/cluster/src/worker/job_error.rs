//! Prepares an error for the job's record, which its tenant can read.

use atelier_state::limits::ERROR_BYTES_MAX;

/// Removes the directories of absolute paths, and cuts the text to the length that is stored.
/// The node's log has the whole error.
pub(super) fn for_tenant(error: &str) -> String {
    let mut text: String =
        error.split_inclusive(char::is_whitespace).map(without_folders).collect();
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    text
}

fn without_folders(word: &str) -> String {
    let path = word.trim_start_matches(['"', '\'', '`', '(']);
    let quotes = &word[..word.len() - path.len()];
    // The routes of an upstream are no secret, and tell the user what to enable.
    let is_file = path.starts_with('/') && !path.starts_with("/v1/");
    match path.rsplit_once('/').filter(|(folders, _)| is_file && !folders.is_empty()) {
        Some((_, name)) => format!("{quotes}…/{name}"),
        None => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jobs_error_does_not_show_the_nodes_directories() {
        for (error, expected) in [
            ("union: cannot read /srv/atelier/blobs/9f: gone", "union: cannot read …/9f: gone"),
            ("cannot open \"/data/a.png\"\n/x/y", "cannot open \"…/a.png\"\n…/y"),
            ("3 / 4 of /v1/embeddings at http://a/b", "3 / 4 of /v1/embeddings at http://a/b"),
        ] {
            assert_eq!(for_tenant(error), expected);
        }
    }
}
