//! Prepares the server's texts for a job's error, which its tenant reads.

use super::prompt::Classes;

/// Bytes of one excerpt.
const EXCERPT_BYTES_MAX: usize = 300;

/// Names a node as `node 4 (KSampler)`.
pub(super) fn node_name(id: &str, classes: &Classes) -> String {
    match classes.get(id) {
        Some(class) => format!("node {id} ({class})"),
        None => format!("node {}", cut(id)),
    }
}

/// Quotes a value of the tenant's own workflow.
pub(super) fn quoted(value: &str) -> String {
    format!("\"{}\"", cut(value))
}

/// Returns the start of a text on one line, without directories and Python's lists of names.
pub(super) fn excerpt(text: &str) -> String {
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(start) = ["['", "[\""].iter().filter_map(|it| rest.find(it)).min() {
        kept.extend([&rest[..start], "[…]"]);
        let end = ["']", "\"]"].iter().filter_map(|it| rest[start..].find(it)).min();
        rest = end.map_or("", |end| &rest[start + end + 2..]);
        if kept.len() > 4 * EXCERPT_BYTES_MAX {
            rest = "";
        }
    }
    kept.push_str(rest);
    let words = kept.split_whitespace().take(EXCERPT_BYTES_MAX).map(without_directories);
    cut(&words.collect::<Vec<_>>().join(" "))
}

/// Shortens an absolute path, also one of Windows, to its last name.
fn without_directories(word: &str) -> String {
    let separators = ['/', '\\'];
    match (word.find(separators), word.rfind(separators)) {
        (Some(first), Some(last))
            if first < last && !word[..first].ends_with(char::is_alphanumeric) =>
        {
            format!("{}…/{}", &word[..first], &word[last + 1..])
        }
        _ => word.to_owned(),
    }
}

fn cut(text: &str) -> String {
    match text.len() <= EXCERPT_BYTES_MAX {
        true => text.to_owned(),
        false => format!("{}…", &text[..text.floor_char_boundary(EXCERPT_BYTES_MAX)]),
    }
}
