//! What a request asks for, to check and count its buffered response.

use crate::completeness::{Chunk, Defect, Progress};
use crate::object::Object;
use crate::tokens::{estimate_choice, estimate_prompt, response_tokens};
use serde_json::from_str;
use serde_json::value::RawValue;
use std::collections::BTreeSet;

/// The measures of a request that its response depends on.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RequestSize {
    /// An estimate.
    pub(crate) prompt_tokens: u64,
    /// Each needs a choice.
    pub(crate) prompts: u64,
    /// Each needs an embedding.
    inputs: u64,
}

impl RequestSize {
    pub(crate) fn of(request: &Object) -> RequestSize {
        let is_chat = request.raw("messages").is_some();
        let items = |name: &str| request.raw(name).filter(|_| !is_chat).map_or(1, batch_items);
        RequestSize {
            prompt_tokens: estimate_prompt(request),
            prompts: items("prompt"),
            inputs: items("input"),
        }
    }

    /// Checks a buffered chat or text completion.
    ///
    /// # Errors
    /// It is not complete, or has fewer choices than the request has prompts.
    pub fn check_completion(self, body: &[u8]) -> Result<(), Defect> {
        let (chunk, mut progress) = (Chunk::parse(body)?, Progress::default());
        progress.record(&chunk);
        progress.check_complete()?;
        check_count(chunk.choices.len() as u64, self.prompts)
    }

    /// Checks a response with embeddings.
    ///
    /// # Errors
    /// It lacks the embedding of an input.
    pub fn check_embeddings(self, body: &[u8]) -> Result<(), Defect> {
        let fields = Chunk::parse(body)?.fields;
        let data = fields.raw("data").ok_or(Defect::Unfinished)?;
        let items: Vec<&RawValue> = from_str(data).map_err(|_| Defect::Malformed)?;
        let index_of = |(position, item): (i64, &RawValue)| {
            let item = Object::parse(item.get().as_bytes()).ok()?;
            is_embedding(item.raw("embedding")?).then(|| item.integer("index").unwrap_or(position))
        };
        let indexes: BTreeSet<i64> = (0..).zip(items).filter_map(index_of).collect();
        check_count(indexes.len() as u64, self.inputs)
    }

    /// Returns the tokens that a buffered response reports, or else an estimate.
    #[must_use]
    pub fn total_tokens(self, body: &[u8]) -> u64 {
        match response_tokens(body) {
            0 => {
                let choices = Chunk::parse(body).map(|chunk| chunk.choices).unwrap_or_default();
                self.prompt_tokens + choices.iter().map(estimate_choice).sum::<u64>()
            }
            reported => reported,
        }
    }
}

pub(crate) fn check_count(got: u64, expected: u64) -> Result<(), Defect> {
    if got < expected { Err(Defect::TooFew { got, expected }) } else { Ok(()) }
}

/// Counts a list of texts or of token lists. Anything else is one item, such as a list of token ids.
fn batch_items(json: &str) -> u64 {
    let begins_item = |json: &str| json.trim_start().starts_with(['"', '[', ']']);
    if !json.strip_prefix('[').is_some_and(begins_item) {
        return 1;
    }
    let items: Vec<&RawValue> = from_str(json).unwrap_or_default();
    if items.iter().all(|item| begins_item(item.get())) { items.len() as u64 } else { 1 }
}

/// Whether JSON is base64 or a list of numbers, and not empty. llama.cpp writes NaN as `null`.
fn is_embedding(json: &str) -> bool {
    match json.starts_with('"') {
        true => json.len() > 2,
        false => json.contains(|it: char| it.is_ascii_digit()) && !json.contains("null"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn size(request: &Value) -> RequestSize {
        RequestSize::of(&Object::parse(request.to_string().as_bytes()).expect("an object"))
    }

    #[test]
    fn each_input_needs_an_embedding() {
        let one = json!({ "embedding": [0.5] });
        let first = json!({ "index": 0, "embedding": "AAAA" });
        for (input, data, is_complete) in [
            (json!("a"), json!([]), false),
            (json!([]), json!([]), true),
            (json!([1, 2, 3]), json!([first]), true),
            (json!(["a", 2]), json!([one]), true),
            (json!([[1], [2]]), json!([one]), false),
            (json!(["a", "b"]), json!([one, one]), true),
            (json!(["a", "b"]), json!([first, first]), false),
            (json!(["a", "b"]), json!([one, { "embedding": [] }]), false),
            (json!(["a", "b"]), json!([one, { "embedding": [0.5, null] }]), false),
        ] {
            let body = json!({ "data": data }).to_string();
            let checked = size(&json!({ "input": input })).check_embeddings(body.as_bytes());
            assert_eq!(checked.is_ok(), is_complete, "{input} {data}");
        }
    }

    #[test]
    fn each_prompt_needs_a_choice_and_missing_counts_are_estimated() {
        let body = br#"{"choices":[{"text":"three more words","finish_reason":"stop"}]}"#;
        let batch = size(&json!({ "prompt": ["a", "b"] }));
        assert_eq!(batch.check_completion(body), Err(Defect::TooFew { got: 1, expected: 2 }));
        let single = size(&json!({ "prompt": "two words" }));
        assert_eq!((single.check_completion(body), single.total_tokens(body)), (Ok(()), 5));
        assert_eq!(single.total_tokens(br#"{"usage":{"prompt_tokens":9}}"#), 9);
    }
}
