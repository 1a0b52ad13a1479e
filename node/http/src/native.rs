//! `/api/v1`, the native REST API: jobs, their events and images, the cluster and the queue.

pub(crate) mod responses;

use super::artifact::{self, Entity};
use super::error::{Fault, Problem};
use super::fields::Fields;
use super::format::Format;
use super::generate::{self, succeeded};
use super::headers::{self, tell_job, tell_replayed};
use super::job::{self, phase_of};
use super::openapi;
use super::query::Query;
use super::request::{HttpRequest, PICTURE_BODY_BYTES_MAX, digits};
use super::source::{self, Given};
use super::sse::{self, JOBS_MAX};
use super::{HttpState, Open, ok, reply};
use crate::messages;
use atelier_api::{GenerateRequest, Interface, png_header};
use atelier_prompt::options::{Choice, SAMPLERS, SCHEDULERS};
use atelier_proto::client::v1 as wire;
use atelier_state::{CancelCause, features};
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use responses::cluster::{Cluster, Queue, Takes};
use responses::jobs::{Accepted, Job, Jobs, Kept};

type Answer = Result<Response, Problem>;

pub(super) fn router() -> Router<HttpState> {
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
        .route("/api/v1/capabilities", get(capabilities))
        .route("/api/v1/cluster", get(cluster))
        .route("/api/v1/queue", get(queue))
}

async fn submit(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut call, mut fields, body) = HttpRequest::fields_with_pictures(&http, request).await?;
    let given = Given::read(&mut fields);
    let control_image = source::picture(&mut fields, "control_image");
    let mut order = generate_request(&http, &mut fields);
    order.job.idempotency_key = call.key(&body)?.unwrap_or_default();
    let waits = fields.flag("wait").unwrap_or(false);
    fields.only(&openapi::fields_of("Order"));
    fields.end()?;
    drop(body);
    http.attach_control_image(&call, control_image, &mut order.image).await?;
    order.image.source = http.source(&mut call, "image", given).await?;
    let accepted = http.gateway.submit_images(&call.context(), order).await?;
    http.gateway.asked_alone(&accepted);
    let id = accepted.job_id.clone();
    let (status, told) = if waits {
        // Whoever submits a job by its own name asked for the job, and waiting is a convenience.
        (
            StatusCode::OK,
            succeeded(
                &http,
                http.end_of(&call, &accepted, http.gateway.waiter(&id, false)).await?,
            )?,
        )
    } else {
        http.gateway.catch_up(atelier_state::LogIndex(accepted.log_index)).await;
        let job = http.gateway.read_job_locally(&call.context(), &id).await;
        // The job is accepted, whether or not this peer knows it by now.
        let unseen = || wire::Job {
            job_id: id.clone(),
            phase: wire::Phase::Queued.into(),
            log_index: accepted.log_index,
            ..wire::Job::default()
        };
        (StatusCode::ACCEPTED, job.unwrap_or_else(|_| unseen()))
    };
    let mut response = reply(status, &Job::with_events_url(&told, &http.links(&call.identity)));
    tell_job(&http, &told, response.headers_mut());
    let headers = response.headers_mut();
    let location = HeaderValue::try_from(format!("/api/v1/jobs/{id}")).ok();
    headers.extend(location.map(|location| (header::LOCATION, location)));
    tell_replayed(&accepted, headers);
    Ok(response)
}

fn generate_request(http: &HttpState, fields: &mut Fields) -> GenerateRequest {
    let prompt = fields.text("prompt").unwrap_or_default();
    let mut request = GenerateRequest::new(Interface::Native, prompt);
    let GenerateRequest { image, job, .. } = &mut request;
    image.images = fields.small("count").unwrap_or(1);
    if image.images == 0 {
        let message = "count 0: expected at least 1; leave it out for one image".to_owned();
        fields.fault("count", message, "value_error");
    }
    image.width = fields.small("width").unwrap_or(0);
    image.height = fields.small("height").unwrap_or(0);
    image.steps = fields.small("steps").unwrap_or(0);
    image.loras = generate::loras(fields, "loras");
    generate::read_options(fields, image);
    job.job_id = fields.text("id").unwrap_or_default();
    job.tenant = fields.text("tenant").unwrap_or_default();
    job.deadline_s = fields.small("deadline_s").unwrap_or(0);
    job.max_runtime_s = fields.small("max_runtime_s").unwrap_or(0);
    job.keep = fields.flag("keep").unwrap_or(false);
    job.model_version =
        http.gateway.version_named(&fields.text("model_version").unwrap_or_default());
    request.set_seed(fields.seed("seed"));
    request.set_priority(fields.priority());
    request.guidance = fields.float("guidance").map(|scale| scale as f32);
    request.negative_prompt = fields.text("negative_prompt").unwrap_or_default();
    http.interpret_with_prompt(fields, &mut request);
    request
}

async fn list(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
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
    let listed = http.gateway.read_jobs(&call.read_context(&query), request).await?.into_inner();
    Ok(ok(&Jobs::new(&listed, &http.links(&call.identity))))
}

async fn one(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    call: HttpRequest,
    uri: Uri,
) -> Answer {
    let found = http.gateway.read_job(&call.read_context(&Query::of(&uri)?), &job_id).await?;
    let mut response = ok(&Job::with_events_url(&found, &http.links(&call.identity)));
    tell_job(&http, &found, response.headers_mut());
    Ok(response)
}

async fn cancel(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    call: HttpRequest,
) -> Answer {
    let cancelled = http.gateway.cancel(&call.context(), &job_id, CancelCause::Requested).await?;
    Ok(ok(&Job::with_events_url(&cancelled, &http.links(&call.identity))))
}

async fn keep(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    method: Method,
    call: HttpRequest,
) -> Answer {
    let request = wire::KeepJobRequest { job_id, undo: method == Method::DELETE };
    let kept = http.gateway.set_keep(&call.context(), &request).await?;
    Ok(ok(&Job::with_events_url(&kept, &http.links(&call.identity))))
}

async fn retry(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    call: HttpRequest,
) -> Answer {
    let accepted = http.gateway.retry(&call.context(), &job_id).await?;
    let body = Accepted::new(&accepted.job_id, accepted.log_index);
    let mut response = reply(StatusCode::ACCEPTED, &body);
    headers::put(response.headers_mut(), "x-job-id", &accepted.job_id);
    let location = HeaderValue::try_from(format!("/api/v1/jobs/{}", accepted.job_id)).ok();
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    Ok(response)
}

async fn events(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    request: Request,
) -> Answer {
    let query = Query::of(request.uri())?;
    let (call, _) = HttpRequest::split(request);
    sse::events(&http, call, &[job_id], query.says("previews")).await
}

/// One stream for a page: browsers open six connections to a host.
async fn all_events(State(http): State<HttpState>, request: Request) -> Answer {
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
    let (call, _) = HttpRequest::split(request);
    sse::events(&http, call, &jobs, query.says("previews")).await
}

/// Takes a picture to begin from.
async fn put(State(http): State<HttpState>, request: Request) -> Answer {
    let (call, body) = HttpRequest::read(&http, request, PICTURE_BODY_BYTES_MAX).await?;
    let (kept, size) = http.gateway.store_image(&call.context(), body).await?;
    let location =
        http.links(&call.identity).signed(&format!("/api/v1/artifacts/{}", kept.digest), "");
    let mut response = reply(StatusCode::CREATED, &Kept::new(&kept, size));
    let location = HeaderValue::try_from(location).ok();
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    Ok(response)
}

async fn bytes(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    Path(digest): Path<String>,
    uri: Uri,
    call: HttpRequest,
) -> Answer {
    let format = format(&Query::of(&uri)?)?;
    http.take_room(&open, http.gateway.artifact_bytes(&digest).await).await?;
    let bytes = http.picture(&call, &digest).await?;
    let Some(format) = format.filter(|format| *format != Format::Png) else {
        let media_type = media_type(&http, &digest, &bytes);
        return Ok(artifact::serve(Entity { bytes, media_type, tag: digest }, &call.headers));
    };
    let tag = format!("{digest}-{}", format.label());
    let bytes = format.of(&http, bytes, None).await?;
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
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    Path((job_id, index)): Path<(String, String)>,
    uri: Uri,
    call: HttpRequest,
) -> Answer {
    let query = Query::of(&uri)?;
    let format = format(&query)?.unwrap_or(Format::Png);
    // The pictures of a job that has ended are what they are, whoever leads.
    let context = call.read_context(&query);
    let found = match http.gateway.read_job_locally(&context, &job_id).await {
        Ok(job) if job::is_terminal(job.phase()) => job,
        _ => http.gateway.read_job(&context, &job_id).await?,
    };
    let at: Option<u32> = index.parse().ok();
    let Some((at, named)) = at.and_then(|at| Some((at, found.artifacts.get(at as usize)?))) else {
        let (id, count) = (&found.job_id, found.artifacts.len());
        let phase = job::phase_name(found.phase());
        let text = messages::image_index_not_found(id, phase, count, index);
        return Err(Problem::not_found(text));
    };
    http.take_room(&open, named.bytes).await?;
    let bytes = http.picture(&call, &named.digest).await?;
    let text = http.gateway.image_parameters(&found, at, &bytes);
    let bytes = format.of(&http, bytes, Some(&text)).await?;
    let media_type = format.media_type().to_owned();
    // The text follows from the job, so the two digests name these bytes.
    let tag = format!("{}-{}-{}", named.digest, digits(text.as_bytes()), format.label());
    let mut response = artifact::serve(Entity { bytes, media_type, tag }, &call.headers);
    tell_job(&http, &found, response.headers_mut());
    Ok(response)
}

async fn cluster(State(http): State<HttpState>, call: HttpRequest) -> Answer {
    let status = http.gateway.read_status(&call.context()).await?;
    let takes = takes(&http, status.features).await;
    Ok(ok(&Cluster::new(&status, &http.gateway.active_model(), takes)))
}

async fn capabilities(State(http): State<HttpState>, call: HttpRequest) -> Answer {
    let models = http.gateway.read_models(&call.context()).await?;
    Ok(ok(&takes(&http, models.features).await))
}

async fn takes(http: &HttpState, feature_level: u32) -> Takes {
    let model = http.gateway.drawer().await;
    // The defaults are 0 until a node has loaded a model.
    let known = |default: u32| (default > 0).then_some(default);
    let has_options = feature_level >= features::JOB_OPTIONS;
    let names = |choices: &[Choice]| {
        let usable = if has_options { choices } else { &choices[..1] };
        usable.iter().map(|choice| choice.name.to_owned()).collect()
    };
    let controlnets = http.gateway.controlnets().controlnets;
    let digests =
        controlnets.iter().filter_map(|it| Some((it.name.clone(), it.file.clone()?.digest)));
    Takes {
        controlnet_digests: digests.collect(),
        samplers: names(&SAMPLERS),
        schedulers: names(&SCHEDULERS),
        controlnets: controlnets.into_iter().map(|it| it.name).collect(),
        upscale: has_options,
        noise: http.gateway.default_noise().to_owned(),
        image: feature_level >= features::INPUT_IMAGES,
        keep: http.gateway.can_keep(),
        guidance: model.guided,
        width: known(model.width),
        height: known(model.height),
        steps: known(model.steps),
        loras: model.loras,
    }
}

async fn queue(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let context = call.read_context(&Query::of(&uri)?);
    Ok(ok(&Queue::new(&http.gateway.read_queue(&context).await?)))
}

/// What the job that has it calls an artifact. One that no job has as its result is a picture to begin from.
fn media_type(http: &HttpState, digest: &str, bytes: &[u8]) -> String {
    let known = http.gateway.media_type(digest);
    let unnamed = match png_header::size_of(bytes) {
        Some(_) => "image/png",
        None => "application/octet-stream",
    };
    known.unwrap_or_else(|| unnamed.to_owned())
}
