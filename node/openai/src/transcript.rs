//! Joins the attempts of a streamed completion into one stream.
//!
//! The client sees one id, one role for each choice, and no text twice. Trailing whitespace is held
//! back until more text follows: many chat templates trim a message, so a server that is asked to
//! continue `"one "` may see `"one"` and write the space again.
//!
//! Output other than the text of one chat choice passes through, and forbids a continuation.

use crate::Request;
use crate::completeness::{Chunk, Defect, Progress, finishes, reported};
use crate::object::Object;
use crate::size::check_count;
use crate::sse::{Event, Parser};
use crate::stream_usage::UsageFilter;
use crate::tokens::{Count, estimate_chunk};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Bytes of one event; a longer one fails the attempt.
const EVENT_BYTES_MAX: usize = 1024 * 1024;
const DONE: &str = "data: [DONE]\n\n";
/// The fields of a chunk, and of a choice, that a continuation is known to keep correct.
#[rustfmt::skip]
const CHUNK_FIELDS: &[&str] = &[
    "id", "object", "created", "model", "choices", "usage", "system_fingerprint", "service_tier",
    "obfuscation", "timings", "prompt_progress",
];
const CHOICE_FIELDS: &[&str] = &["index", "delta", "finish_reason", "stop_reason", "matched_stop"];

/// What a client has been sent of one streamed chat completion.
#[derive(Debug)]
pub struct Transcript {
    model: String,
    choices: u64,
    prompts: u64,
    /// The first chunk's `id` and `created`.
    identity: Option<[(&'static str, Value); 2]>,
    /// The choices whose role an earlier attempt has sent.
    introduced: BTreeSet<u64>,
    progress: Progress,
    /// Whether anything but roles was sent.
    has_output: bool,
    /// Whether `text` is all the output, and the request allows a continuation.
    is_continuable: bool,
    text: String,
    /// Counted as one for each chunk, which is too few where a server batches tokens.
    tokens: u64,
    /// The chunks that `text` was sent in.
    text_chunks: u64,
    /// The prompt's tokens and the output of earlier attempts, unless this attempt reports a count.
    earlier_tokens: u64,
    is_complete: bool,
    attempt: Attempt,
}

/// What is discarded when an attempt fails.
#[derive(Debug, Default)]
struct Attempt {
    parser: Parser,
    /// The choices whose role it has sent.
    introduced: BTreeSet<u64>,
    whitespace: String,
    whitespace_tokens: u64,
    /// The tokens of earlier attempts, which this one counts as prompt.
    inherited_tokens: u64,
    /// The estimate for its output.
    output_tokens: u64,
    /// The server's last count.
    count: Option<Count>,
    /// Whether that covers the whole response.
    is_count_final: bool,
    usage_filter: UsageFilter,
    /// The chunk that only finishes the response. It waits for llama.cpp's `timings`, which it would
    /// have held without the request for counts: clients read both from the last chunk.
    ending: Option<Object>,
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
            prompts: request.size().prompts,
            identity: None,
            introduced: BTreeSet::new(),
            progress: Progress::default(),
            has_output: false,
            is_continuable: request.allows_continuation(),
            text: String::new(),
            tokens: 0,
            text_chunks: 0,
            earlier_tokens: request.size().prompt_tokens,
            is_complete: false,
            attempt: Attempt::default(),
        }
    }

    /// Returns what can follow if the current attempt ends now.
    pub fn next(&self, request: &Request) -> Next {
        match request.is_exhausted_by(self.tokens).filter(|_| self.is_continuable) {
            _ if !self.has_output => Next::Restart,
            _ if self.is_finished() => Next::Finish,
            Some(true) => Next::Finish,
            Some(false) => Next::Continue,
            None => Next::Fail,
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
        self.introduced.append(&mut self.attempt.introduced);
        if self.has_output {
            self.earlier_tokens = self.total_tokens();
        }
        let usage_filter = request.usage_filter();
        self.attempt =
            Attempt { inherited_tokens: self.tokens, usage_filter, ..Attempt::default() };
        Some(body)
    }

    /// Reads the upstream's next bytes, and appends the client's events to `out`.
    ///
    /// # Errors
    /// The attempt has failed. What was appended counts as sent, so the caller must still send it.
    pub fn read(&mut self, bytes: &[u8], out: &mut String) -> Result<(), Defect> {
        for event in self.attempt.parser.push(bytes) {
            if self.is_complete {
                break;
            }
            match (event.name.as_slice(), event.data.as_slice()) {
                (_, data) if data.len() > EVENT_BYTES_MAX => return Err(Defect::Malformed),
                (b"error", data) => return Err(reported(data)),
                (_, data) if data.trim_ascii() == b"[DONE]" => {
                    self.progress.check_complete()?;
                    check_count(self.progress.choices(), self.prompts)?;
                    self.complete(Value::Null, out);
                }
                (name, data) => match Chunk::parse(data) {
                    Ok(chunk)
                        if chunk.fields.names().any(|it| it == "choices" || it == "usage") =>
                    {
                        self.forward(chunk, out)?;
                    }
                    Ok(_) => self.pass_through(&event, out),
                    Err(Defect::Malformed) if !name.is_empty() => self.pass_through(&event, out),
                    Err(defect) => return Err(defect),
                },
            }
        }
        match self.attempt.parser.pending_bytes() > EVENT_BYTES_MAX {
            true => Err(Defect::Malformed),
            false => Ok(()),
        }
    }

    /// As [`Transcript::read`], with a less detailed error.
    ///
    /// # Errors
    /// As [`Transcript::read`].
    pub fn push(&mut self, bytes: &[u8], out: &mut String) -> Result<(), StreamError> {
        self.read(bytes, out).map_err(|defect| match defect {
            Defect::Reported(status @ 400..500, json) if status != 429 => {
                StreamError::Rejected(status, serde_json::from_slice(&json).unwrap_or_default())
            }
            Defect::Reported(..) | Defect::Aborted | Defect::Unfinished | Defect::TooFew { .. } => {
                StreamError::Failed
            }
            Defect::Echoed => StreamError::Echoed,
            Defect::Malformed => StreamError::Malformed,
        })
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

    /// Whether the client was sent anything but roles.
    pub fn has_output(&self) -> bool {
        self.has_output
    }

    /// Returns the prompt and completion tokens so far, of all attempts. What the server has not
    /// counted is estimated.
    pub fn total_tokens(&self) -> u64 {
        let Attempt { count, is_count_final, output_tokens, .. } = self.attempt;
        // A continuation's prompt holds the earlier output.
        match count {
            Some(count) if is_count_final => count.total(),
            Some(count) => count.prompt.saturating_add(count.completion.max(output_tokens)),
            None => self.earlier_tokens.saturating_add(output_tokens),
        }
    }

    /// Returns the bytes that it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        let ending = self.attempt.ending.as_ref().map_or(0, |fields| fields.to_bytes().len());
        self.text.len()
            + ending
            + self.attempt.whitespace.len()
            + self.attempt.parser.pending_bytes()
    }

    /// Whether the current attempt has added to the text that the next one would continue.
    pub fn has_progressed(&self) -> bool {
        self.tokens > self.attempt.inherited_tokens
    }

    /// Returns the text that was sent, unless there was other output too.
    pub(crate) fn into_text(self) -> Option<String> {
        self.is_continuable.then_some(self.text)
    }

    /// Without `[DONE]`, only the request shows whether further choices would have followed.
    fn is_finished(&self) -> bool {
        self.progress.check_complete().is_ok() && self.progress.choices() >= self.choices
    }

    fn complete(&mut self, finish_reason: Value, out: &mut String) {
        self.flush(finish_reason, out);
        if let Some(usage) = self.attempt.usage_filter.finish() {
            self.send(usage, out);
        }
        self.is_complete = true;
        out.push_str(DONE);
    }

    /// Sends the held whitespace and the `finish_reason`, if there is either.
    fn flush(&mut self, finish_reason: Value, out: &mut String) {
        self.send_ending(None, out);
        let content = std::mem::take(&mut self.attempt.whitespace);
        if !finish_reason.is_null() || !content.is_empty() {
            let delta = json!({ "content": content });
            let choice = json!({ "index": 0, "delta": delta, "finish_reason": finish_reason });
            let mut fields = Object::default();
            fields.set("object", "chat.completion.chunk");
            fields.set("choices", [choice]);
            self.has_output = true;
            self.send(fields, out);
        }
    }

    fn send_ending(&mut self, next: Option<&Chunk>, out: &mut String) {
        let Some(mut ending) = self.attempt.ending.take() else { return };
        if let Some(next) = next.filter(|next| next.fields.raw("timings").is_some()) {
            ending.set("timings", next.fields.option("timings"));
        }
        self.send(ending, out);
    }

    fn pass_through(&mut self, event: &Event, out: &mut String) {
        self.flush(Value::Null, out);
        (self.is_continuable, self.has_output) = (false, true);
        event.write(out);
    }

    fn forward(&mut self, chunk: Chunk, out: &mut String) -> Result<(), Defect> {
        if self.looks_like_echo(&chunk) {
            return Err(Defect::Echoed);
        }
        self.send_ending(Some(&chunk), out);
        self.progress.record(&chunk);
        let is_ending = chunk.choices.iter().any(finishes)
            && self.is_finished()
            && !chunk.choices.iter().any(has_text);
        self.count_tokens(&chunk);
        if self.is_continuable && !is_plain_text(&chunk) {
            self.flush(Value::Null, out);
            self.is_continuable = false;
        }
        let Chunk { mut fields, mut choices } = chunk;
        if choices.iter_mut().fold(false, |is_changed, it| self.record(it) | is_changed) {
            fields.set("choices", choices.clone());
        }
        let mut usage = fields.option("usage");
        if self.attempt.inherited_tokens > 0 && usage.is_object() {
            correct_usage(&mut usage, self.attempt.inherited_tokens);
            fields.set("usage", usage);
        }
        let is_left = self.attempt.usage_filter.apply(&mut fields, &choices);
        if is_ending && self.attempt.usage_filter.drops_last_chunk() {
            self.attempt.ending = Some(fields);
        } else if is_left {
            self.send(fields, out);
        }
        Ok(())
    }

    fn count_tokens(&mut self, chunk: &Chunk) {
        let attempt = &mut self.attempt;
        attempt.output_tokens +=
            chunk.choices.iter().filter(|it| has_text(it)).map(estimate_chunk).sum::<u64>();
        let Some(count) = Count::of(&chunk.fields) else { return };
        // Beside one of several choices, vLLM and SGLang count only that choice.
        let covers_all = chunk.choices.is_empty() || self.choices == 1;
        attempt.is_count_final = covers_all && self.progress.check_complete().is_ok();
        attempt.count = Some(count);
    }

    /// Whether a continuation's first text holds all earlier chunks in one, as from a server that
    /// ignores `echo: false`. The model may have written it, so it is refused instead of stripped.
    fn looks_like_echo(&self, chunk: &Chunk) -> bool {
        let content = chunk.choices.first().and_then(|choice| choice["delta"]["content"].as_str());
        let is_first = self.is_continuable && !self.has_progressed();
        is_first && self.text_chunks > 1 && content.is_some_and(|it| it.contains(self.text.trim()))
    }

    /// Records a choice, and returns whether it was rewritten.
    fn record(&mut self, choice: &mut Value) -> bool {
        let (index, finishes) = (choice["index"].as_u64().unwrap_or(0), finishes(choice));
        self.has_output |= finishes || has_other_output(choice);
        let Some(delta) = choice.get_mut("delta").and_then(Value::as_object_mut) else {
            return false;
        };
        let repeats_role = self.introduced.contains(&index) && delta.remove("role").is_some();
        if delta.get("role").is_some_and(|role| !role.is_null()) {
            self.attempt.introduced.insert(index);
        }
        let content = delta.get("content").and_then(Value::as_str).unwrap_or_default();
        let sent = self.release(content, finishes);
        self.has_output |= !sent.is_empty();
        let is_changed = sent != content;
        if is_changed {
            delta.insert("content".to_owned(), json!(sent));
        }
        is_changed || repeats_role
    }

    /// Returns the text that can be sent now that `content` has arrived.
    fn release(&mut self, content: &str, finishes: bool) -> String {
        if !self.is_continuable {
            return content.to_owned();
        }
        let Attempt { whitespace, whitespace_tokens, .. } = &mut self.attempt;
        let visible = if finishes { content } else { content.trim_end() };
        let trailing = &content[visible.len()..];
        if visible.is_empty() && !finishes {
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

    fn send(&mut self, mut fields: Object, out: &mut String) {
        let first = || ["id", "created"].map(|name| (name, fields.option(name)));
        for (name, value) in self.identity.get_or_insert_with(first) {
            if !value.is_null() {
                fields.set(name, value.clone());
            }
        }
        fields.set("model", self.model.as_str());
        Event { name: Vec::new(), data: fields.to_bytes() }.write(out);
    }
}

/// Whether a chunk has no output but the first choice's text, and no unknown field.
fn is_plain_text(chunk: &Chunk) -> bool {
    let is_plain = |it: &Value| it["index"].as_u64().unwrap_or(0) == 0 && !has_other_output(it);
    chunk.fields.names().all(|name| CHUNK_FIELDS.contains(&name))
        && chunk.choices.len() <= 1
        && chunk.choices.iter().all(is_plain)
}

fn has_text(choice: &Value) -> bool {
    !is_empty(&choice["delta"]["content"]) || has_other_output(choice)
}

/// Whether a choice has more than a role, a chat's text and an ending.
fn has_other_output(choice: &Value) -> bool {
    let has_other = |object: &Value, known: &[&str]| {
        let mut fields = object.as_object().into_iter().flatten();
        fields.any(|(name, value)| !known.contains(&name.as_str()) && !is_empty(value))
    };
    let delta = &choice["delta"];
    let known: &[&str] =
        if delta["content"].is_string() { &["role", "content"] } else { &["role"] };
    has_other(choice, CHOICE_FIELDS) || has_other(delta, known)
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
