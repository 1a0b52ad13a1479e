//! Turns the frames of a job's attempts into one response, and gives each attempt its verdict.

use super::attempts::{Attempts, Event};
use super::convert;
use crate::error::Problem;
use crate::request::{HttpRequest, SMALL_BYTES};
use crate::{HttpState, headers, messages};
use atelier_openai::{Next, Request, StreamError, Transcript, with_model};
use atelier_ports::relay::{Attachment, RELAY_REQUEST_BYTES_MAX, RELAY_RESPONSE_BYTES_MAX};
use atelier_proto::peer::v1::relay_request::Endpoint;
use atelier_proto::peer::v1::relay_verdict::Outcome;
use atelier_proto::peer::v1::worker_frame::Frame;
use atelier_proto::peer::v1::{RelayHead, RelayRequest, origin_frame};
use atelier_state::JobId;
use atelier_state::mutants::FeatureBug;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde_json::{Value, json};

/// The steps in which buffered bytes take from the response budget.
const RESERVE_BYTES: usize = 4 * SMALL_BYTES;
/// Bytes of an upstream's error that are passed on; the rest is dropped.
const REJECTION_BYTES_MAX: usize = SMALL_BYTES;
const JSON: &str = "application/json";

/// One request and what its client has received.
pub(super) struct Exchange {
    http: HttpState,
    /// Holds the request's shares of the node's limits.
    call: HttpRequest,
    endpoint: Endpoint,
    request: Request,
    attempts: Attempts,
    transcript: Transcript,
    /// Of the current attempt.
    head: Option<RelayHead>,
    /// The current attempt's body, if it is buffered.
    buffer: Vec<u8>,
    received_bytes: usize,
    reserved_bytes: usize,
    has_sent_audio: bool,
    /// What the client gets next.
    output: Bytes,
    /// What follows the output; `None` while the response goes on.
    end: Option<Result<(), Failure>>,
}

/// How a response reaches its client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// JSON, buffered so that any attempt can restart it.
    Whole,
    /// Chat completion chunks.
    Events,
    /// Opaque bytes, as they arrive.
    Audio,
}

/// Why a request ends without a complete response.
pub(super) enum Failure {
    Own(Problem),
    /// The upstream's 4xx.
    Rejected(RelayHead, Bytes),
}

impl Exchange {
    pub(super) fn new(
        http: HttpState,
        call: HttpRequest,
        endpoint: Endpoint,
        request: Request,
        attempts: Attempts,
    ) -> Exchange {
        Exchange {
            http,
            call,
            endpoint,
            transcript: Transcript::new(&request),
            request,
            attempts,
            head: None,
            buffer: Vec::new(),
            received_bytes: 0,
            reserved_bytes: 0,
            has_sent_audio: false,
            output: Bytes::new(),
            end: None,
        }
    }

    pub(super) fn job(&self) -> JobId {
        self.attempts.job()
    }

    pub(super) fn form(&self) -> Form {
        match self.endpoint {
            Endpoint::Speech => Form::Audio,
            Endpoint::ChatCompletions if self.request.streams() => Form::Events,
            _ => Form::Whole,
        }
    }

    /// Returns the response's media type, once there is output.
    pub(super) fn content_type(&self) -> &str {
        let upstream = self.head.as_ref().map(|head| head.content_type.as_str());
        match self.form() {
            Form::Whole => JSON,
            Form::Events => "text/event-stream; charset=utf-8",
            Form::Audio => {
                upstream.filter(|it| !it.is_empty()).unwrap_or("application/octet-stream")
            }
        }
    }

    /// Returns the next part of the response; `None` after the last.
    ///
    /// # Errors
    /// The response ends here, incomplete.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            if !self.output.is_empty() {
                return Ok(Some(std::mem::take(&mut self.output)));
            }
            if let Some(end) = self.end.take() {
                return end.map(|()| None);
            }
            if let Err(problem) = self.step().await {
                self.end = Some(Err(Failure::Own(problem)));
            }
        }
    }

    async fn step(&mut self) -> Result<(), Problem> {
        match self.attempts.next().await? {
            Event::Attached(attachment) => self.begin(attachment),
            Event::Detached => self.retry("the worker disconnected"),
            Event::Frame(Frame::Failure(reason)) => self.retry(&reason),
            Event::Frame(Frame::Head(head)) if self.head.is_none() => {
                if !(200..300).contains(&head.status) && !is_rejection(&head) {
                    return self.retry(&failure_of(&head));
                }
                self.head = Some(head);
                Ok(())
            }
            Event::Frame(Frame::Data(data)) if self.head.is_some() => self.receive(data).await,
            Event::Frame(Frame::End(_)) if self.head.is_some() => self.complete().await,
            Event::Frame(_) => self.retry("the worker sent a frame out of order"),
        }
    }

    fn begin(&mut self, attachment: Attachment) -> Result<(), Problem> {
        let attach = attachment.attach.clone();
        self.attempts.replace(attachment);
        let next = self.after_failure();
        if matches!(next, Next::Finish | Next::Fail) {
            return self.retry("the job moved to another worker");
        }
        let body = self.transcript.begin(&self.request, &attach.model, attach.can_continue);
        let body = match FeatureBug::ChatRestarts.is_on() {
            true => Transcript::new(&self.request).begin(&self.request, &attach.model, true),
            false => body,
        };
        let Some(body) = body else {
            return Err(self.interrupt("the next worker cannot continue this request"));
        };
        if next == Next::Continue && body.len() > RELAY_REQUEST_BYTES_MAX {
            return Err(self.interrupt("the request and the text so far exceed the body limit"));
        }
        (self.head, self.buffer, self.received_bytes) = (None, Vec::new(), 0);
        let request = RelayRequest { endpoint: self.endpoint.into(), body: body.into() };
        self.attempts.send(origin_frame::Frame::Request(request));
        Ok(())
    }

    async fn receive(&mut self, data: Bytes) -> Result<(), Problem> {
        self.received_bytes += data.len();
        if self.received_bytes > RELAY_RESPONSE_BYTES_MAX {
            self.attempts.end(Outcome::GiveUp, "the response is too large");
            let text = messages::response_too_large(RELAY_RESPONSE_BYTES_MAX);
            return Err(Problem::new(StatusCode::BAD_GATEWAY, "response_too_large", text));
        }
        if self.head.as_ref().is_some_and(is_rejection) {
            self.buffer.extend(data.iter().take(REJECTION_BYTES_MAX - self.buffer.len()));
            return Ok(());
        }
        match self.form() {
            Form::Whole => {
                self.reserve(self.buffer.len() + data.len()).await?;
                self.buffer.extend_from_slice(&data);
            }
            Form::Events => {
                self.reserve(self.transcript.held_bytes()).await?;
                return self.receive_events(&data);
            }
            Form::Audio => {
                self.has_sent_audio |= !data.is_empty();
                self.output = data;
            }
        }
        Ok(())
    }

    fn receive_events(&mut self, data: &[u8]) -> Result<(), Problem> {
        let mut events = String::new();
        let pushed = self.transcript.push(data, &mut events);
        self.output = events.into();
        match pushed {
            _ if self.transcript.is_complete() => self.succeed(),
            Ok(()) => {}
            Err(StreamError::Rejected(status, body)) => {
                let head = RelayHead { status: status.into(), content_type: JSON.to_owned() };
                self.reject(head, body.to_string().into());
            }
            Err(error) => return self.retry(&error.to_string()),
        }
        Ok(())
    }

    /// Handles the end of the upstream's body.
    async fn complete(&mut self) -> Result<(), Problem> {
        let body = Bytes::from(std::mem::take(&mut self.buffer));
        if let Some(head) = self.head.take_if(|head| is_rejection(head)) {
            self.reject(head, body);
            return Ok(());
        }
        match self.form() {
            Form::Events => return self.retry("the upstream's stream ended early"),
            Form::Audio => {}
            Form::Whole => {
                let model = self.request.model().to_owned();
                let Some(body) = convert(body, move |body| with_model(body, &model)).await? else {
                    return self.retry("the upstream's response is not a JSON object");
                };
                self.output = body.into();
            }
        }
        self.succeed();
        Ok(())
    }

    /// Ends the current attempt as failed, and the response too unless another can take over.
    fn retry(&mut self, reason: &str) -> Result<(), Problem> {
        match self.after_failure() {
            Next::Restart | Next::Continue => self.attempts.end(Outcome::Retry, reason),
            Next::Fail => return Err(self.interrupt(reason)),
            Next::Finish => {
                let mut ending = String::new();
                self.transcript.finish(&mut ending);
                self.output = [&self.output, ending.as_bytes()].concat().into();
                self.succeed();
            }
        }
        Ok(())
    }

    fn after_failure(&self) -> Next {
        if self.has_sent_audio { Next::Fail } else { self.transcript.next(&self.request) }
    }

    fn succeed(&mut self) {
        self.attempts.end(Outcome::Done, "");
        self.end = Some(Ok(()));
    }

    fn reject(&mut self, head: RelayHead, body: Bytes) {
        let reason = format!("the upstream returned status {}", head.status);
        self.attempts.end(Outcome::GiveUp, &reason);
        self.end = Some(Err(Failure::Rejected(head, body)));
    }

    fn interrupt(&mut self, reason: &str) -> Problem {
        let text = messages::response_interrupted(reason);
        self.attempts.end(Outcome::GiveUp, &text.to_string());
        Problem::new(StatusCode::BAD_GATEWAY, "response_interrupted", text)
    }

    /// Takes enough of the response budget to keep so many bytes in memory.
    async fn reserve(&mut self, bytes: usize) -> Result<(), Problem> {
        let needs_more = bytes > self.reserved_bytes.max(SMALL_BYTES);
        let Some(open) = self.call.open.as_ref().filter(|_| needs_more) else { return Ok(()) };
        let more = (bytes - self.reserved_bytes).next_multiple_of(RESERVE_BYTES);
        self.http.take_room(open, more as u64).await?;
        self.reserved_bytes += more;
        Ok(())
    }
}

impl Failure {
    /// Returns the response for a failure before any output.
    pub(super) fn response(self) -> Response {
        match self {
            Failure::Own(problem) => problem.openai(),
            Failure::Rejected(head, body) => {
                let status = StatusCode::from_u16(head.status as u16);
                let mut response =
                    (status.unwrap_or(StatusCode::BAD_REQUEST), body).into_response();
                headers::put(response.headers_mut(), "content-type", head.content_type);
                response
            }
        }
    }

    /// Returns the data of an `error` event. OpenAI's libraries raise it for its `error` field.
    pub(super) fn body(&self) -> Value {
        match self {
            Failure::Own(problem) => problem.openai_body(),
            Failure::Rejected(head, body) => {
                let parsed = serde_json::from_slice::<Value>(body).ok();
                parsed.filter(|parsed| parsed["error"]["message"].is_string()).unwrap_or_else(
                    || {
                        let message = String::from_utf8_lossy(body);
                        json!({ "error": { "message": message, "code": head.status } })
                    },
                )
            }
        }
    }
}

/// Describes a failed attempt without its body, which may quote the request.
fn failure_of(head: &RelayHead) -> String {
    let remedy = match head.status {
        501 => "; enable this endpoint on it, as llama-server's --embeddings does",
        _ => "",
    };
    format!("the upstream returned status {}{remedy}", head.status)
}

/// Whether the upstream blames the request, so that no other worker would accept it either.
fn is_rejection(head: &RelayHead) -> bool {
    (400..500).contains(&head.status) && head.status != 429
}
