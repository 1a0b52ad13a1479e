//! Server-sent events of jobs. A client can resume a stream on another node.
//!
//! An event's id is `<log index>-<number>`: whoever reconnects with `Last-Event-ID` to any peer is
//! answered from a state that is at least as new, and the numbers go on. Facts are told as they are
//! then; a step that was missed is not told again, for the newest is as good as all.
//!
//! The last one of a stream, with which every job of it has ended, is `<log index>-end`. A browser reconnects after that
//! too, and is answered 204 by any peer, which is how HTML has it stop. The log index alone would not do: where two jobs
//! have ended, a client may have heard of the later one only.

use super::HttpState;
use super::error::Problem;
use super::job::is_terminal;
use super::links::Links;
use super::native::responses::jobs::JobEvent;
use super::native::responses::schema_of;
use super::request::HttpRequest;
use super::routes::{EVENT_STREAM, Route};
use super::schema::{self, Schema, boolean, string};
use atelier_api::WatchUntil;
use atelier_auth::Credential;
use atelier_http_core::sse::{answer, event};
use atelier_proto::client::v1 as wire;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tonic::Status;

/// Jobs that one stream follows; more are refused, since each follows a worker.
pub(super) const JOBS_MAX: usize = 64;
/// Milliseconds before a browser reconnects.
const RETRY_MS: u32 = 1_000;
/// The number of a stream's last event.
const END: &str = "end";

/// What the jobs of one stream share.
struct Together {
    /// Jobs whose end was not told yet.
    open: AtomicUsize,
    /// The number of the last event.
    told: AtomicU64,
}

/// What became of one job so far, to tell what is new.
struct Teller {
    phase: wire::Phase,
    token: u64,
    position: u64,
    step: Option<(u64, String, u32, u32)>,
    /// The log index up to which a client that comes back has heard all of the job.
    heard: u64,
    together: Arc<Together>,
    links: Links,
}

/// Declares the parameters and responses of a route that calls [`events`].
pub(super) fn described(route: Route) -> Route {
    route
        .query("previews", boolean().about("Adds a preview image to step events, as a data: URL"))
        .header("Last-Event-ID", string().about("The id of the last event that was received"))
        .returns_as(EVENT_STREAM, stream_schema)
        .response("204", "The client has received the last event; browsers stop reconnecting", None)
}

fn stream_schema() -> Schema {
    let about = "Server-sent events queued, started, step, retrying, restarted, completed, failed \
                 and cancelled, whose data are a JobEvent; lost, if this node cannot continue";
    let data = schema_of::<JobEvent>().json().clone();
    schema::events(about).with("x-event-data", data).named("JobEventStream")
}

/// Where a client stood: the log index of the last event that it has seen.
pub(super) fn last_event(call: &HttpRequest) -> u64 {
    let id = call.header("last-event-id").unwrap_or_default();
    id.split('-').next().and_then(|index| index.parse().ok()).unwrap_or(0)
}

/// The number of the last event that a client has seen; from the first again where it cannot be one.
fn last_number(call: &HttpRequest) -> u64 {
    let id = call.header("last-event-id").unwrap_or_default();
    id.rsplit('-').next().and_then(|number| number.parse::<u32>().ok()).unwrap_or(0).into()
}

/// Streams the events of jobs until each has ended; 204 for a client that has heard all of them.
///
/// # Errors
/// When a job is not known, or this peer lags behind what the client has seen elsewhere.
pub(super) async fn events(
    http: &HttpState,
    call: HttpRequest,
    job_ids: &[String],
    previews: bool,
) -> Result<Response, Problem> {
    if has_told_all(http, &call, job_ids) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let together = Together::of(job_ids.len(), last_number(&call));
    // Of several jobs it may have heard the other's event alone.
    let heard = if job_ids.len() == 1 { last_event(&call) } else { 0 };
    let mut streams = Vec::new();
    for job_id in job_ids {
        let after_index = last_event(&call);
        let job_id = job_id.clone();
        let request = wire::WatchRequest { job_id, after_index, previews };
        let mut events =
            http.gateway.jobs.watch_job(&call.context(), &request, WatchUntil::Leaving).await?;
        if is_signed(&call) {
            let hides_prompt = http.gateway.jobs.hides_prompts();
            events = events.map_ok(move |event| redacted(event, hides_prompt)).boxed();
        }
        streams
            .push(told(events, Teller::new(together.clone(), heard, http.links(&call.identity))));
    }
    let first = stream::iter([format!("retry: {RETRY_MS}\n\n")]);
    Ok(answer(first.chain(stream::select_all(streams)), call.open))
}

/// Whether the caller has only a signed URL, and not the key.
fn is_signed(call: &HttpRequest) -> bool {
    let shown = call.header("authorization").map(|it| Credential::of_header(it.as_bytes()));
    call.identity.key().is_some() && !matches!(shown, Some(Credential::Key(_)))
}

/// Removes what an application does not mean to pass to a browser with a signed URL.
fn redacted(mut event: wire::JobEvent, hides_prompt: bool) -> wire::JobEvent {
    let Some(job) = &mut event.job else { return event };
    job.webhook.clear();
    if hides_prompt {
        // A workflow links to its graph, and a warning may quote the prompt.
        job.workflow = None;
        job.warnings.clear();
        if let Some(wire::job::Parameters::TextToImage(image)) = &mut job.parameters {
            (image.prompt, image.guidance, image.loras) = Default::default();
        }
    }
    event
}

/// Whether the client has heard the last event of these jobs. That they have ended is looked up, since it may have
/// heard the last one of others.
fn has_told_all(http: &HttpState, call: &HttpRequest, job_ids: &[String]) -> bool {
    let has_ended = |id: &String| http.gateway.jobs.has_ended(&call.identity, id);
    let number = call.header("last-event-id").and_then(|id| id.rsplit('-').next());
    number == Some(END) && job_ids.iter().all(has_ended)
}

fn told(
    events: BoxStream<'static, Result<wire::JobEvent, Status>>,
    teller: Teller,
) -> BoxStream<'static, String> {
    let tell = |teller: &mut Teller, event: Result<wire::JobEvent, Status>| {
        let text = match event {
            Ok(event) => teller.tell(event),
            Err(status) => {
                let problem = Problem::from(status);
                let body = json!({ "code": problem.code, "message": problem.message });
                event_lost(&body)
            }
        };
        std::future::ready(Some(text))
    };
    events.scan(teller, tell).boxed()
}

/// The stream breaks off, the job does not: whoever reconnects hears the rest.
fn event_lost(body: &Value) -> String {
    event("lost", body)
}

impl Together {
    fn of(jobs: usize, told: u64) -> Arc<Together> {
        Arc::new(Together { open: AtomicUsize::new(jobs), told: AtomicU64::new(told) })
    }
}

impl Teller {
    fn new(together: Arc<Together>, heard: u64, links: Links) -> Teller {
        let phase = wire::Phase::Unspecified;
        Teller { phase, token: 0, position: 0, step: None, heard, together, links }
    }

    fn tell(&mut self, happened: wire::JobEvent) -> String {
        let wire::JobEvent { job, log_index, progress, preview } = happened;
        let Some(job) = job else { return ": alive\n\n".to_owned() };
        let step = progress.as_ref().map(|p| (p.token, p.stage.clone(), p.image, p.step));
        // A lease has the log index at which it was given as its token.
        let is_known = (1..=self.heard).contains(&job.token) && job.phase() == wire::Phase::Leased;
        if self.phase == wire::Phase::Unspecified && is_known {
            (self.phase, self.token) = (job.phase(), job.token);
        }
        let names = self.names(&job, step.as_ref());
        (self.phase, self.token) = (job.phase(), job.token);
        (self.position, self.step) = (job.position, step);
        let mut text = String::new();
        // The end of a job is told once, and alone.
        let ends = is_terminal(self.phase) && !names.is_empty();
        let is_last = ends && self.together.open.fetch_sub(1, Ordering::Relaxed) == 1;
        for name in names {
            let number = 1 + self.together.told.fetch_add(1, Ordering::Relaxed);
            let number = if is_last { END.to_owned() } else { number.to_string() };
            let png = if name == "step" { &preview[..] } else { &[] };
            let data = json!(JobEvent::new(&job, progress.as_ref(), png, &self.links));
            text += &format!("id: {log_index}-{number}\n{}", event(name, &data));
        }
        if text.is_empty() { ": alive\n\n".to_owned() } else { text }
    }

    /// What is new, oldest first.
    fn names(&self, job: &wire::Job, step: Option<&(u64, String, u32, u32)>) -> Vec<&'static str> {
        let phase = job.phase();
        let mut names = Vec::new();
        let moved = self.phase != phase || self.token != job.token;
        // A step that came with the job's end is of the attempt that ended.
        if step.is_some() && step != self.step.as_ref() && !moved {
            names.push("step");
        }
        if moved || (phase == wire::Phase::Queued && self.position != job.position) {
            names.push(match phase {
                wire::Phase::Queued if job.leases > 0 => "retrying",
                wire::Phase::Leased if job.leases > 1 && !is_terminal(self.phase) => "restarted",
                wire::Phase::Leased => "started",
                wire::Phase::Succeeded => "completed",
                wire::Phase::Failed => "failed",
                wire::Phase::Cancelled => "cancelled",
                wire::Phase::Queued | wire::Phase::Unspecified => "queued",
            });
        }
        if moved && phase == wire::Phase::Leased && step.is_some() {
            names.push("step");
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(phase: wire::Phase, leases: u32, token: u64) -> wire::Job {
        let job_id = "J".to_owned();
        wire::Job { job_id, phase: phase.into(), leases, token, ..wire::Job::default() }
    }

    fn teller() -> Teller {
        Teller::new(Together::of(1, 0), 0, Links::default())
    }

    fn happened(job: wire::Job, step: Option<u32>) -> wire::JobEvent {
        let progress = |step| wire::Progress {
            token: job.token,
            stage: "denoise".to_owned(),
            step,
            steps: 4,
            ..wire::Progress::default()
        };
        let progress = step.map(progress);
        wire::JobEvent { job: Some(job), log_index: 9, progress, ..wire::JobEvent::default() }
    }

    fn heads(text: &str) -> Vec<String> {
        text.lines()
            .filter(|l| l.starts_with("id") || l.starts_with("ev"))
            .map(Into::into)
            .collect()
    }

    #[test]
    fn a_jobs_life_is_told_in_words_with_ids_that_rise() {
        use wire::Phase::{Leased, Queued, Succeeded};
        let mut teller = teller();
        let mut told = |job, step| heads(&teller.tell(happened(job, step)));
        assert_eq!(told(job(Queued, 0, 0), None), ["id: 9-1", "event: queued"]);
        assert_eq!(told(job(Leased, 1, 5), None), ["id: 9-2", "event: started"]);
        assert_eq!(told(job(Leased, 1, 5), Some(1)), ["id: 9-3", "event: step"]);
        assert!(told(job(Leased, 1, 5), Some(1)).is_empty(), "nothing is new");
        assert_eq!(told(job(Queued, 1, 5), None), ["id: 9-4", "event: retrying"]);
        assert_eq!(told(job(Leased, 2, 8), None), ["id: 9-5", "event: restarted"]);
        assert_eq!(told(job(Succeeded, 2, 8), Some(4)), ["id: 9-end", "event: completed"]);
    }

    #[test]
    fn a_client_that_comes_back_is_not_told_again_that_its_job_has_started() {
        use wire::Phase::Leased;
        let told = |token| {
            let mut teller = Teller::new(Together::of(1, 1), 7, Links::default());
            heads(&teller.tell(happened(job(Leased, 1, token), Some(2))))
        };
        assert_eq!(told(5), ["id: 9-2", "event: step"]);
        assert_eq!(told(8), ["id: 9-2", "event: started", "id: 9-3", "event: step"]);
    }

    #[test]
    fn the_end_of_one_job_is_not_that_of_a_stream_of_two() {
        let both = Together::of(2, 6);
        let end = |phase| {
            heads(
                &Teller::new(both.clone(), 0, Links::default())
                    .tell(happened(job(phase, 1, 5), None)),
            )
        };
        assert_eq!(end(wire::Phase::Failed), ["id: 9-7", "event: failed"]);
        assert_eq!(end(wire::Phase::Cancelled), ["id: 9-end", "event: cancelled"]);
    }

    #[test]
    fn a_preview_comes_with_its_step_alone() {
        let mut teller = teller();
        teller.tell(happened(job(wire::Phase::Leased, 1, 5), None));
        let mut event = happened(job(wire::Phase::Leased, 1, 5), Some(2));
        event.preview = bytes::Bytes::from_static(b"png");
        assert!(teller.tell(event).contains("\"preview\":\"data:image/png;base64,cG5n\""));
    }
}
