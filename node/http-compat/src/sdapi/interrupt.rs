//! Interrupts a client's jobs, or skips the current image. As in the webui, the waiting request
//! gets the images that are finished; after a skip [`super::results`] continues.
//!
//! That call may be at another peer. So whoever interrupts a job names its pictures in the reason of the cancellation, which
//! every peer learns. No job has them as its result, so they are kept for some minutes only.

use super::keys_of;
use super::progress::look;
use crate::error::Problem;
use crate::job::picture_of;
use crate::request::HttpRequest;
use crate::routes::{Route, post};
use crate::{HttpState, ok};
use atelier_api::{BETWEEN_JOBS_MS, KeyedJob};
use atelier_prompt::options::output_size;
use atelier_proto::client::v1 as wire;
use atelier_state::{CancelCause, Digest, JobId, PartialResult};
use axum::extract::{Request, State};
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Before the next look for it.
pub(super) const REST_PAUSE: Duration = Duration::from_millis(100);
/// Checks for a request's next job. They outlast the pause between the passes of a hires fix.
pub(super) const RESTS_MAX: u32 = (BETWEEN_JOBS_MS / REST_PAUSE.as_millis() as u64) as u32 + 2;

/// What a job has left that its caller ended early.
pub(super) struct Left {
    /// The finished pictures in order, from the first on.
    pub(super) pictures: Vec<Bytes>,
    /// Where none was finished, perhaps what was seen of the one that was drawn.
    pub(super) preview: Option<Bytes>,
    /// Which picture was skipped, from 0; none: all that was not finished.
    pub(super) skipped: Option<u32>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/sdapi/v1/interrupt", interrupt)
            .named("webuiInterrupt", "Ends the client's jobs, which return their finished images")
            .returns(super::empty),
        post("/sdapi/v1/skip", skip)
            .named("webuiSkip", "Skips the client's current image and continues with the rest")
            .returns(super::empty),
    ]
}

/// Ends the caller's calls that are drawn. As at the webui those that wait are drawn then; where none has begun they are meant.
async fn interrupt(State(http): State<HttpState>, request: Request) -> Response {
    let (call, _) = HttpRequest::split(request);
    let result = async {
        let mut interrupted: Option<BTreeSet<String>> = None;
        for _ in 0..RESTS_MAX {
            // Also those that another peer accepted a moment ago.
            let (mut jobs, mut rests) = in_progress(&http, &call).await?;
            // What is behind a skipped picture belongs to them; a call that comes from now on does not.
            let meant = || {
                let running = jobs.iter().filter(|job| job.is_running).map(|job| &job.request);
                let running: BTreeSet<String> = running.chain(&rests).cloned().collect();
                match running.is_empty() {
                    true => jobs.iter().map(|job| job.request.clone()).collect(),
                    false => running,
                }
            };
            let calls = interrupted.get_or_insert_with(meant);
            jobs.retain(|job| calls.contains(&job.request));
            rests.retain(|rest| calls.contains(rest));
            // Looked for once more also behind the last of them, which a skip may have ended a moment before.
            if jobs.is_empty() && rests.is_empty() {
                break;
            }
            // All at once: one after another, a worker would begin the next one meanwhile.
            try_join_all(jobs.into_iter().map(|job| end(&http, &call, job.id))).await?;
            if !rests.is_empty() {
                http.gateway.clock().sleep(REST_PAUSE).await;
            }
        }
        Ok::<_, Problem>(ok(&json!({})))
    };
    result.await.unwrap_or_else(|problem| problem.sdapi())
}

/// Returns the caller's unfinished jobs, and its requests that are about to submit another one.
async fn in_progress(
    http: &HttpState,
    call: &HttpRequest,
) -> Result<(Vec<KeyedJob>, Vec<String>), Problem> {
    http.gateway.replica.catch_up_with_leader().await;
    let jobs = http.gateway.jobs.unfinished_jobs(keys_of(call)).await?;
    Ok((jobs, http.gateway.jobs.continuing_requests(keys_of(call)).await?))
}

/// Skips a picture of one job: that of which [`super::progress`] tells. As at the webui, a second call before the next one is
/// begun skips nothing more, nor a picture of another call.
async fn skip(State(http): State<HttpState>, request: Request) -> Response {
    let (call, _) = HttpRequest::split(request);
    let result = async {
        let (jobs, rests) = in_progress(&http, &call).await?;
        let goes_on = |skipped: &String| jobs.iter().any(|job| job.request == *skipped);
        if let Some(job) = jobs.first().filter(|_| rests.iter().all(goes_on)) {
            skip_one(&http, &call, job.id).await?;
        }
        Ok::<_, Problem>(ok(&Value::Null))
    };
    result.await.unwrap_or_else(|problem| problem.sdapi())
}

/// Ends a job with its pictures so far.
async fn end(http: &HttpState, call: &HttpRequest, job: JobId) -> Result<(), Problem> {
    let pictures = http.gateway.jobs.finished_images(job).await;
    let seen = match pictures.is_empty() {
        true => look(http, call, job, true).await.unwrap_or_default(),
        false => wire::JobEvent::default(),
    };
    // Of a later one it would pass for the first.
    let is_first = seen.progress.as_ref().is_some_and(|step| step.image == 0);
    let preview = if is_first { preview(http, seen).await } else { None };
    cancel(http, call, job, CancelCause::Interrupted(partial(pictures, preview))).await
}

/// Ends a job at the picture that is drawn, which its call leaves out.
async fn skip_one(http: &HttpState, call: &HttpRequest, job: JobId) -> Result<(), Problem> {
    let (seen, pictures) =
        (look(http, call, job, true).await?, http.gateway.jobs.finished_images(job).await);
    let known = u32::try_from(pictures.len()).expect("bounded by the images of a job");
    let drawn = match &seen.progress {
        // A picture may be finished before anybody hears of it.
        Some(step) => step.image.max(known),
        None if known > 0 => known,
        // It waits, or its worker has not begun or does not answer: nobody knows which one is meant.
        None => return Ok(()),
    };
    let preview = if pictures.is_empty() { preview(http, seen).await } else { None };
    let cause = CancelCause::Skipped { image: drawn, partial: partial(pictures, preview) };
    cancel(http, call, job, cause).await
}

fn partial(images: Vec<Digest>, preview: Option<Digest>) -> PartialResult {
    preview.map_or(PartialResult::Images(images), PartialResult::Preview)
}

async fn cancel(
    http: &HttpState,
    call: &HttpRequest,
    job: JobId,
    cause: CancelCause,
) -> Result<(), Problem> {
    match http.gateway.jobs.cancel(&call.context(), &job.to_string(), cause).await {
        Ok(_) => Ok(()),
        // It ended meanwhile, which is what was asked for.
        Err(status) if status.code() == tonic::Code::FailedPrecondition => Ok(()),
        Err(status) => Err(status.into()),
    }
}

/// Keeps the preview of a step as a picture.
async fn preview(http: &HttpState, seen: wire::JobEvent) -> Option<Digest> {
    let job = seen.job?;
    let asked = picture_of(&job);
    let size = output_size(&asked, (asked.width, asked.height)).ok()?;
    http.gateway.inputs.put_preview_of(job.job_id.parse().ok()?, seen.preview, size).await
}

/// What is left of a job that its caller ended early, up to a picture that is lost, since their order tells their seeds; none
/// where the job ended otherwise.
pub(super) async fn left_of(http: &HttpState, call: &HttpRequest, job: &wire::Job) -> Option<Left> {
    let (partial, skipped) = match http.gateway.jobs.cancel_cause(job)? {
        CancelCause::Interrupted(partial) => (partial, None),
        CancelCause::Skipped { image, partial } => (partial, Some(image)),
        _ => return None,
    };
    let fetch = |digest: Digest| async move { http.picture(call, &digest.to_string()).await.ok() };
    let mut left = Left { pictures: Vec::new(), preview: None, skipped };
    match partial {
        PartialResult::Preview(digest) => left.preview = fetch(digest).await,
        PartialResult::Images(digests) => {
            for digest in digests {
                let Some(picture) = fetch(digest).await else { break };
                left.pictures.push(picture);
            }
        }
    }
    Some(left)
}
