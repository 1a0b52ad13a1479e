//! Decides whether a response is complete. A buffered response is a stream of one chunk.
//!
//! Neither status 200 nor `[DONE]` proves that: vLLM and SGLang send both for a generation that they
//! have aborted, and SGLang also for a request that it has refused.

use crate::object::Object;
use serde_json::{Value, from_slice, from_str};
use std::collections::BTreeSet;

/// The `finish_reason`s of a generation that the server has dropped.
const ABORTED: [&str; 3] = ["abort", "error", "server_interrupted"];
/// Bytes of an upstream's error message; the rest is dropped.
const MESSAGE_BYTES_MAX: usize = 2 * 1024;

/// Why a response is not complete. The text never quotes the response.
#[derive(Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Defect {
    /// The upstream sent an error object; holds its status, 500 if it names none, and its JSON.
    #[error("the upstream reported an error with status {0}")]
    Reported(u16, Vec<u8>),
    /// The upstream dropped the generation, as it does at shutdown.
    #[error("the upstream aborted the response")]
    Aborted,
    /// A choice has no `finish_reason`, or there is no output at all.
    #[error("the upstream's response ended early")]
    Unfinished,
    /// A batch has fewer embeddings than inputs, or fewer choices than prompts.
    #[error("the upstream returned {got} results for {expected} inputs")]
    TooFew {
        /// The usable results.
        got: u64,
        /// The request's inputs or prompts.
        expected: u64,
    },
    /// A continuation seems to repeat the text that it was given.
    #[error("the upstream repeated the text that it should continue; upgrade it")]
    Echoed,
    /// A response or an event is not a JSON object, or an event is too long.
    #[error("the upstream sent something other than a JSON object, or an event above 1 MiB")]
    Malformed,
}

/// Checks a buffered chat or text completion. [`crate::RequestSize`] also counts its choices.
///
/// # Errors
/// It is not complete.
pub fn check_completion(body: &[u8]) -> Result<(), Defect> {
    let mut progress = Progress::default();
    progress.record(&Chunk::parse(body)?);
    progress.check_complete()
}

/// Checks a response with embeddings. [`crate::RequestSize`] also counts them.
///
/// # Errors
/// It is not complete.
pub fn check_embeddings(body: &[u8]) -> Result<(), Defect> {
    Chunk::parse(body)?.fields.raw("data").map(drop).ok_or(Defect::Unfinished)
}

/// Checks JSON of an unknown shape.
///
/// # Errors
/// It reports an error, or is not an object.
pub fn check_no_error(body: &[u8]) -> Result<(), Defect> {
    Chunk::parse(body).map(drop)
}

/// Returns the message of an error body, which may quote the request.
#[must_use]
pub fn error_message(body: &[u8]) -> String {
    let json: Value = from_slice(body).unwrap_or_default();
    let places = ["/error/message", "/error", "/message", "/detail/message", "/detail"];
    let found = places.into_iter().find_map(|place| json.pointer(place)?.as_str());
    let text = found.map_or_else(|| String::from_utf8_lossy(body), Into::into);
    text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)].trim().to_owned()
}

/// A response, or one event of it, that reports no failure.
pub(crate) struct Chunk {
    pub(crate) fields: Object,
    pub(crate) choices: Vec<Value>,
}

impl Chunk {
    pub(crate) fn parse(json: &[u8]) -> Result<Chunk, Defect> {
        let fields = Object::parse(json).map_err(|_| Defect::Malformed)?;
        if fields.raw("error").is_some() || fields.option("object") == "error" {
            return Err(reported(json));
        }
        let choices: Vec<Value> =
            from_str(fields.raw("choices").unwrap_or("[]")).map_err(|_| Defect::Malformed)?;
        let is_aborted = |choice: &Value| ABORTED.iter().any(|it| choice["finish_reason"] == *it);
        match choices.iter().any(is_aborted) {
            true => Err(Defect::Aborted),
            false => Ok(Chunk { fields, choices }),
        }
    }
}

/// Which choices of a response have begun, and which have finished.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    begun: BTreeSet<u64>,
    finished: BTreeSet<u64>,
}

impl Progress {
    pub(crate) fn record(&mut self, chunk: &Chunk) {
        for (position, choice) in (0..).zip(&chunk.choices) {
            let index = choice["index"].as_u64().unwrap_or(position);
            self.begun.insert(index);
            self.finished.extend(finishes(choice).then_some(index));
        }
    }

    /// Checks that the response is complete if it ends here.
    pub(crate) fn check_complete(&self) -> Result<(), Defect> {
        let is_complete = !self.begun.is_empty() && self.finished == self.begun;
        if is_complete { Ok(()) } else { Err(Defect::Unfinished) }
    }

    pub(crate) fn choices(&self) -> u64 {
        self.begun.len() as u64
    }
}

pub(crate) fn finishes(choice: &Value) -> bool {
    !choice["finish_reason"].is_null() && choice["finish_reason"] != ""
}

/// Reads the status of an error: `{"error": {"code": …}}`, or SGLang's `{"code": …}`.
pub(crate) fn reported(json: &[u8]) -> Defect {
    let parsed: Value = from_slice(json).unwrap_or_default();
    let error = parsed.get("error").unwrap_or(&parsed);
    let status = match (error["code"].as_u64(), error["type"].as_str()) {
        (Some(code @ 400..600), _) => code as u16,
        (_, Some("invalid_request_error")) => 400,
        (_, Some("rate_limit_error")) => 429,
        _ => 500,
    };
    Defect::Reported(status, json.to_vec())
}
