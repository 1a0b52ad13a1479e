//! Follows the job of a tool call until it ends or the call's wait is over.

use super::tools::{Order, Source};
use crate::HttpState;
use crate::error::Problem;
use crate::generate::{AGAIN, succeeded};
use crate::job::{is_terminal, phase_name, picture_of};
use crate::openai::stream::watched;
use crate::request::HttpRequest;
use atelier_api::{JobEvents, JobWaiter};
use atelier_proto::client::v1 as wire;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use std::time::Duration;
use tonic::Code;

/// The longer side of a preview. Some clients refuse a result above 1 MB.
const PREVIEW_SIDE: u32 = 512;
/// Each notification must raise the progress, also while the job waits or repeats steps.
const PROGRESS_TICK: f64 = 1.0 / 4_096.0;
/// A job has an event every 5 s, and the generated proxies close a silent stream after 20 s.
const SILENCE_MAX: Duration = Duration::from_secs(15);

pub(super) struct Call {
    http: HttpState,
    request: HttpRequest,
    source: Source,
    /// Whether a client that disconnects cancels a new job.
    cancels: bool,
    started: Duration,
    wait: Duration,
    watch: Watch,
    progress: f64,
    /// When the client was last sent something, if the response is a stream.
    streamed: Option<Duration>,
}

struct Watch {
    accepted: wire::SubmitReply,
    waiter: JobWaiter,
    events: JobEvents,
    /// The job in the newest event.
    job: Option<wire::Job>,
}

pub(super) enum Update {
    /// The parameters of a progress notification, without its token.
    Progress(Value),
    Result(Value),
}

impl Call {
    pub(super) async fn start(
        http: HttpState,
        request: HttpRequest,
        Order { job: source, wait }: Order,
        cancels: bool,
    ) -> Result<Call, Problem> {
        let started = http.gateway.clock().now();
        let watch = Watch::open(&http, &request, &source, cancels).await?;
        Ok(Call {
            http,
            request,
            source,
            cancels,
            started,
            wait,
            watch,
            progress: 0.0,
            streamed: None,
        })
    }

    /// Waits for the next update. A result or an error is the last one.
    pub(super) async fn next(&mut self) -> Result<Update, Problem> {
        let update = self.advance().await;
        self.excuse_silence();
        if !matches!(update, Ok(Update::Progress(_))) {
            self.watch.waiter.told();
        }
        update
    }

    /// Notes that a part of a stream is being sent.
    pub(super) fn note_streamed(&mut self) {
        self.streamed = Some(self.http.gateway.clock().now());
    }

    /// After this node has been silent, a disconnect may be a proxy's, and so cancels nothing.
    fn excuse_silence(&mut self) {
        let now = self.http.gateway.clock().now();
        if self.streamed.is_some_and(|at| now.saturating_sub(at) > SILENCE_MAX) {
            self.watch.waiter.told();
        }
    }

    async fn advance(&mut self) -> Result<Update, Problem> {
        let gateway = self.http.gateway.clone();
        loop {
            let event = match &self.watch.job {
                None => self.watch.events.next().await,
                Some(job) => {
                    let left = self.wait.saturating_sub(self.waited(job));
                    let event = gateway.clock().timeout(left, self.watch.events.next()).await;
                    let Some(event) = event.filter(|_| !left.is_zero()) else {
                        return Ok(Update::Result(not_ready(job)));
                    };
                    event
                }
            };

            let event = match event {
                Some(Ok(event)) => event,
                Some(Err(status))
                    if status.code() != Code::Unavailable || gateway.requests.is_closing() =>
                {
                    return Err(status.into());
                }
                // This node has lost its leader, or lags.
                _ => {
                    gateway.clock().sleep(AGAIN).await;
                    self.watch.events =
                        watched(&self.http, &self.request, &self.watch.accepted, 0).await?;
                    continue;
                }
            };
            let Some(job) = event.job else { continue };

            // Another node has cancelled it, because it has not heard of this resent request.
            if gateway.jobs.is_called_off(&job) && matches!(self.source, Source::New(_)) {
                self.watch =
                    Watch::open(&self.http, &self.request, &self.source, self.cancels).await?;
            } else if job.phase() == wire::Phase::Cancelled {
                return Ok(Update::Result(tool_error("The job was cancelled.", Some(&job.job_id))));
            } else if is_terminal(job.phase()) {
                return self.image(succeeded(&self.http, job)?).await.map(Update::Result);
            } else {
                return Ok(Update::Progress(self.note_progress(job, event.progress)));
            }
        }
    }

    /// A call that a proxy has resent has waited since its job was accepted.
    fn waited(&self, job: &wire::Job) -> Duration {
        let clock = self.http.gateway.clock();
        let here = clock.now().saturating_sub(self.started);
        if !self.watch.accepted.duplicate || !matches!(self.source, Source::New(_)) {
            return here;
        }
        here.max(Duration::from_millis(clock.wall_ms().saturating_sub(job.submitted_ms)))
    }

    fn note_progress(&mut self, job: wire::Job, progress: Option<wire::Progress>) -> Value {
        let at =
            progress.filter(|it| it.token == job.token && it.stage == "denoise" && it.step > 0);
        let step = at.as_ref().map_or(0, |it| it.step);
        self.progress = (self.progress + PROGRESS_TICK).max(step.into());

        let steps = at.as_ref().map(|it| format!(", step {} of {}", it.step, it.steps));
        let message = describe(&job) + &steps.unwrap_or_default();
        let mut params = json!({ "progress": self.progress, "message": message });
        if let Some(at) = at {
            // Decoding counts as one more step.
            params["total"] = (f64::from(at.steps).max(self.progress.floor()) + 1.0).into();
        }
        self.watch.job = Some(job);
        params
    }

    async fn image(&mut self, job: wire::Job) -> Result<Value, Problem> {
        let (http, id) = (&self.http, &job.job_id);
        let first = job.artifacts.first().filter(|it| it.media_type.starts_with("image/"));
        let Some(first) = first else { return Ok(tool_error("The job has no image.", Some(id))) };
        if let Some(open) = &self.request.open {
            http.take_room(open, first.bytes).await?;
        }
        let original = http.picture(&self.request, &first.digest).await?;
        let preview = http.gateway.inputs.thumbnail(original, PREVIEW_SIDE).await?;

        http.note_link();
        let path = format!("/api/v1/jobs/{id}/images/0");
        let url = self.request.base() + &http.links(&self.request.identity).signed(&path, "");
        let mut text = format!("Full image: {url}\njob_id: {id}");
        if job.parameters.is_some() {
            text += &format!("\nseed: {}", picture_of(&job).seed);
        }
        text.extend(job.warnings.iter().map(|it| format!("\nwarning: {}", it.message)));

        let image =
            json!({ "type": "image", "mimeType": "image/jpeg", "data": STANDARD.encode(preview) });
        Ok(json!({ "content": [{ "type": "text", "text": text }, image], "isError": false }))
    }

    pub(super) fn job_id(&self) -> &str {
        &self.watch.accepted.job_id
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.excuse_silence();
    }
}

impl Watch {
    async fn open(
        http: &HttpState,
        request: &HttpRequest,
        source: &Source,
        cancels: bool,
    ) -> Result<Watch, Problem> {
        let (accepted, waiter) = match source {
            Source::New(order) => http.submit_held(request, (**order).clone(), cancels).await?,
            Source::Existing(id) => {
                let job = http.gateway.jobs.read_job(&request.context(), id).await?;
                let (job_id, log_index) = (job.job_id.clone(), job.log_index);
                let waiter = http.gateway.jobs.waiter(&job_id, false);
                let accepted = wire::SubmitReply { job_id, log_index, duplicate: true };

                // A kept job may have left the state, and so have no events.
                if is_terminal(job.phase()) {
                    let event = wire::JobEvent { job: Some(job), ..Default::default() };
                    let events = stream::iter([Ok(event)]).boxed();
                    return Ok(Watch { accepted, waiter, events, job: None });
                }
                (accepted, waiter)
            }
        };
        let events = watched(http, request, &accepted, 0).await?;
        Ok(Watch { accepted, waiter, events, job: None })
    }
}

/// The job is named because it may continue, or may have succeeded.
pub(super) fn tool_error(cause: &str, job: Option<&str>) -> Value {
    let text = job.map_or(cause.to_owned(), |id| format!("{cause}\njob_id: {id}"));
    json!({ "content": [{ "type": "text", "text": text }], "isError": true })
}

fn not_ready(job: &wire::Job) -> Value {
    let (state, id) = (describe(job), &job.job_id);
    let text = format!("The image is not ready: {state}. Call get_image for it.\njob_id: {id}");
    json!({ "content": [{ "type": "text", "text": text }], "isError": false })
}

fn describe(job: &wire::Job) -> String {
    let state = format!("job {} is {}", job.job_id, phase_name(job.phase()));
    match (job.waiting_reason.as_str(), job.position) {
        ("", 0) => state,
        ("", position) => format!("{state} at position {position}"),
        (reason, _) => format!("{state} ({reason})"),
    }
}
