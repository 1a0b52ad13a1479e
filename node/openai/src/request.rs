//! A client's request, and the bodies that its attempts send upstream.

use crate::object::Object;
use crate::options::{self, CHOICE_COUNTS, TOKEN_COUNTS};
use crate::size::RequestSize;
use crate::stream_usage::{UsageFilter, UsageLevel};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, from_str, json};

/// The body of a request for a served model.
#[derive(Clone, Debug)]
pub struct Request {
    fields: Object,
    model: String,
    size: RequestSize,
    /// What the client asked for.
    own_usage: UsageLevel,
    /// What the upstream is asked for in any case.
    added_usage: UsageLevel,
}

/// Why a body is not a request.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRequest {
    /// It is not a JSON object.
    #[error("body: expected a JSON object: {0}")]
    Json(#[from] serde_json::Error),
    /// It names no model.
    #[error("model: expected the name of a served model; GET /v1/models lists them")]
    Model,
}

impl Request {
    /// Reads a body. Validating anything but `model` is left to the upstream.
    ///
    /// # Errors
    /// See [`InvalidRequest`].
    pub fn parse(body: &[u8]) -> Result<Request, InvalidRequest> {
        let fields = Object::parse(body)?;
        let Value::String(model) = fields.option("model") else {
            return Err(InvalidRequest::Model);
        };
        Ok(Request::new(fields, model))
    }

    pub(crate) fn of(object: &Value, model: &str) -> Request {
        let fields = Object::parse(object.to_string().as_bytes()).expect("it is an object");
        Request::new(fields, model.to_owned())
    }

    fn new(fields: Object, model: String) -> Request {
        let (size, own_usage) = (RequestSize::of(&fields), UsageLevel::of(&fields));
        Request { fields, model, size, own_usage, added_usage: UsageLevel::Off }
    }

    /// Returns the name of the served model.
    pub fn model(&self) -> &str {
        &self.model
    }

    /// Whether the client asked for a stream.
    pub fn streams(&self) -> bool {
        self.fields.is_on("stream")
    }

    /// Returns what checks and counts a buffered response.
    pub fn size(&self) -> RequestSize {
        self.size
    }

    /// Makes the next attempts of a stream ask for token counts. Its transcript passes on only
    /// those that the client asked for.
    pub fn ask_for_usage(&mut self, level: UsageLevel) {
        self.added_usage = level;
    }

    /// Returns the level to try next if the upstream's error is about counts that only
    /// [`Request::ask_for_usage`] asked for.
    pub fn usage_after_error(&self, body: &[u8]) -> Option<UsageLevel> {
        self.added_usage.after_error(body).filter(|_| self.added_usage > self.own_usage)
    }

    pub(crate) fn usage_filter(&self) -> UsageFilter {
        UsageFilter::new((self.added_usage > self.own_usage).then_some(self.own_usage))
    }

    /// Removes an option that is not meant for the upstream, and returns it; null if absent.
    pub fn take(&mut self, name: &str) -> Value {
        let value = self.fields.option(name);
        self.fields.remove(name);
        value
    }

    /// Returns the body with the upstream's own name for the model, unless that is empty.
    pub fn body(&self, upstream_model: &str) -> Vec<u8> {
        self.fields_for(upstream_model).to_bytes()
    }

    /// Returns the most choices that the response can have.
    pub(crate) fn choices(&self) -> u64 {
        let each = CHOICE_COUNTS.iter().filter_map(|name| self.count(name)).max().unwrap_or(1);
        // A list of token ids is one prompt.
        let list = self.fields.raw("prompt").and_then(|raw| from_str::<Vec<&RawValue>>(raw).ok());
        let prompts = list.iter().flatten().filter(|it| it.get().starts_with(['"', '[', '{']));
        each.saturating_mul(prompts.count().max(1) as u64)
    }

    /// Whether the options allow a continuation.
    pub(crate) fn allows_continuation(&self) -> bool {
        // Without a generation prompt or a prefill, the model writes the turn's header itself.
        let has_header = self.is_prefilled()
            || self.fields.raw("add_generation_prompt").is_none_or(|value| value == "true");
        has_header && options::allow_continuation(&self.fields)
    }

    /// Whether so many tokens use up the client's limit; `None` if that depends on the server.
    pub(crate) fn is_exhausted_by(&self, tokens: u64) -> Option<bool> {
        let is_reached = |name| {
            self.fields.raw(name).map(|_| self.count(name).is_some_and(|limit| limit <= tokens))
        };
        let standard = is_reached("max_completion_tokens").or(is_reached("max_tokens"));
        let standard = standard.unwrap_or(false);
        // Only llama.cpp knows `n_predict`, and it prefers that.
        (is_reached("n_predict").unwrap_or(standard) == standard).then_some(standard)
    }

    /// Returns the body that continues `text` of `tokens`; `None` if the messages forbid it.
    pub(crate) fn continuation(&self, model: &str, text: &str, tokens: u64) -> Option<Vec<u8>> {
        let mut fields = self.fields_for(model);
        fields.set_raw("messages", self.messages_with(text)?);
        fields.set("continue_final_message", true);
        fields.set("add_generation_prompt", false);
        // llama.cpp and vLLM repeat the final message only on request, and SGLang never does.
        fields.set("echo", false);
        for name in TOKEN_COUNTS {
            match self.count(name).map(|limit| limit.saturating_sub(tokens)) {
                // A minimum that is met, or a limit that another one overrides.
                Some(0) => fields.remove(name),
                Some(left) => fields.set(name, left),
                None => {}
            }
        }
        Some(fields.to_bytes())
    }

    /// Returns an option that is a positive integer.
    fn count(&self, name: &str) -> Option<u64> {
        self.fields.integer(name)?.try_into().ok().filter(|count| *count > 0)
    }

    fn messages_with(&self, text: &str) -> Option<Box<RawValue>> {
        let mut messages: Vec<Box<RawValue>> = from_str(self.fields.raw("messages")?).ok()?;
        let mut last = Object::parse(messages.last()?.get().as_bytes()).ok()?;
        let message = match (last.option("role") == "assistant", self.is_prefilled()) {
            (false, false) => to_raw_value(&json!({ "role": "assistant", "content": text })),
            (true, true) => {
                let prefill: String = from_str(last.raw("content")?).ok()?;
                last.set("content", prefill + text);
                messages.pop();
                RawValue::from_string(String::from_utf8(last.to_bytes()).ok()?)
            }
            // Servers disagree about what was asked: llama.cpp continues an unmarked assistant
            // message, vLLM begins a new one, and SGLang takes it for the user's.
            _ => return None,
        };
        messages.push(message.ok()?);
        to_raw_value(&messages).ok()
    }

    fn is_prefilled(&self) -> bool {
        self.fields.option("continue_final_message") == true
    }

    fn fields_for(&self, upstream_model: &str) -> Object {
        let mut fields = self.fields.clone();
        if !upstream_model.is_empty() {
            fields.set("model", upstream_model);
        }
        self.added_usage.add_to(&mut fields);
        fields
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a streamed chat request with further options.
    pub(crate) fn chat(mut options: Value) -> Request {
        let fields = options.as_object_mut().expect("an object");
        fields.entry("messages").or_insert(json!([{ "role": "user", "content": "Hi" }]));
        fields.extend([("model".into(), json!("smol")), ("stream".into(), json!(true))]);
        Request::parse(options.to_string().as_bytes()).expect("a request")
    }

    fn continued(options: Value) -> Option<Value> {
        let body = chat(options).continuation("smol.gguf", " there", 3)?;
        Some(serde_json::from_slice(&body).expect("JSON"))
    }

    #[test]
    fn a_body_keeps_its_nested_order_and_loses_taken_options() {
        let body = br#"{"model":"smol","priority":7,"schema":{"z":1.0,"a":2}}"#;
        let mut request = Request::parse(body).expect("a request");
        assert_eq!(request.take("priority"), 7);
        assert_eq!(request.body("own"), br#"{"model":"own","schema":{"z":1.0,"a":2}}"#);
        assert_eq!(request.body(""), br#"{"model":"smol","schema":{"z":1.0,"a":2}}"#);
    }

    #[test]
    fn a_request_is_an_object_that_names_a_model() {
        assert!(matches!(Request::parse(b"[]"), Err(InvalidRequest::Json(_))));
        assert!(matches!(Request::parse(br#"{"model":7}"#), Err(InvalidRequest::Model)));
    }

    #[test]
    fn a_continuation_appends_the_text_and_reduces_the_limits() {
        let body = continued(json!({ "max_tokens": 10, "min_tokens": 2, "n_predict": -1 }));
        let expected = json!({
            "model": "smol.gguf", "stream": true, "max_tokens": 7, "n_predict": -1,
            "continue_final_message": true, "add_generation_prompt": false, "echo": false,
            "messages": [
                { "role": "user", "content": "Hi" },
                { "role": "assistant", "content": " there" },
            ],
        });
        assert_eq!(body, Some(expected));
    }

    #[test]
    fn only_an_explicit_prefill_is_merged() {
        let messages = json!([{ "role": "assistant", "content": "Hello" }]);
        let body = continued(json!({ "messages": messages, "continue_final_message": true }));
        assert_eq!(
            body.expect("continued")["messages"],
            json!([{ "role": "assistant", "content": "Hello there" }])
        );
        assert_eq!(continued(json!({ "messages": messages })), None);
        assert_eq!(continued(json!({ "continue_final_message": true })), None);
        assert_eq!(continued(json!({ "messages": [] })), None);
    }

    #[test]
    fn options_that_shape_the_whole_response_forbid_a_continuation() {
        let long = "x".repeat(10_000);
        for options in [
            json!({ "n": 2 }),
            json!({ "n": 2.0 }),
            json!({ "n_cmpl": "2" }),
            json!({ "include_reasoning": false }),
            json!({ "prompt": "A text completion" }),
            json!({ "logprobs": true }),
            json!({ "tools": [{ "type": "function", "description": long }] }),
            json!({ "response_format": { "type": "json_object" } }),
            json!({ "add_generation_prompt": false }),
        ] {
            assert!(!chat(options.clone()).allows_continuation(), "{options}");
        }
        let off = json!({
            "n": 1, "logprobs": false, "tools": [], "grammar": null,
            "response_format": { "type": "text" },
        });
        assert!(chat(off).allows_continuation());
    }
}
