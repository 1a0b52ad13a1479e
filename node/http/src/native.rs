//! `/api/v1`, the native REST API: jobs, their events and images, the cluster and the queue.

use super::artifact::{self, Entity};
use super::error::{Fault, Problem};
use super::fields::Fields;
use super::format::Format;
use super::generate::{Order, succeeded};
use super::headers::{self, tell_job, tell_replayed};
use super::job::{self, phase_of};
use super::loras;
use super::openapi;
use super::query::Query;
use super::request::{Call, PICTURE_BODY_BYTES_MAX, digits};
use super::source::Given;
use super::sse::JOBS_MAX;
use super::{Front, Open, ok, reply};
use crate::messages;
use atelier_api::png_header;
use atelier_proto::client::v1 as wire;
use atelier_state::{CancelCause, features};
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde_json::json;

type Answer = Result<Response, Problem>;

pub(super) fn router() -> Router<Front> {
    Router::new()
        .route("/api/v1/jobs", get(list).post(submit))
        .route("/api/v1/jobs/{id}", get(one).delete(cancel))
        .route("/api/v1/jobs/{id}/cancel", post(cancel))
        .route("/api/v1/jobs/{id}/keep", post(keep).delete(keep))
        .route("/api/v1/jobs/{id}/retry", post(retry))
        .route("/api/v1/jobs/{id}/events", get(events))
        .route("/api/v1/jobs/{id}/images/{index}", get(image))
        .route("/api/v1/events", get(all_events))
        .route("/api/v1/artifacts", post(put))
        .route("/api/v1/artifacts/{digest}", get(bytes))
        .route("/api/v1/cluster", get(cluster))
        .route("/api/v1/queue", get(queue))
}

async fn submit(State(front): State<Front>, request: Request) -> Answer {
    let (mut call, mut fields, body) = Call::fields_with_pictures(&front, request).await?;
    let given = Given::read(&mut fields);
    let mut order = order(&mut fields, call.key(&body)?);
    order.model_version = front.pin(&fields.text("model_version").unwrap_or_default());
    let waits = fields.flag("wait").unwrap_or(false);
    fields.only(&openapi::fields_of("Order"));
    fields.end()?;
    drop(body);
    order.source = front.source(&mut call, "image", given).await?;
    let accepted = front.submit(&call, order).await?;
    front.gateway.asked_alone(&accepted);
    let id = accepted.job_id.clone();
    let (status, told) = if waits {
        // Whoever submits a job by its own name asked for the job, and waiting is a convenience.
        (
            StatusCode::OK,
            succeeded(&front, front.end_of(&call, &accepted, front.holder(&id, false)).await?)?,
        )
    } else {
        front.gateway.catch_up(atelier_state::LogIndex(accepted.log_index)).await;
        let job = front.gateway.read_job_locally(&call.context(), &id).await;
        // The job is accepted, whether or not this peer knows it by now.
        let unseen = || wire::Job {
            job_id: id.clone(),
            phase: wire::Phase::Queued.into(),
            log_index: accepted.log_index,
            ..wire::Job::default()
        };
        (StatusCode::ACCEPTED, job.unwrap_or_else(|_| unseen()))
    };
    let mut response = reply(status, &job::job(&told, &front.links(&call.identity)));
    tell_job(&front, &told, response.headers_mut());
    let headers = response.headers_mut();
    let location = HeaderValue::try_from(format!("/api/v1/jobs/{id}")).ok();
    headers.extend(location.map(|location| (header::LOCATION, location)));
    tell_replayed(&accepted, headers);
    Ok(response)
}

fn order(fields: &mut Fields, key: Option<String>) -> Order {
    let (prompt, tagged) = loras::prompt(fields);
    let images = fields.small("count").unwrap_or(1);
    if images == 0 {
        let message = "count 0: expected at least 1; leave it out for one image".to_owned();
        fields.fault("count", message, "value_error");
    }
    Order {
        prompt,
        width: fields.small("width").unwrap_or(0),
        height: fields.small("height").unwrap_or(0),
        steps: fields.small("steps").unwrap_or(0),
        seed: fields.seed("seed"),
        images,
        job_id: fields.text("id").unwrap_or_default(),
        key,
        tenant: fields.text("tenant").unwrap_or_default(),
        priority: fields.priority(),
        deadline_s: fields.small("deadline_s").unwrap_or(0),
        max_runtime_s: fields.small("max_runtime_s").unwrap_or(0),
        keep: fields.flag("keep").unwrap_or(false),
        guidance: guidance(fields),
        loras: [loras::read(fields), tagged].concat(),
        ..Order::default()
    }
}

fn guidance(fields: &mut Fields) -> Option<wire::Guidance> {
    let scale = fields.float("guidance");
    let negative_prompt = fields.text("negative_prompt").unwrap_or_default();
    if scale.is_none_or(|scale| scale == 0.0) && !negative_prompt.is_empty() {
        let message = "negative_prompt: needs guidance, got none; set guidance, such \
                       as 4, or leave both out";
        fields.fault("negative_prompt", message.to_owned(), "value_error");
    }
    scale.map(|scale| wire::Guidance { scale: scale as f32, negative_prompt })
}

async fn list(State(front): State<Front>, call: Call, uri: Uri) -> Answer {
    let query = Query::of(&uri)?;
    let mut faults = Vec::new();
    let mut fault = |field: &str, message: String| {
        faults.push(Fault { field: field.to_owned(), message, kind: "value_error" });
    };
    let mut phases = Vec::new();
    for name in query.all("phase").flat_map(|names| names.split(',')) {
        match phase_of(name) {
            Some(phase) => phases.push(i32::from(phase)),
            None => {
                let expected = "expected queued, running, succeeded, failed or cancelled";
                fault("phase", format!("phase: {expected}, got {name:?}"));
            }
        }
    }
    let limit = match query.get("limit").map(str::parse) {
        None => 0,
        Some(Ok(limit)) => limit,
        Some(Err(_)) => {
            fault("limit", "limit: expected a number from 1 to 1000".to_owned());
            0
        }
    };
    if !faults.is_empty() {
        return Err(Problem::invalid(faults));
    }
    let after = query.get("after").unwrap_or_default().to_owned();
    let served_model = query.get("served_model").unwrap_or_default().to_owned();
    let request = wire::ListJobsRequest { phases, limit, after, served_model };
    let listed = front.gateway.read_jobs(&call.read_context(&query), request).await?.into_inner();
    let links = front.links(&call.identity);
    let jobs: Vec<_> = listed.jobs.iter().map(|found| job::job(found, &links)).collect();
    let next = Some(listed.next).filter(|next| !next.is_empty());
    Ok(ok(&json!({ "jobs": jobs, "total": listed.total, "next": next })))
}

async fn one(
    State(front): State<Front>,
    Path(job_id): Path<String>,
    call: Call,
    uri: Uri,
) -> Answer {
    let found = front.gateway.read_job(&call.read_context(&Query::of(&uri)?), &job_id).await?;
    let mut response = ok(&job::job(&found, &front.links(&call.identity)));
    tell_job(&front, &found, response.headers_mut());
    Ok(response)
}

async fn cancel(State(front): State<Front>, Path(job_id): Path<String>, call: Call) -> Answer {
    let cancelled = front.gateway.cancel(&call.context(), &job_id, CancelCause::Requested).await?;
    Ok(ok(&job::job(&cancelled, &front.links(&call.identity))))
}

async fn keep(
    State(front): State<Front>,
    Path(job_id): Path<String>,
    method: Method,
    call: Call,
) -> Answer {
    let request = wire::KeepJobRequest { job_id, undo: method == Method::DELETE };
    let kept = front.gateway.set_keep(&call.context(), &request).await?;
    Ok(ok(&job::job(&kept, &front.links(&call.identity))))
}

async fn retry(State(front): State<Front>, Path(job_id): Path<String>, call: Call) -> Answer {
    let accepted = front.gateway.retry(&call.context(), &job_id).await?;
    let body = json!({ "id": accepted.job_id, "log_index": accepted.log_index });
    let mut response = reply(StatusCode::ACCEPTED, &body);
    headers::put(response.headers_mut(), "x-job-id", &accepted.job_id);
    let location = HeaderValue::try_from(format!("/api/v1/jobs/{}", accepted.job_id)).ok();
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    Ok(response)
}

async fn events(
    State(front): State<Front>,
    Path(job_id): Path<String>,
    request: Request,
) -> Answer {
    let query = Query::of(request.uri())?;
    let (call, _) = Call::split(request);
    front.events(call, &[job_id], query.says("previews")).await
}

/// One stream for a page: browsers open six connections to a host.
async fn all_events(State(front): State<Front>, request: Request) -> Answer {
    let query = Query::of(request.uri())?;
    let jobs = query.all("jobs").flat_map(|ids| ids.split(',')).filter(|id| !id.is_empty());
    let jobs: Vec<String> = jobs.map(str::to_owned).collect();
    if !(1..=JOBS_MAX).contains(&jobs.len()) {
        let got = jobs.len();
        let message =
            format!("jobs: expected 1 to {JOBS_MAX} ids, got {got}; GET /api/v1/events?jobs=ID,ID");
        let fault = Fault { field: "jobs".to_owned(), message, kind: "value_error" };
        return Err(Problem::invalid(vec![fault]));
    }
    let (call, _) = Call::split(request);
    front.events(call, &jobs, query.says("previews")).await
}

/// Takes a picture to begin from.
async fn put(State(front): State<Front>, request: Request) -> Answer {
    let (call, body) = Call::read(&front, request, PICTURE_BODY_BYTES_MAX).await?;
    let (kept, (width, height)) = front.gateway.store_image(&call.context(), body).await?;
    let location =
        front.links(&call.identity).signed(&format!("/api/v1/artifacts/{}", kept.digest), "");
    let body = json!({
        "digest": kept.digest,
        "bytes": kept.bytes,
        "media_type": kept.media_type,
        "width": width,
        "height": height,
    });
    let mut response = reply(StatusCode::CREATED, &body);
    let location = HeaderValue::try_from(location).ok();
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    Ok(response)
}

async fn bytes(
    State(front): State<Front>,
    Extension(open): Extension<Open>,
    Path(digest): Path<String>,
    uri: Uri,
    call: Call,
) -> Answer {
    let format = format(&Query::of(&uri)?)?;
    front.take_room(&open, front.gateway.artifact_bytes(&digest).await).await?;
    let bytes = front.picture(&call, &digest).await?;
    let Some(format) = format.filter(|format| *format != Format::Png) else {
        let media_type = front.media_type(&digest, &bytes);
        return Ok(artifact::serve(Entity { bytes, media_type, tag: digest }, &call.headers));
    };
    let tag = format!("{digest}-{}", format.label());
    let bytes = format.of(&front, bytes, None).await?;
    let media_type = format.media_type().to_owned();
    Ok(artifact::serve(Entity { bytes, media_type, tag }, &call.headers))
}

/// The format that a query asks for.
fn format(query: &Query) -> Result<Option<Format>, Problem> {
    let Some(name) = query.get("format") else { return Ok(None) };
    let quality = query.get("quality").map(|text| {
        text.parse().ok().filter(|quality| (1..=100).contains(quality)).ok_or_else(|| {
            let message = format!("quality: expected 1 to 100, got {text:?}");
            let fault = Fault { field: "quality".to_owned(), message, kind: "value_error" };
            Problem::invalid(vec![fault])
        })
    });
    let format = Format::named(name, quality.transpose()?);
    format.map(Some).ok_or_else(|| {
        let message = format!("format: expected png, jpeg or webp, got {name:?}");
        let fault = Fault { field: "format".to_owned(), message, kind: "value_error" };
        Problem::invalid(vec![fault])
    })
}

/// A picture of a job by its number, with the text that says how to draw it again.
async fn image(
    State(front): State<Front>,
    Extension(open): Extension<Open>,
    Path((job_id, index)): Path<(String, String)>,
    uri: Uri,
    call: Call,
) -> Answer {
    let query = Query::of(&uri)?;
    let format = format(&query)?.unwrap_or(Format::Png);
    // The pictures of a job that has ended are what they are, whoever leads.
    let context = call.read_context(&query);
    let found = match front.gateway.read_job_locally(&context, &job_id).await {
        Ok(job) if job::is_terminal(job.phase()) => job,
        _ => front.gateway.read_job(&context, &job_id).await?,
    };
    let at: Option<u32> = index.parse().ok();
    let Some((at, named)) = at.and_then(|at| Some((at, found.artifacts.get(at as usize)?))) else {
        let (id, count) = (&found.job_id, found.artifacts.len());
        let phase = job::phase_name(found.phase());
        let text = messages::image_index_not_found(id, phase, count, index);
        return Err(Problem::not_found(text));
    };
    front.take_room(&open, named.bytes).await?;
    let bytes = front.picture(&call, &named.digest).await?;
    let text = front.infotext_of(&found, at, &bytes);
    let bytes = format.of(&front, bytes, Some(&text)).await?;
    let media_type = format.media_type().to_owned();
    // The text follows from the job, so the two digests name these bytes.
    let tag = format!("{}-{}-{}", named.digest, digits(text.as_bytes()), format.label());
    let mut response = artifact::serve(Entity { bytes, media_type, tag }, &call.headers);
    tell_job(&front, &found, response.headers_mut());
    Ok(response)
}

async fn cluster(State(front): State<Front>, call: Call) -> Answer {
    let status = front.gateway.read_status(&call.context()).await?;
    let (mut told, drawer) = (job::cluster(&status), front.gateway.drawer().await);
    // Nobody may have loaded a model yet.
    let known = |default: u32| (default > 0).then_some(default);
    told["model"] = json!(Some(front.model()).filter(|model| !model.is_empty()));
    told["takes"] = json!({
        "image": status.features >= features::INPUT_IMAGES,
        "guidance": drawer.guided,
        "width": known(drawer.width),
        "height": known(drawer.height),
        "steps": known(drawer.steps),
        "loras": drawer.loras,
        "keep": front.gateway.can_keep(),
    });
    Ok(ok(&told).into_response())
}

async fn queue(State(front): State<Front>, call: Call, uri: Uri) -> Answer {
    let context = call.read_context(&Query::of(&uri)?);
    Ok(ok(&job::queue(&front.gateway.read_queue(&context).await?)))
}

impl Front {
    /// What the job that has it calls an artifact. One that no job has as its result is a picture to begin from.
    fn media_type(&self, digest: &str, bytes: &[u8]) -> String {
        let view = self.gateway.view();
        let known = digest.parse().ok().and_then(|digest| {
            view.state.artifact_holders(&digest).map(|artifact| artifact.media_type.clone())
        });
        let unnamed = match png_header::size_of(bytes) {
            Some(_) => "image/png",
            None => "application/octet-stream",
        };
        known.unwrap_or_else(|| unnamed.to_owned())
    }
}
