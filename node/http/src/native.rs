//! `/api/v1`, the native REST API: jobs, their events and images, the cluster and the queue.

mod images;
mod imports;
mod lists;
pub(crate) mod responses;
mod webhooks;
mod workflows;

use super::error::{Fault, Problem};
use super::fields::Fields;
use super::generate::succeeded;
use super::headers::{self, tell_job, tell_replayed};
use super::query::Query;
use super::request::HttpRequest;
use super::routes::{Route, delete, get, post};
use super::schema::{Schema, array, boolean, parameter, string};
use super::source::{Given, Picture};
use super::sse::{self, JOBS_MAX};
use super::{HttpState, ok, reply};
use atelier_api::{Claim, GenerateRequest, Interface};
use atelier_http_core::body::Body;
use atelier_http_core::job_fields::JobFields;
use atelier_http_core::request_bodies;
use atelier_prompt::options::{self, Choice, SAMPLERS, SCHEDULERS};
use atelier_proto::client::v1 as wire;
use atelier_state::{CancelCause, features};
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use responses::cluster::{Cluster, Queue, Takes};
use responses::jobs::{AcceptedJob, Job};
use responses::options::JobParameters;
use responses::schema_of;

type Answer = Result<Response, Problem>;

request_bodies! {
    /// A null field is treated as omitted
    JobRequest(strict: true) {
        ..common: JobFields,
        ..source: Given,
        count: u32 = parameter("images"),
        width: u32 = parameter("width"),
        height: u32 = parameter("height"),
        steps: u32 = parameter("steps"),
        guidance: f64 = parameter("guidance"),
        /// The ControlNet's input, like image. Optional only with a mask
        control_image: Picture,
        /// A client-chosen job id (ULID); a retry with it gets the same job
        id: String = job_id(),
        /// The tenant whose fair share the job counts against; overrides X-Tenant
        tenant: String,
        /// Time limit of one attempt. 0: the cluster's setting
        max_runtime_s: u32,
        /// A version's name, id or label. The job runs on that version, or is refused or cancelled.
        /// Or the name of an openai-images pool
        model_version: String,
        /// Gets a signed POST when the job has ended. At most 512 bytes; see the setting webhooks.allow
        webhook: String,
        /// Responds when the job has ended
        wait: bool = boolean().or(false),
    }
}

pub(super) fn job_routes() -> Vec<Route> {
    let job = schema_of::<Job>;
    let ids = array(job_id()).with("minItems", 1).with("maxItems", JOBS_MAX).required();
    let routes = vec![
        post("/api/v1/jobs", submit)
            .named("submitJob", "Submits a job, which survives a disconnect even with wait")
            .submits_job()
            .body(JobRequest::schema)
            .returns(job),
        get("/api/v1/jobs/{id}", one).named("getJob", "Reads a job").allows_stale().returns(job),
        post("/api/v1/jobs/{id}/cancel", cancel).named("cancelJob", "Cancels a job").returns(job),
        delete("/api/v1/jobs/{id}", cancel)
            .named("cancelJobWithDelete", "Cancels a job")
            .returns(job),
        post("/api/v1/jobs/{id}/keep", keep)
            .named("keepJob", "Keeps a job, so that its results do not expire")
            .returns(job),
        delete("/api/v1/jobs/{id}/keep", keep)
            .named("stopKeepingJob", "Stops keeping a job that is not in object storage yet")
            .returns(job),
        post("/api/v1/jobs/{id}/retry", retry)
            .named("retryJob", "Submits a failed job again")
            .returns(schema_of::<AcceptedJob>),
        sse::described(get("/api/v1/jobs/{id}/events", events))
            .named("watchJob", "Streams a job's events; resumes from Last-Event-ID"),
        sse::described(get("/api/v1/events", all_events))
            .named("watchJobs", "Streams the events of several jobs")
            .query("jobs", ids.about("Comma-separated or repeated")),
        get("/api/v1/capabilities", capabilities)
            .named("getCapabilities", "What a job may request, and the defaults")
            .returns(schema_of::<Takes>),
    ];
    lists::routes()
        .into_iter()
        .chain(routes)
        .chain(images::routes())
        .chain(imports::routes())
        .chain(webhooks::routes())
        .chain(workflows::routes())
        .collect()
}

pub(super) fn cluster_routes() -> Vec<Route> {
    vec![
        get("/api/v1/cluster", cluster)
            .named("getCluster", "The members and this node's Raft status")
            .query("events", boolean().about("Includes the cluster's last events"))
            .returns(schema_of::<Cluster>),
        get("/api/v1/queue", queue)
            .named("getQueue", "Queue statistics by priority and tenant")
            .allows_stale()
            .returns(schema_of::<Queue>),
    ]
}

pub(super) fn job_id() -> Schema {
    let ulid = string().with("pattern", "^[0-7][0-9A-HJKMNP-TV-Za-hjkmnp-tv-z]{25}$");
    ulid.with("not", serde_json::json!({ "const": "0".repeat(26) })).about("A job's id")
}

async fn submit(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut call, mut fields, body) = HttpRequest::fields_with_pictures(&http, request).await?;
    let mut sent = JobRequest::read(&mut fields);
    let (given, control_image) = (std::mem::take(&mut sent.source), sent.control_image.take());
    let waits = sent.wait.unwrap_or(false);
    // The prompt of a pool's job is not interpreted, so this node must know the pool by now.
    let model = sent.model_version.as_deref().unwrap_or_default();
    http.gateway.models.find_pool(&call.context(), model).await;
    let mut order = generate_request(&http, sent, &mut fields);
    // A proxy gives each of a client's retries a new request id, which would conflict with the job's id.
    let key = if order.job.job_id.is_empty() { call.key(&body) } else { call.idempotency_key() };
    order.job.idempotency_key = http.stored_key(&call, &order.job.tenant, key?);
    fields.end()?;
    drop(body);
    if control_image.is_some() || given.image.is_some() {
        http.gateway.admission.check_key_limits(&call.context(), &order).await?;
    }
    http.attach_control_image(&call, control_image, &mut order.image).await?;
    order.image.source = http.source_of(&mut call, "image", given, &order.image).await?;
    let key = order.job.idempotency_key.clone();
    let mut claim = http.gateway.jobs.claim(key, call.key_origin(), waits);
    let accepted =
        http.gateway.submissions.submit_claimed(&call.context(), order, &mut claim).await?;
    respond_to_submission(&http, &call, &accepted, waits, claim).await
}

/// Returns an accepted job at once, or when it has succeeded if the client `waits`.
async fn respond_to_submission(
    http: &HttpState,
    call: &HttpRequest,
    accepted: &wire::SubmitReply,
    waits: bool,
    claim: Claim,
) -> Answer {
    http.gateway.jobs.asked_alone(accepted);
    let id = accepted.job_id.clone();
    let (status, told) = if waits {
        // Whoever submits a job by its own name asked for the job, and waiting is a convenience.
        let ended = http.end_of(call, accepted, http.gateway.jobs.waiter(&id, false)).await?;
        // A failure is an answer too.
        claim.answered();
        (StatusCode::OK, succeeded(http, ended)?)
    } else {
        http.gateway.replica.catch_up(atelier_state::LogIndex(accepted.log_index)).await;
        let job = http.gateway.jobs.read_job_locally(&call.context(), &id).await;
        claim.answered();
        // The job is accepted, whether or not this peer knows it by now.
        let unseen = || wire::Job {
            job_id: id.clone(),
            phase: wire::Phase::Queued.into(),
            log_index: accepted.log_index,
            ..wire::Job::default()
        };
        match job {
            Err(status) if status.code() == tonic::Code::NotFound => return Err(status.into()),
            job => (StatusCode::ACCEPTED, job.unwrap_or_else(|_| unseen())),
        }
    };
    let mut response = reply(status, &Job::with_events_url(&told, &http.links(&call.identity)));
    tell_job(http, &told, response.headers_mut());
    let headers = response.headers_mut();
    let location = HeaderValue::try_from(format!("/api/v1/jobs/{id}")).ok();
    headers.extend(location.map(|location| (header::LOCATION, location)));
    tell_replayed(accepted, headers);
    Ok(response)
}

fn generate_request(http: &HttpState, sent: JobRequest, fields: &mut Fields) -> GenerateRequest {
    let mut request = sent.common.into_request(Interface::Native);
    let GenerateRequest { image, job, .. } = &mut request;
    image.images = sent.count.unwrap_or(1);
    if image.images == 0 {
        let message = "count 0: expected at least 1; leave it out for one image".to_owned();
        fields.fault("count", message, "value_error");
    }
    (image.width, image.height) = (sent.width.unwrap_or(0), sent.height.unwrap_or(0));
    image.steps = sent.steps.unwrap_or(0);
    job.job_id = sent.id.unwrap_or_default();
    job.tenant = sent.tenant.unwrap_or_default();
    job.webhook = sent.webhook.unwrap_or_default();
    job.max_runtime_s = sent.max_runtime_s.unwrap_or(0);
    job.model_version = http.gateway.models.version_named(&sent.model_version.unwrap_or_default());
    request.guidance = sent.guidance.map(|scale| scale as f32);
    http.interpret_with_prompt(fields, &mut request);
    request
}

async fn one(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    call: HttpRequest,
    query: Query,
) -> Answer {
    let found = http.gateway.jobs.read_job(&call.read_context(&query), &job_id).await?;
    let mut response = ok(&Job::with_events_url(&found, &http.links(&call.identity)));
    tell_job(&http, &found, response.headers_mut());
    Ok(response)
}

async fn cancel(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    call: HttpRequest,
) -> Answer {
    let cancelled =
        http.gateway.jobs.cancel(&call.context(), &job_id, CancelCause::Requested).await?;
    Ok(ok(&Job::with_events_url(&cancelled, &http.links(&call.identity))))
}

async fn keep(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    method: Method,
    call: HttpRequest,
) -> Answer {
    let request = wire::KeepJobRequest { job_id, undo: method == Method::DELETE };
    let kept = http.gateway.archive.set_keep(&call.context(), &request).await?;
    Ok(ok(&Job::with_events_url(&kept, &http.links(&call.identity))))
}

async fn retry(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    call: HttpRequest,
) -> Answer {
    let accepted = http.gateway.submissions.retry(&call.context(), &job_id).await?;
    let body = AcceptedJob::new(&accepted.job_id, accepted.log_index);
    let mut response = reply(StatusCode::ACCEPTED, &body);
    headers::put(response.headers_mut(), "x-job-id", &accepted.job_id);
    let location = HeaderValue::try_from(format!("/api/v1/jobs/{}", accepted.job_id)).ok();
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    Ok(response)
}

async fn events(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    call: HttpRequest,
    query: Query,
) -> Answer {
    sse::events(&http, call, &[job_id], query.says("previews")).await
}

/// One stream for a page: browsers open six connections to a host.
async fn all_events(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let jobs = query.all("jobs").flat_map(|ids| ids.split(',')).filter(|id| !id.is_empty());
    let jobs: Vec<String> = jobs.map(str::to_owned).collect();
    if !(1..=JOBS_MAX).contains(&jobs.len()) {
        let got = jobs.len();
        let message =
            format!("jobs: expected 1 to {JOBS_MAX} ids, got {got}; GET /api/v1/events?jobs=ID,ID");
        let fault = Fault { field: "jobs".to_owned(), message, kind: "value_error" };
        return Err(Problem::invalid(vec![fault]));
    }
    sse::events(&http, call, &jobs, query.says("previews")).await
}

async fn cluster(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let mut status = http.gateway.members.read_status(&call.context()).await?;
    if query.says("events") {
        http.gateway.members.add_events(&mut status);
    }
    let takes = takes(&http, &call, status.features).await;
    Ok(ok(&Cluster::new(&status, &http.gateway.models.active_model(), takes)))
}

async fn capabilities(State(http): State<HttpState>, call: HttpRequest) -> Answer {
    Ok(ok(&takes(&http, &call, http.gateway.models.read_features().await).await))
}

async fn takes(http: &HttpState, call: &HttpRequest, feature_level: u32) -> Takes {
    let mut model = http.gateway.adapters.drawer().await;
    model.loras.retain(|name| http.gateway.adapters.shows_lora(&call.identity, name));
    // The defaults are 0 until a node has loaded a model.
    let known = |default: u32| (default > 0).then_some(default);
    let has_options = feature_level >= features::JOB_OPTIONS;
    let names = |choices: &[Choice]| {
        let usable = if has_options { choices } else { &choices[..1] };
        usable.iter().map(|choice| choice.name.to_owned()).collect()
    };
    let controlnets = http.gateway.adapters.controlnets().controlnets;
    let digests =
        controlnets.iter().filter_map(|it| Some((it.name.clone(), it.file.clone()?.digest)));
    let (retention_age, retention_jobs) = http.gateway.jobs.retention();
    Takes {
        paused: http.gateway.jobs.is_paused(),
        retention_age_s: retention_age.as_secs(),
        retention_jobs,
        model: Some(http.gateway.models.active_model()).filter(|label| !label.is_empty()),
        version_names: http.gateway.models.version_names(),
        controlnet_digests: digests.collect(),
        samplers: names(&SAMPLERS),
        schedulers: names(&SCHEDULERS),
        controlnets: controlnets.into_iter().map(|it| it.name).collect(),
        upscale: has_options,
        noise: http.gateway.models.default_noise().to_owned(),
        image: feature_level >= features::INPUT_IMAGES,
        keep: http.gateway.archive.can_keep(),
        stars: http.gateway.archive.uses_stars(),
        guidance: model.guided,
        width: known(model.width),
        height: known(model.height),
        steps: known(model.steps),
        loras: model.loras,
        parameters: JobParameters::new(options::basic(), feature_level),
        options: JobParameters::new(options::named(), feature_level),
    }
}

async fn queue(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let context = call.read_context(&query);
    Ok(ok(&Queue::new(&http.gateway.jobs.read_queue(&context).await?)))
}

fn invalid(field: &str, reason: &str) -> Problem {
    let message = format!("{field}: {reason}");
    Problem::invalid(vec![Fault { field: field.to_owned(), message, kind: "value_error" }])
}
