//! Reads how many tokens a server has counted, and estimates them where it has not.

use crate::object::Object;
use serde_json::Value;

/// The fields of a request that the model reads, apart from `messages`.
const PROMPT_FIELDS: [&str; 7] =
    ["prompt", "suffix", "input", "instructions", "tools", "functions", "documents"];
/// The fields within a message that hold an image, audio or a file instead of text.
const MEDIA_FIELDS: [&str; 4] = ["url", "image_url", "data", "file_data"];
/// A chunk's text up to this length is taken for one token.
const TOKEN_BYTES_MAX: usize = 16;

/// A server's count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Count {
    pub(crate) prompt: u64,
    pub(crate) completion: u64,
}

/// Returns the prompt and completion tokens of a buffered response; 0 if it reports none.
#[must_use]
pub fn response_tokens(body: &[u8]) -> u64 {
    Object::parse(body).ok().and_then(|fields| Count::of(&fields)).map_or(0, Count::total)
}

impl Count {
    /// Reads `usage`, or else llama.cpp's `timings`. Zeros are a placeholder and no count.
    pub(crate) fn of(fields: &Object) -> Option<Count> {
        let read = |object: &str, prompt: &[&str], completion: &[&str]| {
            let object = fields.option(object);
            let sum = |names: &[&str]| {
                names.iter().filter_map(|name| object[name].as_u64()).fold(0, u64::saturating_add)
            };
            let count = Count { prompt: sum(prompt), completion: sum(completion) };
            (count.total() > 0).then_some(count)
        };
        read("usage", &["prompt_tokens"], &["completion_tokens"])
            .or_else(|| read("usage", &["input_tokens"], &["output_tokens"]))
            .or_else(|| read("usage", &["total_tokens"], &[]))
            .or_else(|| read("timings", &["cache_n", "prompt_n"], &["predicted_n"]))
    }

    pub(crate) fn total(self) -> u64 {
        self.prompt.saturating_add(self.completion)
    }
}

/// Estimates the tokens of a request's prompt, without its images and audio.
pub(crate) fn estimate_prompt(request: &Object) -> u64 {
    let of = |name: &str, skipped: &[&str]| {
        request.raw(name).map_or(0, |json| estimate_json(json, skipped))
    };
    of("messages", &MEDIA_FIELDS) + PROMPT_FIELDS.iter().map(|name| of(name, &[])).sum::<u64>()
}

/// Estimates the tokens of one choice of a chunk that has output.
pub(crate) fn estimate_chunk(choice: &Value) -> u64 {
    let text = choice["delta"]["content"].as_str().or(choice["text"].as_str());
    text.filter(|text| text.len() > TOKEN_BYTES_MAX).map_or(1, estimate_text)
}

/// Estimates the tokens of one choice of a buffered response.
pub(crate) fn estimate_choice(choice: &Value) -> u64 {
    let message = choice["message"].as_object().into_iter().flatten();
    let output = message.filter(|(name, _)| *name != "role").map(|(_, value)| value);
    let tokens = |value: &Value| estimate_json(&value.to_string(), &MEDIA_FIELDS);
    output.chain([&choice["text"]]).map(tokens).sum()
}

/// Adds up the strings of valid JSON, and one for each number, which may be a token's id. Names of
/// fields count too: they stand for a chat template's markup. It builds no values.
fn estimate_json(json: &str, skipped: &[&str]) -> u64 {
    let (mut rest, mut tokens, mut is_skipped) = (json, 0, false);
    while let Some(start) = rest.find(|it: char| it == '"' || it.is_ascii_digit()) {
        let skips = is_skipped && rest[..start].trim() == ":";
        rest = &rest[start..];
        if !rest.starts_with('"') {
            rest = rest.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
            (tokens, is_skipped) = (tokens + 1, false);
            continue;
        }
        let (literal, after) = rest.split_at(string_bytes(rest));
        if !skips {
            let text = serde_json::from_str::<String>(literal);
            tokens += estimate_text(text.as_deref().unwrap_or(literal));
        }
        (rest, is_skipped) = (after, skipped.contains(&literal.trim_matches('"')));
    }
    tokens
}

/// Returns the length of the string literal that `json` begins with.
fn string_bytes(json: &str) -> usize {
    let mut is_escaped = true;
    let end = json.bytes().position(|byte| {
        let ends = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        ends
    });
    end.map_or(json.len(), |at| at + 1)
}

/// Counts one token for up to 8 letters of a word, for up to 3 digits, for each full 8 spaces, and
/// for any other character. A letter outside ASCII counts by its bytes.
fn estimate_text(text: &str) -> u64 {
    #[derive(Clone, Copy, PartialEq)]
    enum Class {
        Letter,
        Digit,
        Space,
        Other,
    }
    let tokens_of = |class: Class, bytes: u64| match class {
        Class::Letter => bytes.div_ceil(8),
        Class::Digit => bytes.div_ceil(3),
        Class::Space => bytes / 8,
        Class::Other => 1,
    };
    let (mut tokens, mut run, mut bytes) = (0, Class::Space, 0);
    for character in text.chars() {
        let class = match character {
            '0'..='9' => Class::Digit,
            _ if character.is_whitespace() => Class::Space,
            // Longer ones include Chinese and Japanese, which have no spaces between words.
            _ if character.is_alphabetic() && character.len_utf8() <= 2 => Class::Letter,
            _ => Class::Other,
        };
        if class != run || class == Class::Other {
            tokens += tokens_of(run, bytes);
            (run, bytes) = (class, 0);
        }
        bytes += character.len_utf8() as u64;
    }
    tokens + tokens_of(run, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_preferred_to_timings() {
        let timings = r#""timings":{"cache_n":1,"prompt_n":2,"predicted_n":4}"#;
        let usage = r#""usage":{"prompt_tokens":10,"completion_tokens":20}"#;
        let of = |fields: &str| response_tokens(format!("{{{fields}}}").as_bytes());
        assert_eq!(of(&format!("{timings},{usage}")), 30);
        assert_eq!(of(&format!(r#"{timings},"usage":null"#)), 7);
        assert_eq!(of(r#""usage":{"prompt_tokens":5,"total_tokens":5}"#), 5);
        assert_eq!((of(""), response_tokens(b"RIFF")), (0, 0));
    }

    #[test]
    fn text_is_estimated_by_words_digits_and_other_characters() {
        for (text, tokens) in
            [("", 0), ("Name three fruits.", 4), ("1234567", 3), ("一只猫", 3), ("привет", 2)]
        {
            assert_eq!(estimate_text(text), tokens, "{text}");
        }
        assert_eq!(estimate_text(&"x".repeat(800)), 100);
        assert_eq!(estimate_text(&" ".repeat(800)), 100);
    }

    #[test]
    fn a_prompt_is_estimated_without_its_options_and_images() {
        let of = |json: &str| estimate_prompt(&Object::parse(json.as_bytes()).expect("an object"));
        assert_eq!(of(r#"{"model":"m","prompt":[[101,7],[2]],"seed":5}"#), 3);
        assert_eq!(of(r#"{"input":["a \"b\"\\","\u732b"]}"#), 6);
        let image = |url: &str| of(&format!(r#"{{"messages":[{{"url": "{url}","text":"url"}}]}}"#));
        assert_eq!((image(""), image(&"A".repeat(9_000))), (3, 3));
    }
}
