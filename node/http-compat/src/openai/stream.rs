//! Streams partial and final images for `stream: true`.
//!
//! What waits is told by comments, which the library passes over: the place in the queue, and that
//! the call lives. A failure after the head was sent is an event of its own.

use super::{Form, Submitting, size_of};
use crate::HttpState;
use crate::error::Problem;
use crate::format::Format;
use crate::generate::{AGAIN, succeeded};
use crate::job::{self, is_terminal};
use crate::request::HttpRequest;
use crate::{headers, sse};
use atelier_api::limits::fair_semaphore::{CALLER, caller};
use atelier_api::limits::slow_client::Paced;
use atelier_api::{JobEvents, JobWaiter, WatchUntil};
use atelier_proto::client::v1 as wire;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream;
use serde_json::{Value, json};
use tonic::Code;

/// The second word of an event of this stream; the first one says what the call was.
const COMPLETED: &str = "completed";
const PARTIAL: &str = "partial_image";
/// How often a peer is asked for the events of a job that it took. One that lags takes two seconds each time, so it may do
/// so for as long as a call is held.
const OPENINGS_MAX: u32 = 260;

struct Streaming {
    http: HttpState,
    events: JobEvents,
    holder: JobWaiter,
    form: Form,
    partials: u32,
    /// Partial pictures that were told.
    told: u32,
    ended: bool,
    call: HttpRequest,
    /// While the client reads pictures.
    reader: Option<Paced>,
    /// In case that another peer calls the job off, which has not heard of this call.
    submitting: Submitting,
}

/// Answers with the events of an accepted job.
///
/// # Errors
/// When this peer does not come as far as the job's acceptance.
pub(super) async fn answer(
    http: &HttpState,
    call: HttpRequest,
    (accepted, holder): (wire::SubmitReply, JobWaiter),
    form: Form,
    partials: u32,
    submitting: Submitting,
) -> Result<Response, Problem> {
    let events = watched(http, &call, &accepted, partials).await?;
    let (open, tenant) = (call.open.clone(), call.tenant().to_owned());
    let streaming = Streaming {
        http: http.clone(),
        events,
        holder,
        form,
        partials,
        told: 0,
        ended: false,
        call,
        reader: None,
        submitting,
    };
    // The connection reads a body after the handler has ended; the work on its pictures is still this caller's.
    let caller = caller();
    let next = move |streaming| CALLER.scope(caller.clone(), Streaming::next(streaming));
    let mut response = sse::answer(stream::unfold(streaming, next), open);
    headers::tell_accepted(http, &accepted, &tenant, response.headers_mut());
    Ok(response)
}

/// Opens the events of a job. A peer that lags is waited for: no other one has this call.
pub(crate) async fn watched(
    http: &HttpState,
    call: &HttpRequest,
    accepted: &wire::SubmitReply,
    partials: u32,
) -> Result<JobEvents, Problem> {
    let request = wire::WatchRequest {
        job_id: accepted.job_id.clone(),
        after_index: accepted.log_index,
        previews: partials > 0,
    };
    let context = call.context();
    let open = || http.gateway.jobs.watch_job(&context, &request, WatchUntil::Closing);
    for _ in 1..OPENINGS_MAX {
        match open().await {
            Err(status)
                if status.code() == Code::Unavailable && !http.gateway.requests.is_closing() =>
            {
                http.gateway.clock().sleep(AGAIN).await;
            }
            watch => return Ok(watch?),
        }
    }
    Ok(open().await?)
}

impl Streaming {
    async fn next(mut self) -> Option<(String, Streaming)> {
        // Whatever was told before is on its way.
        self.reader = None;
        if self.ended {
            return None;
        }
        let text = match self.events.next().await? {
            Ok(event) => self.tell(event).await,
            Err(status) => self.fail(&status.into()),
        };
        Some((text, self))
    }

    async fn tell(&mut self, event: wire::JobEvent) -> String {
        let Some(job) = event.job else { return ": alive\n\n".to_owned() };
        if self.http.gateway.jobs.is_called_off(&job) {
            return match self.begin_again().await {
                Ok(()) => ": begun again\n\n".to_owned(),
                Err(problem) => self.fail(&problem),
            };
        }
        if is_terminal(job.phase()) {
            self.end();
            return match self.completed(job).await {
                Ok(text) => text,
                Err(problem) => self.fail(&problem),
            };
        }
        if job.position > 0 {
            return format!(": queued position={}\n\n", job.position);
        }
        match event.progress {
            Some(progress) if self.is_due(&progress) && !event.preview.is_empty() => {
                self.partial(&job, &event.preview)
            }
            _ => ": alive\n\n".to_owned(),
        }
    }

    async fn begin_again(&mut self) -> Result<(), Problem> {
        let (accepted, holder) = self.submitting.submit(&self.http, &self.call).await?;
        self.holder = holder;
        self.events = watched(&self.http, &self.call, &accepted, self.partials).await?;
        Ok(())
    }

    /// Partial pictures are spread over the steps.
    fn is_due(&self, progress: &wire::Progress) -> bool {
        let parts = u64::from(self.partials) + 1;
        let next = u64::from(self.told) + 1;
        next < parts && u64::from(progress.step) * parts >= next * u64::from(progress.steps)
    }

    fn partial(&mut self, job: &wire::Job, png: &Bytes) -> String {
        let name = self.name(PARTIAL);
        let mut data = common(&name, job, size_of(png), png, Format::Png);
        data["partial_image_index"] = json!(self.told);
        self.told += 1;
        sse::event(&name, &data)
    }

    async fn completed(&mut self, job: wire::Job) -> Result<String, Problem> {
        let job = succeeded(&self.http, job)?;
        let mut text = String::new();
        for (at, png) in (0..).zip(self.http.pictures(&self.call, &job).await?) {
            let (name, size, format) = (self.name(COMPLETED), size_of(&png), self.form.format);
            let infotext = self.http.gateway.jobs.image_parameters(&job, at, &png);
            let sent = format.of(&self.http, png, Some(&infotext)).await?;
            let mut data = common(&name, &job, size, &sent, format);
            data["usage"] = usage();
            data["warnings"] = job::warnings_json(&job.warnings);
            text += &sse::event(&name, &data);
        }
        self.reader = self.call.open.as_ref().and_then(|open| self.http.reader(open, false));
        let elapsed = self.http.gateway.clock().now().saturating_sub(self.form.begun);
        tracing::debug!(job = job.job_id, elapsed_ms = elapsed.as_millis(), "images streamed");
        Ok(text)
    }

    fn name(&self, event: &str) -> String {
        format!("{}.{event}", self.form.events)
    }

    fn fail(&mut self, problem: &Problem) -> String {
        self.end();
        sse::event("error", &problem.openai_body())
    }

    fn end(&mut self) {
        self.ended = true;
        self.holder.told();
    }
}

/// Nothing is counted in tokens here, and the library demands that it is told.
fn usage() -> Value {
    json!({
        "input_tokens": 0,
        "output_tokens": 0,
        "total_tokens": 0,
        "input_tokens_details": { "image_tokens": 0, "text_tokens": 0 },
    })
}

fn common(
    kind: &str,
    job: &wire::Job,
    size: Option<String>,
    picture: &Bytes,
    format: Format,
) -> Value {
    json!({
        "type": kind,
        "b64_json": STANDARD.encode(picture),
        "created_at": job.submitted_ms / 1_000,
        "size": size,
        "quality": "auto",
        "background": "opaque",
        "output_format": format.name(),
    })
}
