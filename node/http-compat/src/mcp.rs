//! `POST /mcp`: the Model Context Protocol over Streamable HTTP, without sessions.
//!
//! It serves the revision without a handshake and those with one, and keeps nothing between two
//! requests. The official crate is not used: it is larger than all HTTP crates together, and its
//! server has its own tasks and timers, which the simulation cannot control.
//!
//! Source: MCP 2026-07-28, "Streamable HTTP", "Versioning and Compatibility" and "Progress".

mod call;
mod envelope;
mod tools;

use self::call::{Call, Update};
use self::envelope::{Envelope, INVALID_PARAMS, METHOD_NOT_FOUND, VERSIONS};
use crate::error::{Problem, schema_at};
use crate::request::{BODY_BYTES_MAX, HttpRequest};
use crate::routes::{EVENT_STREAM, JSON, Route, post};
use crate::schema::{Schema, any, any_of, choice, events, map, record};
use crate::{HttpState, ok, sse};
use atelier_api::limits::fair_semaphore::{CALLER, caller};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use serde_json::{Value, json};

/// How long a client may cache the list of tools, which changes only with a release.
const CACHE_MS: u64 = 3_600_000;

pub(super) fn routes() -> Vec<Route> {
    let message = || map(any()).about("A JSON-RPC message");
    let progress = || events("With a progressToken: notifications/progress, then the response");
    let error: fn() -> Schema = || {
        let json_rpc = record([("jsonrpc", choice(&["2.0"])), ("error", map(any()))]);
        any_of(schema_at("/mcp"), json_rpc.with("additionalProperties", true))
    };
    vec![
        post("/mcp", serve)
            .named("mcp", "The Model Context Protocol, with tools that generate images")
            .for_tenant()
            .body(message)
            .returns(message)
            .returns_as(EVENT_STREAM, progress)
            .response("default", "An error", Some((JSON, error))),
    ]
}

async fn serve(State(http): State<HttpState>, request: Request) -> Result<Response, Problem> {
    let (request, body) = HttpRequest::read(&http, request, BODY_BYTES_MAX).await?;
    let envelope = match Envelope::read(&request, &body) {
        Ok(Some(envelope)) => envelope,
        Ok(None) => return Ok(StatusCode::ACCEPTED.into_response()),
        Err(refusal) => return Ok(*refusal),
    };

    let capabilities = json!({ "tools": {} });
    let mut result = match envelope.method.as_str() {
        "tools/call" => return call_tool(&http, request, envelope, &body).await,
        "tools/list" => json!({ "tools": tools::definitions() }),
        "server/discover" => json!({ "supportedVersions": VERSIONS, "capabilities": capabilities }),
        "ping" if !envelope.is_modern => return Ok(ok(&envelope.result(json!({})))),
        "initialize" if !envelope.is_modern => {
            return Ok(ok(&envelope.result(json!({
                "protocolVersion": envelope.handshake_version(),
                "capabilities": capabilities,
                "serverInfo": envelope::server_info(),
            }))));
        }
        _ => return Ok(envelope.error(METHOD_NOT_FOUND, "this server has only tools")),
    };
    if envelope.is_modern {
        (result["ttlMs"], result["cacheScope"]) = (CACHE_MS.into(), "public".into());
    }
    Ok(ok(&envelope.result(result)))
}

async fn call_tool(
    http: &HttpState,
    request: HttpRequest,
    envelope: Envelope,
    body: &[u8],
) -> Result<Response, Problem> {
    let Some((tool, fields)) = tools::find(&envelope.params) else {
        let text = "expected the name generate_image or get_image, and an object as arguments";
        return Ok(envelope.error(INVALID_PARAMS, text));
    };
    let open = request.open.clone();
    let started = async {
        // Only in the modern revision does a disconnect mean that the client cancels.
        let order = tool.read(http, &request, fields, body).await?;
        Call::start(http.clone(), request, order, envelope.is_modern).await
    };
    let mut call = match started.await {
        Ok(call) => call,
        Err(problem) => return failed(&envelope, problem, None),
    };

    let Some(token) = envelope.progress_token().cloned() else {
        // Nothing is sent before the result, so a proxy can resend the request if this node dies.
        loop {
            match call.next().await {
                Ok(Update::Progress(_)) => {}
                Ok(Update::Result(result)) => return Ok(ok(&envelope.result(result))),
                Err(problem) => return failed(&envelope, problem, Some(call.job_id())),
            }
        }
    };

    call.note_streamed();
    let caller = caller();
    let next = move |state: Option<(Call, Envelope, Value)>| {
        CALLER.scope(caller.clone(), async move {
            let (mut call, envelope, token) = state?;
            let result = match call.next().await {
                Ok(Update::Progress(mut params)) => {
                    call.note_streamed();
                    params["progressToken"] = token.clone();
                    let method = "notifications/progress";
                    let message = json!({ "jsonrpc": "2.0", "method": method, "params": params });
                    return Some((sse::event("message", &message), Some((call, envelope, token))));
                }
                Ok(Update::Result(result)) => result,
                Err(problem) if problem.code == "unavailable" => {
                    call::tool_error("The job continues. Call get_image.", Some(call.job_id()))
                }
                Err(problem) => call::tool_error(&problem.message, Some(call.job_id())),
            };
            Some((sse::event("message", &envelope.result(result)), None))
        })
    };
    Ok(sse::answer(stream::unfold(Some((call, envelope, token)), next), open))
}

/// Reports a failure to the agent, unless a proxy may find a node that can serve the request.
fn failed(envelope: &Envelope, problem: Problem, job: Option<&str>) -> Result<Response, Problem> {
    match (problem.code, job) {
        ("unavailable", None) => Err(problem),
        ("unavailable", Some(job)) => Err(problem.about(job, 0)),
        _ => Ok(ok(&envelope.result(call::tool_error(&problem.message, job)))),
    }
}
