//! Turns the frames of a job's attempts into one response, and gives each attempt its verdict.

use super::attempts::{Attempts, Event};
use super::convert;
use super::failure::{self, Failure};
use super::usage_support::{UsageNegotiation, UsageSupport};
use crate::error::Problem;
use crate::request::{HttpRequest, SMALL_BYTES};
use crate::{HttpState, messages};
use atelier_api::RelayMeter;
use atelier_openai::{
    Defect, Next, Request, RequestSize, SpeechStream, Transcript, check_no_error, with_model,
};
use atelier_ports::relay::{Attachment, RELAY_REQUEST_BYTES_MAX, RELAY_RESPONSE_BYTES_MAX};
use atelier_proto::peer::v1::relay_request::Endpoint;
use atelier_proto::peer::v1::relay_verdict::Outcome;
use atelier_proto::peer::v1::worker_frame::Frame;
use atelier_proto::peer::v1::{RelayHead, RelayRequest, origin_frame};
use atelier_state::JobId;
use atelier_state::mutants::FeatureBug;
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::{Stream, stream};

/// The steps in which buffered bytes take from the response budget.
const RESERVE_BYTES: usize = 4 * SMALL_BYTES;
/// Bytes of an upstream's error that are passed on; the rest is dropped.
const ERROR_BYTES_MAX: usize = SMALL_BYTES;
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
    speech: SpeechStream,
    meter: RelayMeter,
    usage: UsageNegotiation,
    /// Of the current attempt.
    head: Option<RelayHead>,
    /// The current attempt's body, if it is buffered.
    buffer: Vec<u8>,
    received_bytes: usize,
    reserved_bytes: usize,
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
    /// Completion chunks.
    Events,
    /// Speech as it arrives: opaque bytes or events.
    Audio,
}

impl Exchange {
    pub(super) fn new(
        http: HttpState,
        call: HttpRequest,
        endpoint: Endpoint,
        request: Request,
        attempts: Attempts,
        support: UsageSupport,
    ) -> Exchange {
        Exchange {
            meter: http.gateway.served.relay_meter(&call.context(), attempts.job()),
            usage: UsageNegotiation::new(support),
            speech: SpeechStream::new(&request),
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
            Endpoint::ChatCompletions | Endpoint::Completions if self.request.streams() => {
                Form::Events
            }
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

    /// Whether the response is speech in server-sent events.
    pub(super) fn has_speech_events(&self) -> bool {
        self.form() == Form::Audio
            && self.content_type().to_ascii_lowercase().starts_with("text/event-stream")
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

    /// Returns the remaining parts, of which only the last can be a failure.
    pub(super) fn into_stream(self) -> impl Stream<Item = Result<Bytes, Failure>> + Send {
        stream::try_unfold(self, |mut exchange| async move {
            Ok(exchange.next().await?.map(|part| (part, exchange)))
        })
    }

    async fn step(&mut self) -> Result<(), Problem> {
        match self.attempts.next().await? {
            Event::Attached(attachment) => self.begin(attachment).await,
            Event::Detached => self.retry("the worker disconnected"),
            Event::Frame(Frame::Failure(reason)) => self.retry(&reason),
            Event::Frame(Frame::CannotContinue(_)) => self.decline_continuation().await,
            Event::Frame(Frame::Head(head)) if self.head.is_none() => {
                self.head = Some(head);
                Ok(())
            }
            Event::Frame(Frame::Data(data)) if self.head.is_some() => self.receive(data).await,
            Event::Frame(Frame::End(_)) if self.head.is_some() => self.complete().await,
            Event::Frame(_) => self.retry("the worker sent a frame out of order"),
        }
    }

    async fn begin(&mut self, attachment: Attachment) -> Result<(), Problem> {
        let attach = attachment.attach.clone();
        self.attempts.replace(attachment);
        let is_continuation = match self.after_failure() {
            Next::Finish => return self.retry("the job moved to another worker"),
            Next::Fail => return Err(self.interrupt("the job moved to another worker")),
            Next::Restart => false,
            Next::Continue if attach.can_continue || attach.may_continue => true,
            Next::Continue => return self.decline_continuation().await,
        };
        let (gateway, model) = (&self.http.gateway, self.request.model());
        if self.endpoint == Endpoint::Embeddings
            && !gateway.served.has_reference_model(model, &attach).await
        {
            let problem = failure::unavailable(messages::served_reference_down(model));
            return self.attempts.decline("the worker has another model", problem).await;
        }
        if self.form() == Form::Events {
            let level = self.usage.begin(&attach.label, self.http.gateway.clock().now());
            self.request.ask_for_usage(level);
        }
        self.meter.begin_attempt(attach.token);
        self.speech = SpeechStream::new(&self.request);
        let body = self.transcript.begin(&self.request, &attach.model, true);
        let body = match FeatureBug::ChatRestarts.is_on() {
            true => Transcript::new(&self.request).begin(&self.request, &attach.model, true),
            false => body,
        };
        let Some(body) = body else {
            return Err(self.interrupt("servers disagree about the request's last message"));
        };
        if is_continuation && body.len() > RELAY_REQUEST_BYTES_MAX {
            return Err(self.interrupt("the request and the text so far exceed the body limit"));
        }
        (self.head, self.buffer, self.received_bytes) = (None, Vec::new(), 0);
        let (endpoint, body) = (self.endpoint.into(), body.into());
        let request = RelayRequest { endpoint, body, is_continuation };
        self.attempts.send(origin_frame::Frame::Request(request));
        Ok(())
    }

    async fn decline_continuation(&mut self) -> Result<(), Problem> {
        let problem = failure::interrupted("no available worker supports continuation");
        self.attempts.decline("the worker cannot continue a response", problem).await
    }

    async fn receive(&mut self, data: Bytes) -> Result<(), Problem> {
        let is_buffered = !self.buffer.is_empty() || self.begins_json(&data);
        self.received_bytes += data.len();
        if self.received_bytes > RELAY_RESPONSE_BYTES_MAX {
            self.attempts.end(Outcome::GiveUp, "the response is too large");
            let text = messages::response_too_large(RELAY_RESPONSE_BYTES_MAX);
            return Err(Problem::new(StatusCode::BAD_GATEWAY, "response_too_large", text));
        }
        if self.head.as_ref().is_some_and(is_error) {
            self.buffer.extend(data.iter().take(ERROR_BYTES_MAX - self.buffer.len()));
        } else if is_buffered {
            self.reserve(self.buffer.len() + data.len()).await?;
            self.buffer.extend_from_slice(&data);
        } else if self.form() == Form::Events {
            self.reserve(self.transcript.held_bytes()).await?;
            return self.receive_events(&data).await;
        } else {
            self.reserve(self.speech.held_bytes()).await?;
            return self.receive_speech(data).await;
        }
        Ok(())
    }

    async fn receive_speech(&mut self, data: Bytes) -> Result<(), Problem> {
        let mut read = Ok(());
        if self.has_speech_events() {
            let mut events = Vec::new();
            read = self.speech.read_events(&data, &mut events);
            self.output = events.into();
        } else {
            self.speech.record_audio(&data);
            self.output = data;
        }
        if self.speech.has_output() {
            self.meter.record(self.speech.total_tokens());
        }
        match read {
            Ok(()) => Ok(()),
            Err(defect) => self.handle_defect(defect).await,
        }
    }

    /// Whether the body is JSON that begins here. In place of a stream, that is usually an error.
    fn begins_json(&self, data: &[u8]) -> bool {
        let is_json = match self.form() {
            Form::Whole => true,
            Form::Events => data.starts_with(b"{"),
            Form::Audio => self.content_type().starts_with(JSON) || data.starts_with(b"{\"error\""),
        };
        is_json && self.received_bytes == 0
    }

    async fn receive_events(&mut self, data: &[u8]) -> Result<(), Problem> {
        let mut events = String::new();
        let read = self.transcript.read(data, &mut events);
        self.output = events.into();
        if self.transcript.has_output() {
            self.meter.record(self.transcript.total_tokens());
            self.usage.delivered(self.http.gateway.clock().now());
        }
        match read {
            _ if self.transcript.is_complete() => self.succeed(self.transcript.total_tokens()),
            Ok(()) => {}
            Err(defect) => return self.handle_defect(defect).await,
        }
        Ok(())
    }

    /// Handles the end of the upstream's body.
    async fn complete(&mut self) -> Result<(), Problem> {
        let body = Bytes::from(std::mem::take(&mut self.buffer));
        if let Some(head) = self.head.take_if(|head| is_error(head)) {
            return self.handle_error(head, body).await;
        }
        if self.has_speech_events() && body.is_empty() {
            // This completes the response if it has had its last event.
            return self.handle_defect(Defect::Unfinished).await;
        }
        let mut tokens = self.speech.total_tokens();
        if !self.speech.has_output() {
            let (form, endpoint, size) = (self.form(), self.endpoint, self.request.size());
            let model = self.request.model().to_owned();
            let read = move |body: &[u8]| {
                let output = checked(body, form, endpoint, size, &model);
                output.map(|it| (it.into(), size.total_tokens(body)))
            };
            match convert(body, read).await? {
                Ok(read) => (self.output, tokens) = read,
                Err(defect) => return self.handle_defect(defect).await,
            }
        }
        self.succeed(tokens);
        Ok(())
    }

    async fn handle_defect(&mut self, defect: Defect) -> Result<(), Problem> {
        let Defect::Reported(status, body) = defect else { return self.retry(&defect.to_string()) };
        let (status, content_type) = (status.into(), JSON.to_owned());
        self.handle_error(RelayHead { status, content_type, retry_after_s: 0 }, body.into()).await
    }

    /// Handles an error that the upstream has reported, by its status or within its response.
    async fn handle_error(&mut self, head: RelayHead, body: Bytes) -> Result<(), Problem> {
        let may_retry = matches!(self.after_failure(), Next::Restart | Next::Continue);
        let may_be_refusal = may_retry && matches!(head.status, 400 | 422 | 500);
        if let Some(level) = self.request.usage_after_error(&body).filter(|_| may_be_refusal) {
            // This node added the options, so it counts as no attempt.
            self.usage.refused(level);
            self.attempts.end(Outcome::Requeue, "the upstream refuses stream_options");
            return Ok(());
        }
        let reason = failure::reason_of(&head);
        let overloaded = failure::overloaded(self.request.model(), &head, &body);
        match (head.status, self.after_failure()) {
            (429 | 503, Next::Restart) => return self.attempts.decline(&reason, overloaded).await,
            (429 | 503, Next::Continue) => self.attempts.postpone(&reason, overloaded).await,
            // The worker has ruled out its own key and model, so no other would accept the request.
            (400..500, _) => {
                self.attempts.end(Outcome::GiveUp, &reason);
                self.end = Some(Err(Failure::Rejected(head, body)));
            }
            // The request may be the cause, so this does not count against the worker.
            (_, Next::Fail) => {
                self.attempts.end(Outcome::GiveUp, &reason);
                return Err(failure::interrupted(&failure::with_message(&head, &body)));
            }
            _ => {
                self.retry(&reason)?;
                self.attempts.explain(failure::job_failed(self.job(), &head, &body));
            }
        }
        Ok(())
    }

    /// Ends the current attempt as failed, and the response too unless another can take over.
    fn retry(&mut self, reason: &str) -> Result<(), Problem> {
        match self.after_failure() {
            Next::Restart | Next::Continue => {
                self.attempts.retry(reason, self.transcript.has_progressed());
            }
            Next::Fail => {
                self.attempts.end(Outcome::Broken, reason);
                return Err(failure::interrupted(reason));
            }
            Next::Finish if self.form() == Form::Audio => self.succeed(self.speech.total_tokens()),
            Next::Finish => {
                let mut ending = String::new();
                self.transcript.finish(&mut ending);
                self.output = [&self.output, ending.as_bytes()].concat().into();
                self.succeed(self.transcript.total_tokens());
            }
        }
        Ok(())
    }

    fn after_failure(&self) -> Next {
        match self.form() {
            Form::Audio => self.speech.after_failure(),
            Form::Whole | Form::Events => self.transcript.next(&self.request),
        }
    }

    fn succeed(&mut self, tokens: u64) {
        self.meter.complete(tokens);
        self.attempts.succeed(tokens);
        self.end = Some(Ok(()));
    }

    fn interrupt(&mut self, reason: &str) -> Problem {
        let problem = failure::interrupted(reason);
        self.attempts.end(Outcome::GiveUp, &problem.message);
        problem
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

/// Returns what the client gets of a buffered body, if that is a complete response.
fn checked(
    body: &[u8],
    form: Form,
    endpoint: Endpoint,
    size: RequestSize,
    model: &str,
) -> Result<Vec<u8>, Defect> {
    match (form, endpoint) {
        _ if body.is_empty() => return Err(Defect::Unfinished),
        (Form::Events, _) => return check_no_error(body).and(Err(Defect::Unfinished)),
        (Form::Audio, _) => {
            return match check_no_error(body) {
                Err(error @ Defect::Reported(..)) => Err(error),
                _ => Ok(body.to_vec()),
            };
        }
        (Form::Whole, Endpoint::Embeddings) => size.check_embeddings(body)?,
        (Form::Whole, _) if FeatureBug::AbortedResponseSucceeds.is_on() => {}
        (Form::Whole, _) => size.check_completion(body)?,
    }
    with_model(body, model).ok_or(Defect::Malformed)
}

fn is_error(head: &RelayHead) -> bool {
    !(200..300).contains(&head.status)
}
