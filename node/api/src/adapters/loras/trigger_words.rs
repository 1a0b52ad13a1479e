//! Finds a LoRA's trigger words in the `__metadata__` of its safetensors header.
//!
//! Source: kohya-ss/sd-scripts `set_tag_frequency`, ostris/ai-toolkit `update_training_metadata`,
//! and SimpleTuner's `trained_words`.

use serde_json::Value;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const WORDS_MAX: usize = 8;
/// A longer text is a caption, and is left out.
const WORD_CHARS_MAX: usize = 100;
/// A header or a table of tags with more JSON values is not parsed.
const VALUES_MAX: usize = 200_000;
/// The keys that name the words themselves.
const STATED: [&str; 5] = [
    "modelspec.trigger_phrase",
    "trained_words",
    "ss_trigger_words",
    "trigger_words",
    "trigger_word",
];

/// Returns the words of a file that starts with `head`; none if its header cannot be read.
pub(super) fn of_head(head: &[u8]) -> Vec<String> {
    let header = head.split_first_chunk().and_then(|(length, rest)| {
        parsed(rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)?)
    });
    let Some(header) = header else { return Vec::new() };
    let text = |key: &str| header["__metadata__"][key].as_str();
    let stated = bounded(STATED.into_iter().filter_map(text).flat_map(listed));
    if !stated.is_empty() {
        return stated;
    }
    let datasets = text("ss_tag_frequency").and_then(|text| parsed(text.as_bytes()));
    bounded(datasets.as_ref().map(frequent_tags).unwrap_or_default())
}

fn parsed(text: &[u8]) -> Option<Value> {
    crate::json::parse_up_to(text, VALUES_MAX).ok()
}

/// Splits a JSON array of strings, or a text with separators.
fn listed(text: &str) -> Vec<String> {
    const ITEMS_MAX: usize = 8 * WORDS_MAX;
    match parsed(text.as_bytes()) {
        Some(Value::Array(items)) => {
            items.iter().filter_map(Value::as_str).take(ITEMS_MAX).map(str::to_owned).collect()
        }
        _ => text.split([',', ';', '，', '\n']).take(ITEMS_MAX).map(str::to_owned).collect(),
    }
}

/// Returns the tags that nearly every caption of a dataset has, the most frequent first.
///
/// ai-toolkit writes its trigger word as a dataset's only tag, with a count of 1. Otherwise a tag
/// that occurs once is a part of one caption.
fn frequent_tags(datasets: &Value) -> Vec<String> {
    let mut totals = BTreeMap::<&str, u64>::new();
    let datasets = datasets.as_object().into_iter().flat_map(|it| it.values());
    for tags in datasets.filter_map(Value::as_object) {
        let counts = || tags.iter().filter_map(|(tag, count)| Some((tag.trim(), count.as_u64()?)));
        let top = counts().map(|(_, count)| count).max().unwrap_or(0);
        let least = if tags.len() == 1 { 1 } else { (top - top / 5).max(2) };
        for (tag, count) in counts().filter(|(_, count)| *count >= least) {
            let total = totals.entry(tag).or_default();
            *total = total.saturating_add(count);
        }
    }
    let mut tags = Vec::from_iter(totals);
    tags.sort_by_key(|(_, count)| Reverse(*count));
    tags.into_iter().map(|(tag, _)| tag.to_owned()).collect()
}

/// Keeps the first distinct words that are short and show as they are written.
fn bounded(candidates: impl IntoIterator<Item = String>) -> Vec<String> {
    let reorders_text = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut words: Vec<String> = Vec::new();
    for candidate in candidates {
        let word = candidate.trim();
        // Python trainers write a missing value as `None`.
        let is_word = !["", "None", "null"].contains(&word)
            && word.chars().count() <= WORD_CHARS_MAX
            && !word.contains(|c: char| c.is_control() || reorders_text(c));
        if is_word && words.len() < WORDS_MAX && !words.iter().any(|known| known == word) {
            words.push(word.to_owned());
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn words(metadata: Value) -> Vec<String> {
        let header = json!({ "__metadata__": metadata }).to_string();
        of_head(&[&(header.len() as u64).to_le_bytes(), header.as_bytes(), b"tensors"].concat())
    }

    fn tags(datasets: Value) -> Vec<String> {
        words(json!({ "ss_tag_frequency": datasets.to_string() }))
    }

    #[test]
    fn stated_trigger_words_win_over_counted_tags() {
        let metadata = json!({
            "modelspec.trigger_phrase": "inkwash style; 水墨，brush",
            "trained_words": "brush, paper",
            "trigger_words": r#"["a, b"]"#,
            "trigger_word": "None",
            "ss_tag_frequency": r#"{"1_x":{"x":1}}"#,
        });
        assert_eq!(words(metadata), ["inkwash style", "水墨", "brush", "paper", "a, b"]);
    }

    #[test]
    fn trigger_words_are_the_tags_of_nearly_every_caption() {
        assert_eq!(tags(json!({ "1_Ohwx": { "Ohwx": 1 } })), ["Ohwx"]);
        let kohya = json!({
            "10_cat": { " tabby": 36, "zcat": 40, "outdoors": 9 },
            "5_dog": { "zdog": 5, "ball": 1 },
        });
        assert_eq!(tags(kohya), ["zcat", "tabby", "zdog"]);
        assert!(
            tags(json!({ "photos": { "a cat on a sofa": 1, "a dog in the rain": 1 } })).is_empty()
        );
    }

    #[test]
    fn trigger_words_are_bounded_and_printable() {
        let many = Vec::from_iter((0..1000).map(|index| format!("w{index}"))).join(",");
        assert_eq!(words(json!({ "trained_words": many })).len(), WORDS_MAX);
        let odd = format!("{},\u{1b}[2J,a\u{202e}b,<b>(x)</b>", "x".repeat(WORD_CHARS_MAX + 1));
        assert_eq!(words(json!({ "trained_words": odd })), ["<b>(x)</b>"]);
        let counts = (0..VALUES_MAX).map(|index| (index.to_string(), json!(2)));
        assert!(tags(json!({ "set": serde_json::Map::from_iter(counts) })).is_empty());
    }

    #[test]
    fn malformed_metadata_has_no_trigger_words() {
        for metadata in [json!(7), json!({ "ss_tag_frequency": "{" }), json!({ "trigger_word": 7 })]
        {
            assert!(words(metadata).is_empty());
        }
        assert!(tags(json!({ "a": [1], "b": { "x": "many", "y": -1 } })).is_empty());
        for head in [&b""[..], &[255; 9], b"\x09\0\0\0\0\0\0\0{}"] {
            assert!(of_head(head).is_empty());
        }
    }
}
