//! Submits workflows, uploads their inputs, and serves their requests, manifests and files.

use super::images::job_with_files;
use super::responses::jobs::{Input, Job};
use super::responses::schema_of;
use super::{Answer, invalid, job_id, respond_to_submission};
use crate::artifact::{self, Entity};
use crate::error::Problem;
use crate::fields::{Fields, utf8};
use crate::query::Query;
use crate::request::{HttpRequest, PICTURE_BODY_BYTES_MAX, SMALL_BYTES};
use crate::routes::{BYTES, Route, get, post};
use crate::schema::{Schema, any, binary, boolean, string};
use crate::{HttpState, Open, reply};
use atelier_api::messages::{
    workflow_file_not_found, workflow_not_found, workflow_without_outputs,
};
use atelier_http_core::body::Body;
use atelier_http_core::job_fields::Priority;
use atelier_http_core::request_bodies;
use atelier_proto::client::v1 as wire;
use atelier_workflow::json::raw;
use atelier_workflow::{MANIFEST_BYTES_MAX, REQUEST_BYTES_MAX, media};
use axum::Extension;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use serde_json::Value;

/// Bytes of a body: the largest workflow, and the other fields.
const BODY_BYTES_MAX: usize = REQUEST_BYTES_MAX + SMALL_BYTES;

request_bodies! {
    /// A null field is treated as omitted
    WorkflowRequest(strict: true) {
        /// A graph in ComfyUI's API format, or the body of its POST /prompt; at most 8 MiB
        workflow: Value = json_object().required(),
        /// By default the setting comfy.pool, or else the only ComfyUI pool
        pool: String,
        /// A client-chosen job id (ULID); a retry with it gets the same job
        id: String = job_id(),
        /// The tenant whose fair share the job counts against; overrides X-Tenant
        tenant: String,
        priority: Priority,
        /// Seconds from acceptance after which an unfinished job fails. 0: the cluster's setting
        deadline_s: u32,
        /// Time limit of one attempt. 0: the cluster's setting
        max_runtime_s: u32,
        /// Keeps the job, so that its results do not expire; with object storage, they are copied there
        keep: bool = boolean().or(false),
        /// Gets a signed POST when the job has ended. At most 512 bytes; see the setting webhooks.allow
        webhook: String,
        /// Responds when the job has ended
        wait: bool = boolean().or(false),
    }
}

pub(super) fn routes() -> Vec<Route> {
    let stored = |route: Route| {
        let unchanged = "The client has the document that If-None-Match names";
        route.allows_stale().returns(json_object).response("304", unchanged, None)
    };
    vec![
        post("/api/v1/workflows", submit)
            .named("submitWorkflow", "Submits a ComfyUI workflow to a pool")
            .submits_job()
            .body(WorkflowRequest::schema)
            .returns(schema_of::<Job>),
        post("/api/v1/inputs", upload)
            .named("uploadInput", "Uploads a file for workflows, which is stored unchanged")
            .query("name", string().about("The file's name; only its extension is used"))
            .query("tenant", string().about("Of the jobs that will use it; overrides X-Tenant"))
            .for_tenant()
            .body_as(BYTES, binary)
            .returns(schema_of::<Input>),
        stored(get("/api/v1/jobs/{id}/workflow", stored_request))
            .named("getWorkflow", "A workflow's request, as the body of POST /prompt"),
        stored(get("/api/v1/jobs/{id}/outputs", outputs))
            .named("getOutputs", "A workflow's outputs by node, and the names of its files"),
        get("/api/v1/jobs/{id}/outputs/{index}", output_file)
            .named("getOutputFile", "Downloads a file of a workflow, packed or not; supports Range")
            .allows_stale()
            .returns_as(BYTES, binary)
            .response("304", "The client has the file that If-None-Match names", None),
    ]
}

fn json_object() -> Schema {
    any().with("type", "object")
}

async fn submit(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut call, body) = HttpRequest::read_without_images(&http, request, BODY_BYTES_MAX).await?;
    let whole = body.clone();
    let (mut fields, workflow) = http.gateway.requests.beside(move || Ok(split(&whole))).await??;
    let sent = WorkflowRequest::read(&mut fields);
    if !sent.workflow.is_some_and(|it| it.is_object()) {
        let text = "workflow: expected an object with a graph in ComfyUI's API format".to_owned();
        fields.fault("workflow", text, "missing");
    }
    // A proxy gives each retry a new request id, which would conflict with the job's id.
    let key = if sent.id.is_none() { call.key(&body) } else { call.idempotency_key() };
    let tenant = sent.tenant.unwrap_or_default();
    let key = http.stored_key(&call, &tenant, key?);
    let job = wire::SubmitRequest {
        job_id: sent.id.unwrap_or_default(),
        tenant,
        priority: sent.priority.map_or(0, |priority| priority.0 + 1),
        deadline_s: sent.deadline_s.unwrap_or(0),
        max_runtime_s: sent.max_runtime_s.unwrap_or(0),
        keep: sent.keep.unwrap_or(false),
        webhook: sent.webhook.unwrap_or_default(),
        ..wire::SubmitRequest::default()
    };
    fields.end()?;
    drop(body);
    let pool = sent.pool.unwrap_or_default();
    let (context, waits) = (call.context(), sent.wait.unwrap_or(false));
    let mut claim = http.gateway.jobs.claim(key, call.key_origin(), waits);
    claim.set_caller(&context, &job.tenant);
    let accepted = loop {
        let job = wire::SubmitRequest { idempotency_key: claim.key(), ..job.clone() };
        let outcome =
            http.gateway.pools.submit_workflow_json(&context, job, &pool, workflow.clone()).await;
        if claim.accepts(outcome.as_ref()).await {
            break outcome?;
        }
    };
    drop(workflow);
    call.taken = None;
    respond_to_submission(&http, &call, &accepted, waits, claim).await
}

/// Takes the workflow out of a body as it was written, and leaves an empty object in its place.
/// Parsing it as a value would reorder its inputs and round its numbers.
fn split(body: &[u8]) -> Result<(Fields, Bytes), Problem> {
    let mut object = atelier_api::json::object(utf8(body)).map_err(|error| {
        invalid("body", &format!("expected a JSON object with the field workflow, got {error}"))
    })?;
    let mut workflow = Bytes::new();
    if let Some(text) = object.get("workflow").filter(|it| it.get().starts_with('{')) {
        workflow = Bytes::copy_from_slice(text.get().as_bytes());
        object.insert("workflow", raw(&serde_json::Map::new()));
    }
    Ok((Fields::read(raw(&object).get().as_bytes())?, workflow))
}

async fn upload(State(http): State<HttpState>, query: Query, request: Request) -> Answer {
    let (call, body) = HttpRequest::read(&http, request, PICTURE_BODY_BYTES_MAX).await?;
    let (tenant, name) = (query.get("tenant"), query.get("name"));
    let (tenant, name) = (tenant.unwrap_or_default(), name.unwrap_or_default());
    let input = http.gateway.inputs.put_input(&call.context(), tenant, name, body).await?;
    Ok(reply(StatusCode::CREATED, &Input::new(&input)))
}

async fn stored_request(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    Path(job_id): Path<String>,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let workflow = job_with_files(&http, &call, &query, &job_id).await?.workflow;
    let workflow = workflow.ok_or_else(|| Problem::not_found(workflow_not_found(&job_id)))?;
    let length = http.gateway.results.artifact_bytes(&workflow.request).await;
    http.take_room(&open, length.min(REQUEST_BYTES_MAX as u64)).await?;
    let json = http.gateway.results.read_workflow_request(&call.context(), &workflow).await?;
    Ok(serve_json(&call, json, workflow.request))
}

async fn outputs(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    Path(job_id): Path<String>,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let workflow = job_with_files(&http, &call, &query, &job_id).await?.workflow;
    let digest = workflow.map(|it| it.manifest).filter(|digest| !digest.is_empty());
    let digest = digest.ok_or_else(|| Problem::not_found(workflow_without_outputs(&job_id)))?;
    let length = http.gateway.results.artifact_bytes(&digest).await;
    http.take_room(&open, length.min(MANIFEST_BYTES_MAX as u64)).await?;
    let json = http.picture(&call, &digest).await?;
    Ok(serve_json(&call, json, digest))
}

async fn output_file(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    Path((job_id, index)): Path<(String, String)>,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let job = job_with_files(&http, &call, &query, &job_id).await?;
    let at = index.parse().unwrap_or(usize::MAX);
    let file = http.gateway.results.result_file(&call.context(), &job, at).await?;
    let file = file.ok_or_else(|| Problem::not_found(workflow_file_not_found(&job_id, &index)))?;
    if let Some(media_type) = file.packed_type() {
        return http.serve_packed(&open, &call, &file, media_type).await;
    }

    http.take_room(&open, file.bytes).await?;
    let bytes = http.picture(&call, &file.digest).await?;
    let media_type = media::media_type(&bytes).to_owned();
    Ok(artifact::serve(Entity { bytes, media_type, tag: file.digest }, &call.headers))
}

fn serve_json(call: &HttpRequest, bytes: Bytes, digest: String) -> Response {
    let entity = Entity { bytes, media_type: media::JSON.to_owned(), tag: digest };
    artifact::serve(entity, &call.headers)
}
