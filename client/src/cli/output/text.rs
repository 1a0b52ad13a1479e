//! Formats tables, times and untrusted text.

use std::io::Write;
use std::time::Duration;

use atelier_prompt::label::TOY;
use comfy_table::{ContentArrangement, Table, presets};

pub(crate) use atelier_health::rfc3339;

/// Seconds with two digits, as a person reads them.
pub(crate) fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// Rows under a header, each column as wide as its widest cell.
pub(crate) fn aligned(header: &[&str], rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    // A terminal wraps a long row better than a table that squeezes each column.
    table.set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header.iter().map(|name| name.to_uppercase()));
    for row in rows {
        table.add_row(row.iter().map(|cell| plain(cell)));
    }
    table.trim_fmt()
}

/// Says something that is no result, on standard error.
pub(crate) fn note(text: &str) {
    // A note that cannot be told is not worth an error.
    let _ = writeln!(std::io::stderr(), "{}", plain_lines(text));
}

/// Replaces control characters by spaces: what others wrote must not steer the terminal.
pub(crate) fn plain(text: &str) -> String {
    text.replace(is_control, " ")
}

/// The same, but for the ends of lines.
pub(crate) fn plain_lines(text: &str) -> String {
    text.replace(|letter: char| is_control(letter) && letter != '\n', " ")
}

/// Includes Unicode's line separators, and the bidirectional embeddings, overrides and isolates,
/// which reorder the rest of a line. Joiners and direction marks are part of ordinary text.
fn is_control(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Marks the toy model wherever a text has its label, which looks like that of a real model.
pub(crate) fn with_toy_marked(text: &str) -> String {
    text.replace(TOY, &format!("{TOY} [toy]"))
}

/// Says that a cluster serves the toy model.
pub(crate) fn toy_notice() -> String {
    format!("{TOY} is the toy model, which generates only simple icons")
}

/// A time that passed, in its largest unit.
pub(crate) fn ago(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s ago"),
        seconds @ 120..7_200 => format!("{} min ago", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h ago", seconds / 3_600),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}

/// A dash for nothing.
pub(crate) fn dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Items separated by commas; `None` if there are none.
pub(crate) fn joined(items: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    atelier_json::non_empty(&items.join(", "))
}

/// Lists ids as `node 1` or `nodes 1, 2`.
pub(crate) fn named(nodes: &[u64]) -> String {
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", ids(nodes))
}

/// Lists ids. Of more than a cluster can have members, it lists the first few and counts the rest.
pub(crate) fn ids(nodes: &[u64]) -> String {
    match nodes.len() {
        0..=64 => joined(nodes).unwrap_or_default(),
        count => format!("{} and {} more", ids(&nodes[..8]), count - 8),
    }
}

/// A number of bytes in its largest decimal unit.
pub(crate) fn size(bytes: u64) -> String {
    let units = [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    match units.iter().find(|(unit, _)| bytes as f64 >= *unit) {
        Some((unit, name)) => format!("{:.1} {name}", bytes as f64 / unit),
        None => format!("{bytes} B"),
    }
}

/// The beginning of a text, with an ellipsis where something is left out.
pub(crate) fn short(text: &str, chars_max: usize) -> String {
    let mut chars = text.chars();
    let mut head: String = chars.by_ref().take(chars_max).collect();
    if chars.next().is_some() {
        head.pop();
        head.push('…');
    }
    head
}

/// An upper bound on the terminal columns of a line: East Asian characters take two.
pub(crate) fn columns(line: &str) -> usize {
    line.chars().map(char_columns).sum()
}

fn char_columns(letter: char) -> usize {
    if letter < '\u{1100}' { 1 } else { 2 }
}

/// Wraps a line at spaces, indenting the continuation lines. Splits a word only if it is too long.
pub(crate) fn wrapped(line: &str, columns_max: usize) -> String {
    const INDENT: &str = "  ";
    let (mut lines, mut current) = (Vec::new(), String::new());
    for word in line.split(' ') {
        if !current.is_empty() {
            if columns(&current) + 1 + columns(word) > columns_max {
                lines.push(std::mem::replace(&mut current, INDENT.to_owned()));
            } else {
                current.push(' ');
            }
        }
        for letter in word.chars() {
            if columns(&current) + char_columns(letter) > columns_max {
                lines.push(std::mem::replace(&mut current, INDENT.to_owned()));
            }
            current.push(letter);
        }
    }
    lines.push(current);
    lines.join("\n")
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    #[test]
    fn times_that_passed_are_told_in_their_largest_unit() {
        let told = |seconds| ago(Duration::from_secs(seconds));
        assert_eq!(told(0), "0 s ago");
        assert_eq!(told(119), "119 s ago");
        assert_eq!(told(7_199), "119 min ago");
        assert_eq!(told(172_799), "47 h ago");
        assert_eq!(told(172_800), "2 days ago");
    }

    #[test]
    fn lines_wrap_at_spaces_and_inside_words_that_are_too_long() {
        assert_eq!(wrapped("one two", 7), "one two");
        assert_eq!(wrapped("one two three", 7), "one two\n  three");
        assert_eq!(wrapped("a 0123456789", 7), "a\n  01234\n  56789");
        assert_eq!(wrapped("蓝色背景", 7), "蓝色背\n  景");
    }

    #[test]
    fn a_table_has_no_character_that_steers_a_terminal() {
        let name = "a\u{202e}b\u{2067}c\u{2028}d\x1be\u{9b}f".to_owned();
        let ordinary = "می\u{200c}رود 👩\u{200d}🎨";
        let table = aligned(&["name"], &[vec![name.clone()], vec![ordinary.to_owned()]]);
        assert!(table.contains("a b c d e f") && table.contains(ordinary), "{table:?}");
        assert_eq!(plain_lines(&format!("{name}\n")), "a b c d e f\n");
    }

    #[test]
    fn the_ids_of_a_fleet_are_counted() {
        assert_eq!(named(&[1, 2]), "nodes 1, 2");
        assert_eq!(named(&Vec::from_iter(1..=1_000)), "nodes 1, 2, 3, 4, 5, 6, 7, 8 and 992 more");
    }

    #[test]
    fn long_texts_are_shortened_by_characters() {
        assert_eq!(short("蓝色背景上的猫", 7), "蓝色背景上的猫");
        assert_eq!(short("蓝色背景上的猫", 4), "蓝色背…");
    }
}
