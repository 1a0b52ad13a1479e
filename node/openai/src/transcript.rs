//! Joins the attempts of a streamed chat completion into one stream.
//!
//! The client sees one id, one role for each choice, and no text twice. Trailing whitespace is held
//! back until more text follows: many chat templates trim a message, so a server that is asked to
//! continue `"one "` may see `"one"` and write the space again.

use crate::Request;
use crate::sse::Parser;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Write;

/// Bytes of one event; a longer one fails the attempt.
const EVENT_BYTES_MAX: usize = 1024 * 1024;
const DONE: &str = "data: [DONE]\n\n";

/// What a client has been sent of one streamed chat completion.
#[derive(Debug)]
pub struct Transcript {
    model: String,
    choices: u64,
    /// The first chunk's `id` and `created`.
    identity: Option<(Value, Value)>,
    /// The choices whose role was sent.
    introduced: BTreeSet<u64>,
    /// The choices whose `finish_reason` was sent.
    finished: BTreeSet<u64>,
    /// Whether anything but roles was sent.
    has_output: bool,
    /// Whether `text` is all the output, and the request allows a continuation.
    is_continuable: bool,
    text: String,
    /// Counted as one for each chunk, which is too few where a server batches tokens.
    tokens: u64,
    /// The chunks that `text` was sent in.
    text_chunks: u64,
    is_complete: bool,
    attempt: Attempt,
}

/// What is discarded when an attempt fails.
#[derive(Debug, Default)]
struct Attempt {
    parser: Parser,
    whitespace: String,
    whitespace_tokens: u64,
    /// The tokens of earlier attempts, which this one counts as prompt.
    inherited_tokens: u64,
}

/// What can follow an attempt that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing was sent, so any server can begin again.
    Restart,
    /// A server that continues a final assistant message can take over.
    Continue,
    /// The response lacks only its ending; see [`Transcript::finish`].
    Finish,
    /// The stream must end with an error.
    Fail,
}

/// Why an attempt's stream is unusable from here on.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum StreamError {
    /// The upstream reported that the request is at fault; holds the status and the event.
    #[error("the upstream rejected the request with status {0}")]
    Rejected(u16, Value),
    /// The upstream reported a failure of its own.
    #[error("the upstream reported an error in its stream")]
    Failed,
    /// A continuation seems to repeat the text that it was given.
    #[error("the upstream repeated the text that it should continue; upgrade it")]
    Echoed,
    /// An event is too long, or is not a chunk.
    #[error("the upstream sent an event that is not a chat completion chunk of at most 1 MiB")]
    Malformed,
}

impl Transcript {
    /// Creates the empty transcript of a request.
    pub fn new(request: &Request) -> Transcript {
        Transcript {
            model: request.model().to_owned(),
            choices: request.choices(),
            identity: None,
            introduced: BTreeSet::new(),
            finished: BTreeSet::new(),
            has_output: false,
            is_continuable: request.allows_continuation(),
            text: String::new(),
            tokens: 0,
            text_chunks: 0,
            is_complete: false,
            attempt: Attempt::default(),
        }
    }

    /// Returns what can follow if the current attempt ends now.
    pub fn next(&self, request: &Request) -> Next {
        if !self.has_output {
            Next::Restart
        } else if self.is_finished()
            || (self.is_continuable && request.is_exhausted_by(self.tokens))
        {
            Next::Finish
        } else if self.is_continuable {
            Next::Continue
        } else {
            Next::Fail
        }
    }

    /// Begins an attempt and returns its body; `None` if it cannot take over.
    pub fn begin(&mut self, request: &Request, model: &str, can_continue: bool) -> Option<Vec<u8>> {
        let body = match self.next(request) {
            Next::Restart => request.body(model),
            Next::Continue if can_continue => {
                request.continuation(model, &self.text, self.tokens)?
            }
            Next::Continue | Next::Finish | Next::Fail => return None,
        };
        self.attempt = Attempt { inherited_tokens: self.tokens, ..Attempt::default() };
        Some(body)
    }

    /// Reads the upstream's next bytes, and appends the client's events to `out`.
    ///
    /// # Errors
    /// The attempt has failed. What was appended counts as sent, so the caller must still send it.
    pub fn push(&mut self, bytes: &[u8], out: &mut String) -> Result<(), StreamError> {
        for data in self.attempt.parser.push(bytes) {
            if self.is_complete {
                break;
            }
            match data.as_slice() {
                b"[DONE]" => self.complete(Value::Null, out),
                data if data.len() > EVENT_BYTES_MAX => return Err(StreamError::Malformed),
                data => self.forward(parse_chunk(data)?, out)?,
            }
        }
        match self.attempt.parser.pending_bytes() > EVENT_BYTES_MAX {
            true => Err(StreamError::Malformed),
            false => Ok(()),
        }
    }

    /// Appends the ending of a response whose [`Transcript::next`] is [`Next::Finish`].
    pub fn finish(&mut self, out: &mut String) {
        let reason = if self.is_finished() { Value::Null } else { json!("length") };
        self.complete(reason, out);
    }

    /// Whether `[DONE]` was appended.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the bytes that it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        self.text.len() + self.attempt.whitespace.len() + self.attempt.parser.pending_bytes()
    }

    fn is_finished(&self) -> bool {
        self.finished.len() as u64 >= self.choices
    }

    fn complete(&mut self, finish_reason: Value, out: &mut String) {
        let content = std::mem::take(&mut self.attempt.whitespace);
        if !finish_reason.is_null() || !content.is_empty() {
            let delta = json!({ "content": content });
            let choice = json!({ "index": 0, "delta": delta, "finish_reason": finish_reason });
            self.send(json!({ "object": "chat.completion.chunk", "choices": [choice] }), out);
        }
        self.is_complete = true;
        out.push_str(DONE);
    }

    fn forward(&mut self, mut chunk: Value, out: &mut String) -> Result<(), StreamError> {
        if self.looks_like_echo(&chunk) {
            return Err(StreamError::Echoed);
        }
        let choices = chunk.get_mut("choices").and_then(Value::as_array_mut);
        let mut is_redundant = false;
        if let Some(choices) = choices.filter(|choices| !choices.is_empty()) {
            choices.retain_mut(|choice| self.record(choice));
            is_redundant = choices.is_empty();
        }
        if let Some(usage) = chunk.get_mut("usage") {
            correct_usage(usage, self.attempt.inherited_tokens);
        }
        if !is_redundant {
            self.send(chunk, out);
        }
        Ok(())
    }

    /// Whether a continuation's first text holds all earlier chunks in one, as from a server that
    /// ignores `echo: false`. The model may have written it, so it is refused instead of stripped.
    fn looks_like_echo(&self, chunk: &Value) -> bool {
        let content = chunk["choices"][0]["delta"]["content"].as_str().unwrap_or_default();
        let is_first = self.is_continuable && self.tokens == self.attempt.inherited_tokens;
        is_first && self.text_chunks > 1 && content.contains(self.text.trim_start())
    }

    /// Records and rewrites a choice; false if it only repeats the role.
    fn record(&mut self, choice: &mut Value) -> bool {
        let index = choice["index"].as_u64().unwrap_or(0).min(self.choices - 1);
        let finishes = !is_empty(&choice["finish_reason"]);
        if finishes {
            self.finished.insert(index);
            self.has_output = true;
        }
        let Some(delta) = choice.get_mut("delta").and_then(Value::as_object_mut) else {
            return true;
        };
        let has_role = delta.get("role").is_some_and(|role| !role.is_null());
        if has_role && !self.introduced.insert(index) {
            delta.remove("role");
            if !finishes && delta.values().all(is_empty) {
                return false;
            }
        }
        let is_text = |name: &str, value: &Value| name == "content" && value.is_string();
        if delta.iter().any(|(name, it)| name != "role" && !is_text(name, it) && !is_empty(it)) {
            (self.is_continuable, self.has_output) = (false, true);
        }
        let content = delta.get("content").and_then(Value::as_str).unwrap_or_default();
        let sent = self.release(content, finishes);
        self.has_output |= !sent.is_empty();
        if sent != content {
            delta.insert("content".to_owned(), json!(sent));
        }
        true
    }

    /// Returns the text that can be sent now that `content` has arrived.
    fn release(&mut self, content: &str, finishes: bool) -> String {
        let Attempt { whitespace, whitespace_tokens, .. } = &mut self.attempt;
        if finishes || !self.is_continuable {
            return std::mem::take(whitespace) + content;
        }
        let (visible, trailing) = content.split_at(content.trim_end().len());
        if visible.is_empty() {
            whitespace.push_str(trailing);
            *whitespace_tokens += u64::from(!trailing.is_empty());
            return String::new();
        }
        let sent = std::mem::replace(whitespace, trailing.to_owned()) + visible;
        self.tokens += 1 + std::mem::take(whitespace_tokens);
        self.text.push_str(&sent);
        self.text_chunks += 1;
        sent
    }

    fn send(&mut self, mut chunk: Value, out: &mut String) {
        let first = || (chunk["id"].clone(), chunk["created"].clone());
        (chunk["id"], chunk["created"]) = self.identity.get_or_insert_with(first).clone();
        chunk["model"] = json!(self.model);
        write!(out, "data: {chunk}\n\n").expect("a string accepts any text");
    }
}

fn parse_chunk(data: &[u8]) -> Result<Value, StreamError> {
    let chunk = serde_json::from_slice(data).ok().filter(Value::is_object);
    let chunk = chunk.ok_or(StreamError::Malformed)?;
    if !chunk["error"].is_null() {
        return Err(match chunk["error"]["code"].as_u64() {
            Some(status @ 400..500) if status != 429 => StreamError::Rejected(status as u16, chunk),
            _ => StreamError::Failed,
        });
    }
    // vLLM and SGLang end a generation that they drop with one of these reasons.
    let is_dropped =
        |choice: &Value| matches!(choice["finish_reason"].as_str(), Some("abort" | "error"));
    match chunk["choices"].as_array().is_some_and(|choices| choices.iter().any(is_dropped)) {
        true => Err(StreamError::Failed),
        false => Ok(chunk),
    }
}

/// Moves the tokens of earlier attempts from the prompt to the completion; the total stays.
fn correct_usage(usage: &mut Value, inherited_tokens: u64) {
    let counts = usage["prompt_tokens"].as_u64().zip(usage["completion_tokens"].as_u64());
    let Some((prompt, completion)) = counts else { return };
    let moved = inherited_tokens.min(prompt);
    usage["prompt_tokens"] = json!(prompt - moved);
    usage["completion_tokens"] = json!(completion.saturating_add(moved));
    let cached = usage.pointer_mut("/prompt_tokens_details/cached_tokens");
    if let Some(cached) = cached.filter(|cached| cached.as_u64() > Some(prompt - moved)) {
        *cached = json!(prompt - moved);
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
}

#[cfg(test)]
mod tests;
