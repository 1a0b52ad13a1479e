//! Builds and evaluates the requests that show what a server does.

use crate::{Defect, Request, Transcript};
use serde_json::{Value, json};

/// A model is sure of each word of the response, so rounding does not change it.
const PROMPT: &str = "Repeat this sentence exactly: The quick brown fox jumps over the lazy dog.";
const TOKENS: u64 = 8;

/// Tests whether a server continues a final assistant message.
///
/// The server writes a text greedily, gets its first half back, and must go on with the same word.
/// The server's name proves nothing: vLLM ignores `continue_final_message` for some models.
#[derive(Debug)]
pub struct ContinuationProbe {
    request: Request,
    first_half: String,
    /// With the whitespace before it.
    next_word: String,
}

impl ContinuationProbe {
    /// Creates the probe for the server's own name of the model.
    #[must_use]
    pub fn new(model: &str) -> ContinuationProbe {
        let body = json!({
            "model": model,
            "messages": [{ "role": "user", "content": PROMPT }],
            "stream": true,
            "temperature": 0,
            "max_tokens": TOKENS,
            // Only responses without reasoning are continued.
            "chat_template_kwargs": { "enable_thinking": false, "thinking": false },
        });
        let request = Request::of(&body, model);
        ContinuationProbe { request, first_half: String::new(), next_word: String::new() }
    }

    /// Returns the body of the first request.
    #[must_use]
    pub fn opening(&self) -> Vec<u8> {
        self.request.body("")
    }

    /// Takes the first response and returns the second request; `None` if there is no text to halve.
    ///
    /// # Errors
    /// The response is incomplete, so the probe has no result.
    pub fn continuation(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>, Defect> {
        let text = self.text_of(response)?;
        let is_word_end = |at: &usize| text[..*at].ends_with(|c: char| !c.is_whitespace());
        let spaces = text.match_indices(char::is_whitespace).map(|(at, _)| at);
        let ends: Vec<usize> = spaces.chain([text.len()]).filter(is_word_end).collect();
        let Some(&[cut, end]) = ends.windows(2).nth(ends.len().saturating_sub(2) / 2) else {
            return Ok(None);
        };
        (self.first_half, self.next_word) = (text[..cut].to_owned(), text[cut..end].to_owned());
        Ok(self.request.continuation("", &self.first_half, 0))
    }

    /// Takes the second response and returns whether the server has continued.
    ///
    /// # Errors
    /// As [`ContinuationProbe::continuation`].
    pub fn passes(&self, response: &[u8]) -> Result<bool, Defect> {
        let text = self.text_of(response)?;
        let starts_again = text.trim_start().starts_with(self.first_half.trim_start());
        Ok(text.starts_with(&self.next_word) && !starts_again)
    }

    fn text_of(&self, response: &[u8]) -> Result<String, Defect> {
        let mut transcript = Transcript::new(&self.request);
        transcript.read(response, &mut String::new())?;
        match transcript.next(&self.request) {
            crate::Next::Finish => Ok(transcript.into_text().unwrap_or_default()),
            _ => Err(Defect::Unfinished),
        }
    }
}

/// Returns the signs of the first 128 components of a response's first embedding.
#[must_use]
pub fn fingerprint(response: &[u8]) -> Option<u128> {
    let response: Value = serde_json::from_slice(response).ok()?;
    let mut components = response["data"][0]["embedding"].as_array()?.iter().take(128);
    components.try_fold(0, |signs, it| Some(signs << 1 | u128::from(it.as_f64()? > 0.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(field: &str, text: &str) -> Vec<u8> {
        let choice = json!({ "delta": { field: text }, "finish_reason": "length" });
        format!("data: {}\n\ndata: [DONE]\n\n", json!({ "choices": [choice] })).into()
    }

    #[test]
    fn only_the_same_next_word_passes() {
        let mut probe = ContinuationProbe::new("own");
        let body = probe.continuation(&stream("content", "The quick brown fox")).expect("complete");
        let body: Value = serde_json::from_slice(&body.expect("a body")).expect("JSON");
        assert_eq!(body["messages"][1]["content"], "The quick");
        for (field, text, expected) in [
            ("content", " brown fox jumps", true),
            ("content", "brown fox", false),
            ("content", "The quick brown", false),
            ("content", "", false),
            ("reasoning_content", " brown fox", false),
        ] {
            assert_eq!(probe.passes(&stream(field, text)), Ok(expected), "{text}");
        }
        assert_eq!(probe.passes(b"data: {\"cut"), Err(Defect::Unfinished));
        assert_eq!(probe.continuation(&stream("content", " One ")), Ok(None));
    }
}
