//! Reports the progress of a client's own jobs.

use super::interrupt::{REST_PAUSE, RESTS_MAX};
use super::{keys_of, keys_of_task};
use crate::error::Problem;
use crate::job::{is_terminal, picture_of};
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{Route, get, post};
use crate::schema::{Schema, array, boolean, fraction, integer, number, object, record, string};
use crate::{HttpState, ok};
use atelier_api::{Keys, Part, WatchUntil};
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use atelier_proto::client::v1 as wire;
use atelier_state::JobId;
use axum::extract::{Request, State};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;

/// For a worker to tell the step of a job; a poll that hears none tells what it knows.
const LOOK_MAX: Duration = Duration::from_millis(400);

request_bodies! {
    WebuiTaskRequest(strict: false) {
        /// A request's force_task_id
        id_task: String = string().required(),
        live_preview: bool = boolean().or(true),
    }
}

pub(super) fn routes() -> Vec<Route> {
    let task = "A request's force_task_id; by default the client's first job";
    vec![
        get("/sdapi/v1/progress", progress)
            .named("webuiGetProgress", "Progress of the client's own job")
            .query("task_id", string().about(task))
            .query("skip_current_image", boolean().about("Omits the preview"))
            .returns(progress_schema),
        post("/internal/progress", task_progress)
            .named("webuiGetTaskProgress", "The progress of a named task")
            .body(WebuiTaskRequest::schema)
            .returns(task_schema),
        get("/internal/pendingTasks", pending)
            .named("webuiListPendingTasks", "The client's unfinished jobs")
            .returns(|| {
                record([("size", integer()), ("tasks", array(string()))]).named("WebuiTasks")
            }),
        get("/internal/ping", ping).named("webuiPing", "Does nothing").returns(super::empty),
    ]
}

fn progress_schema() -> Schema {
    let counts = ["job_count", "job_no", "sampling_step", "sampling_steps"];
    let state = record(counts.map(|name| (name, integer())))
        .and(object([("job", string().required()), ("job_timestamp", string())]))
        .and(object(["skipped", "interrupted", "stopping_generation"].map(|it| (it, boolean()))));
    record([
        ("progress", fraction()),
        ("eta_relative", number().about("Seconds")),
        ("state", state),
        ("current_image", string().nullable().about("A preview in base64")),
        ("textinfo", string().nullable()),
    ])
    .named("WebuiProgress")
}

fn task_schema() -> Schema {
    object([
        ("progress", fraction().required()),
        ("eta", number().about("Seconds")),
        ("live_preview", string().nullable().about("A data: URL")),
        ("id_live_preview", integer()),
        ("textinfo", string().nullable()),
    ])
    .and(record(["active", "queued", "completed"].map(|name| (name, boolean()))))
    .named("WebuiTaskProgress")
}

async fn ping() -> Response {
    ok(&json!({}))
}

/// What the keys of a task's jobs begin with.
fn keys_of_named(http: &HttpState, call: &HttpRequest, task: &str) -> Keys {
    // The list of pending tasks names jobs by their ids.
    let own = http.gateway.jobs.request_of(&keys_of(call), task);
    own.map_or_else(|| keys_of_task(call, task), |key| Keys::new(&call.identity, key))
}

/// The newest step of the caller's first job, or of that of a task. Whoever is told of none that goes on takes the call for
/// ended, so a request that is between two jobs is waited for.
async fn seen(
    http: &HttpState,
    call: &HttpRequest,
    task: Option<&str>,
    previews: bool,
) -> Result<wire::JobEvent, Problem> {
    let keys = task.map_or_else(|| keys_of(call), |task| keys_of_named(http, call, task));
    let mut rests = 0;
    loop {
        let job = match task {
            Some(_) => http.gateway.jobs.newest_job(keys.clone()).await?,
            None => {
                http.gateway.jobs.unfinished_jobs(keys.clone()).await?.first().map(|job| job.id)
            }
        };
        let event = match job {
            Some(job) => look(http, call, job, previews).await?,
            None => wire::JobEvent::default(),
        };
        let goes_on = event.job.as_ref().is_some_and(|job| !is_terminal(job.phase()));
        if goes_on
            || rests == RESTS_MAX
            || http.gateway.jobs.continuing_requests(keys.clone()).await?.is_empty()
        {
            return Ok(event);
        }
        rests += 1;
        http.gateway.clock().sleep(REST_PAUSE).await;
    }
}

/// A job with its newest step, as far as it can be told at once.
pub(super) async fn look(
    http: &HttpState,
    call: &HttpRequest,
    job: JobId,
    previews: bool,
) -> Result<wire::JobEvent, Problem> {
    let request = wire::WatchRequest { job_id: job.to_string(), after_index: 0, previews };
    let mut events =
        http.gateway.jobs.watch_job(&call.context(), &request, WatchUntil::Leaving).await?;
    let mut last: Option<wire::JobEvent> = None;
    let late = http.gateway.clock().sleep(LOOK_MAX);
    tokio::pin!(late);
    loop {
        let event = tokio::select! {
            event = events.next() => event,
            () = &mut late => None,
        };
        match event {
            Some(event) => last = Some(event?),
            None => break,
        }
        let is_told = last.as_ref().is_some_and(|event| {
            let phase = event.job.as_ref().map(wire::Job::phase);
            event.progress.is_some() || phase != Some(wire::Phase::Leased)
        });
        if is_told {
            break;
        }
    }
    Ok(last.unwrap_or_default())
}

async fn progress(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Response {
    let result = async {
        let previews = !query.says("skip_current_image");
        let event = seen(&http, &call, query.get("task_id"), previews).await?;
        Ok::<_, Problem>(ok(&told(&event, position(&http, &event))))
    };
    result.await.unwrap_or_else(|problem| problem.sdapi())
}

fn position(http: &HttpState, event: &wire::JobEvent) -> Part {
    event.job.as_ref().map(|job| http.gateway.jobs.part_of(job)).unwrap_or_default()
}

/// Returns the images of a request: all of them if known, else those up to the end of its job.
fn images_of(event: &wire::JobEvent, position: Part) -> u32 {
    let own = event.job.as_ref().map_or(1, |job| picture_of(job).images.max(1));
    position.total.unwrap_or(position.begun + own)
}

/// How much of a call is done, from 0 to 1.
fn share(event: &wire::JobEvent, position: Part) -> f64 {
    let phase = event.job.as_ref().map_or(wire::Phase::Unspecified, wire::Job::phase);
    if is_terminal(phase) {
        return 1.0;
    }
    let images = images_of(event, position);
    let before = f64::from(position.begun) / f64::from(images);
    let Some(step) = event.progress.as_ref().filter(|step| step.steps > 0) else { return before };
    let of_image = match step.stage.as_str() {
        "denoise" => f64::from(step.step) / f64::from(step.steps),
        "decode" => 1.0,
        _ => 0.0,
    };
    // Done is told by the job's end alone.
    (before + (f64::from(step.image) + of_image) / f64::from(images)).min(0.99)
}

/// What is left, by what the steps so far have taken.
fn seconds_left(event: &wire::JobEvent) -> f64 {
    let share = share(event, Part::default());
    let spent_us = event.progress.as_ref().map_or(0, |p| p.encode_us + p.denoise_us + p.decode_us);
    if share <= 0.0 || share >= 1.0 { 0.0 } else { spent_us as f64 / 1e6 * (1.0 / share - 1.0) }
}

/// The steps of the picture that is drawn, done and in all: those of the denoising, as the webui counts them.
fn sampling(event: &wire::JobEvent) -> (u32, u32) {
    let Some(step) = &event.progress else { return (0, 0) };
    let steps = event.job.as_ref().map_or(0, |job| picture_of(job).steps);
    match step.stage.as_str() {
        "denoise" => (step.step, step.steps),
        "decode" => (steps, steps),
        _ => (0, steps),
    }
}

fn words(event: &wire::JobEvent) -> Value {
    let Some(job) = &event.job else { return Value::Null };
    match job.phase() {
        wire::Phase::Queued => json!(match job.waiting_reason.as_str() {
            "" => format!("queued, position {}", job.position),
            reason => format!("queued, position {} ({})", job.position, reason.replace('_', " ")),
        }),
        wire::Phase::Leased => json!(format!("on node {}", job.node)),
        _ => Value::Null,
    }
}

fn told(event: &wire::JobEvent, position: Part) -> Value {
    let job = event.job.as_ref();
    let is_open = job.is_some_and(|job| !is_terminal(job.phase()));
    let step = event.progress.as_ref();
    let (sampled, steps) = sampling(event);
    let image = (!event.preview.is_empty()).then(|| STANDARD.encode(&event.preview));
    json!({
        // Clients wait for exactly 0 and no job.
        "progress": if is_open { share(event, position) } else { 0.0 },
        "eta_relative": seconds_left(event),
        "state": {
            "skipped": false,
            "interrupted": false,
            "stopping_generation": false,
            "job": job.map_or("", |job| job.job_id.as_str()),
            // The webui's jobs are the pictures of one call; clients wait for none here too.
            "job_count": if is_open { images_of(event, position) } else { 0 },
            "job_timestamp": "0",
            "job_no": position.begun + step.map_or(0, |step| step.image),
            "sampling_step": sampled,
            "sampling_steps": steps,
        },
        "current_image": image,
        "textinfo": words(event),
    })
}

async fn task_progress(State(http): State<HttpState>, request: Request) -> Response {
    let result = async {
        let (call, mut fields, _) = HttpRequest::fields(&http, request).await?;
        let sent = WebuiTaskRequest::read(&mut fields);
        let (task, previews) = (sent.id_task.unwrap_or_default(), sent.live_preview != Some(false));
        fields.end()?;
        let event = seen(&http, &call, Some(&task), previews).await?;
        Ok::<_, Problem>(ok(&told_of_task(&event, position(&http, &event))))
    };
    result.await.unwrap_or_else(|problem| problem.sdapi())
}

fn told_of_task(event: &wire::JobEvent, position: Part) -> Value {
    let phase = event.job.as_ref().map_or(wire::Phase::Unspecified, wire::Job::phase);
    let preview = |png: &Bytes| format!("data:image/png;base64,{}", STANDARD.encode(png));
    let step = event.progress.as_ref();
    json!({
        "active": phase == wire::Phase::Leased,
        "queued": phase == wire::Phase::Queued,
        "completed": is_terminal(phase),
        "progress": share(event, position),
        "eta": seconds_left(event),
        "live_preview": (!event.preview.is_empty()).then(|| preview(&event.preview)),
        "id_live_preview": step.map_or(-1, |step| i64::from(step.step)),
        "textinfo": words(event),
    })
}

async fn pending(State(http): State<HttpState>, request: Request) -> Response {
    let (call, _) = HttpRequest::split(request);
    match http.gateway.jobs.unfinished_jobs(keys_of(&call)).await {
        Ok(jobs) => {
            let tasks: Vec<String> = jobs.iter().map(|job| job.id.to_string()).collect();
            ok(&json!({ "size": tasks.len(), "tasks": tasks }))
        }
        Err(status) => Problem::from(status).sdapi(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pictures_of_a_job_are_counted_as_the_webui_counts_jobs() {
        let asked = wire::TextToImage { images: 3, ..Default::default() };
        let parameters = Some(wire::job::Parameters::TextToImage(asked));
        let state = |phase: wire::Phase, image, begun| {
            let job = wire::Job {
                phase: phase.into(),
                parameters: parameters.clone(),
                ..Default::default()
            };
            let progress = Some(wire::Progress { image, ..Default::default() });
            let event = wire::JobEvent { job: Some(job), progress, ..Default::default() };
            let told = told(&event, Part::new(begun, None));
            (told["state"]["job_no"].clone(), told["state"]["job_count"].clone())
        };
        assert_eq!(state(wire::Phase::Leased, 0, 0), (json!(0), json!(3)));
        assert_eq!(state(wire::Phase::Leased, 2, 0), (json!(2), json!(3)));
        assert_eq!(state(wire::Phase::Leased, 1, 4), (json!(5), json!(7)), "behind a skipped one");
        assert_eq!(state(wire::Phase::Succeeded, 2, 0).1, json!(0), "clients wait for none");
    }

    #[test]
    fn the_steps_are_those_of_the_denoising() {
        let asked = wire::TextToImage { steps: 4, ..Default::default() };
        let parameters = Some(wire::job::Parameters::TextToImage(asked));
        let job = wire::Job { parameters, ..Default::default() };
        let counted = |stage: &str, step, steps| {
            let stage = stage.to_owned();
            let progress = Some(wire::Progress { stage, step, steps, ..Default::default() });
            sampling(&wire::JobEvent { job: Some(job.clone()), progress, ..Default::default() })
        };
        let all = [counted("encode", 1, 1), counted("denoise", 3, 4), counted("decode", 1, 2)];
        assert_eq!(all, [(0, 4), (3, 4), (4, 4)]);
    }
}
