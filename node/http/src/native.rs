//! `/api/v1`, the native REST API: jobs, their events and images, the cluster and the queue.

mod images;
mod lists;
pub(crate) mod responses;

use super::error::{Fault, Problem};
use super::fields::Fields;
use super::generate::{self, succeeded};
use super::headers::{self, tell_job, tell_replayed};
use super::openapi;
use super::query::Query;
use super::request::HttpRequest;
use super::source::{self, Given};
use super::sse::{self, JOBS_MAX};
use super::{HttpState, ok, reply};
use atelier_api::{GenerateRequest, Interface};
use atelier_prompt::options::{self, Choice, SAMPLERS, SCHEDULERS};
use atelier_proto::client::v1 as wire;
use atelier_state::{CancelCause, features};
use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::Response;
use axum::routing::{get, post};
use responses::cluster::{Cluster, Queue, Takes};
use responses::jobs::{Accepted, Job};
use responses::options::JobParameters;

type Answer = Result<Response, Problem>;

pub(super) fn router() -> Router<HttpState> {
    Router::new()
        .route("/api/v1/jobs", get(lists::jobs).post(submit))
        .route("/api/v1/jobs/delete", post(lists::delete))
        .route("/api/v1/kept", get(lists::kept))
        .route("/api/v1/jobs/{id}", get(one).delete(cancel))
        .route("/api/v1/jobs/{id}/cancel", post(cancel))
        .route("/api/v1/jobs/{id}/keep", post(keep).delete(keep))
        .route("/api/v1/jobs/{id}/retry", post(retry))
        .route("/api/v1/jobs/{id}/events", get(events))
        .route("/api/v1/jobs/{id}/images/{index}", get(images::image))
        .route("/api/v1/events", get(all_events))
        .route("/api/v1/artifacts", post(images::put))
        .route("/api/v1/artifacts/{digest}", get(images::bytes))
        .route("/api/v1/capabilities", get(capabilities))
        .route("/api/v1/cluster", get(cluster))
        .route("/api/v1/queue", get(queue))
}

async fn submit(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut call, mut fields, body) = HttpRequest::fields_with_pictures(&http, request).await?;
    let given = Given::read(&mut fields);
    let control_image = source::picture(&mut fields, "control_image");
    let mut order = generate_request(&http, &mut fields);
    // A proxy gives each of a client's retries a new request id, which would conflict with the job's id.
    let key = if order.job.job_id.is_empty() { call.key(&body) } else { call.idempotency_key() };
    order.job.idempotency_key = key?.unwrap_or_default();
    let waits = fields.flag("wait").unwrap_or(false);
    fields.only(&openapi::fields_of("Order"));
    fields.end()?;
    drop(body);
    if control_image.is_some() || given.image.is_some() {
        http.gateway.check_key_limits(&call.context(), &order).await?;
    }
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
    let (retention_age, retention_jobs) = http.gateway.retention();
    Takes {
        paused: http.gateway.is_paused(),
        retention_age_s: retention_age.as_secs(),
        retention_jobs,
        model: Some(http.gateway.active_model()).filter(|label| !label.is_empty()),
        version_names: http.gateway.version_names(),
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
        parameters: JobParameters::new(options::basic(), feature_level),
        options: JobParameters::new(options::named(), feature_level),
    }
}

async fn queue(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let context = call.read_context(&Query::of(&uri)?);
    Ok(ok(&Queue::new(&http.gateway.read_queue(&context).await?)))
}

fn invalid(field: &str, reason: &str) -> Problem {
    let message = format!("{field}: {reason}");
    Problem::invalid(vec![Fault { field: field.to_owned(), message, kind: "value_error" }])
}
