//! The admin routes of `/api/v1`: settings, their history, members, the audit log and diagnostics.
//!
//! Each act is one that `atelier` does by gRPC too, and stands in the trail. Its body has to be sent as JSON, which a
//! page of another site cannot do without asking first, and it is told no; one that passes for ours is found by its name.

use super::error::{Fault, Problem};
use super::fields::Fields;
use super::query::Query;
use super::request::HttpRequest;
use super::{HttpState, csrf, ok};
use crate::messages;
use crate::native::responses::admin::{Config, ConfigHistory, Findings, Trail};
use crate::native::responses::cluster::{Leader, Member, Queue};
use atelier_api::RequestContext;
use atelier_proto::client::v1 as wire;
use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::Response;
use axum::routing::{get, post};
use serde_json::Value;

type Answer = Result<Response, Problem>;

const PAUSED: &str = "queue.paused";
/// Records of the trail that are told where no limit is asked for.
const TRAIL_DEFAULT: u32 = 100;

pub(super) fn router() -> Router<HttpState> {
    Router::new()
        .route("/api/v1/config", get(config).patch(set_config))
        .route("/api/v1/config/history", get(history))
        .route("/api/v1/trail", get(trail))
        .route("/api/v1/findings", get(findings))
        .route("/api/v1/queue/pause", post(pause))
        .route("/api/v1/queue/resume", post(unpause))
        .route("/api/v1/members/{node}/drain", post(drain))
        .route("/api/v1/members/{node}/resume", post(resume))
        .route("/api/v1/cluster/transfer-leader", post(transfer_leader))
}

/// Reads the body of an admin action, its context, and the author that it names.
pub(super) async fn act(
    http: &HttpState,
    request: Request,
) -> Result<(Fields, RequestContext, Option<wire::Author>), Problem> {
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    if !kind.is_some_and(|kind| kind.starts_with("application/json")) {
        let text = messages::json_required(kind.unwrap_or("none"));
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return Err(Problem::new(status, "unsupported_media_type", text));
    }
    csrf::check_name(http, request.headers())?;
    let (call, mut fields, _) = HttpRequest::fields(http, request).await?;
    let (mut context, who) = (call.context(), fields.text("who"));
    // An explicitly empty author is recorded as empty, not as the address.
    context.principal.address.take_if(|_| who.as_deref() == Some(""));
    let why = fields.text("reason").or(fields.text("why")).unwrap_or_default();
    Ok((fields, context, Some(wire::Author { who: who.unwrap_or_default(), why, at_ms: 0 })))
}

async fn config(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let context = call.read_context(&Query::of(&uri)?);
    Ok(ok(&Config::new(&http.gateway.read_settings(&context).await?)))
}

async fn set_config(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context, author) = act(&http, request).await?;
    let changes = changes(&mut fields);
    let expected_version = fields.number("expect_version");
    fields.end()?;
    let request = wire::SetSettingsRequest { expected_version, changes, author };
    Ok(ok(&Config::new(&http.gateway.change_settings(&context, request).await?)))
}

/// What `set` asks to change: a number or a flag for each key, and null for its default.
fn changes(fields: &mut Fields) -> Vec<wire::SettingChange> {
    use wire::setting_value::Value::{Flag, Number};
    let Some(Value::Object(asked)) = fields.value("set").cloned() else {
        let message =
            "set: expected an object of keys and values, such as {\"queue.jobs_max\": 5000}"
                .to_owned();
        fields.fault("set", message, "missing");
        return Vec::new();
    };
    let mut changes = Vec::new();
    for (key, value) in asked {
        let value = match value {
            Value::Null => None,
            Value::Bool(flag) => Some(Flag(flag)),
            Value::Number(ref number) if number.is_u64() => number.as_u64().map(Number),
            other => {
                let expected =
                    "expected a non-negative integer, true, false, or null for the default";
                let (field, text) =
                    (format!("set.{key}"), format!("set: {key}: {expected}, got {other}"));
                fields.fault(&field, text, "value_error");
                continue;
            }
        };
        let value = value.map(|value| wire::SettingValue { value: Some(value) });
        changes.push(wire::SettingChange { key, value });
    }
    changes
}

async fn history(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let context = call.read_context(&Query::of(&uri)?);
    let history = http.gateway.read_settings_history(&context).await?.into_inner();
    Ok(ok(&ConfigHistory::new(&history.versions)))
}

async fn trail(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let query = Query::of(&uri)?;
    let limit = match query.get("limit").map(str::parse) {
        None => TRAIL_DEFAULT,
        Some(Ok(limit)) => limit,
        Some(Err(_)) => {
            let message = "limit: expected a number; 0 returns all records".to_owned();
            let fault = Fault { field: "limit".to_owned(), message, kind: "value_error" };
            return Err(Problem::invalid(vec![fault]));
        }
    };
    let trail = http.gateway.read_audit_log(&call.read_context(&query), limit).await?.into_inner();
    Ok(ok(&Trail::new(&trail.records)))
}

/// What every member finds about itself, as far as they answer.
async fn findings(State(http): State<HttpState>, call: HttpRequest) -> Answer {
    let examined = http.gateway.diagnose_all(&call.context()).await;
    Ok(ok(&Findings::new(&examined[0], &examined)))
}

async fn pause(State(http): State<HttpState>, request: Request) -> Answer {
    set_paused(&http, request, true).await
}

async fn unpause(State(http): State<HttpState>, request: Request) -> Answer {
    set_paused(&http, request, false).await
}

async fn set_paused(http: &HttpState, request: Request, paused: bool) -> Answer {
    let (fields, context, author) = act(http, request).await?;
    fields.end()?;
    let value = wire::SettingValue { value: Some(wire::setting_value::Value::Flag(paused)) };
    let changes = vec![wire::SettingChange { key: PAUSED.to_owned(), value: Some(value) }];
    let request = wire::SetSettingsRequest { expected_version: None, changes, author };
    http.gateway.change_settings(&context, request).await?;
    Ok(ok(&Queue::new(&http.gateway.read_queue(&context).await?)))
}

async fn drain(State(http): State<HttpState>, node: Path<String>, request: Request) -> Answer {
    set_draining(&http, &node, request, true).await
}

async fn resume(State(http): State<HttpState>, node: Path<String>, request: Request) -> Answer {
    set_draining(&http, &node, request, false).await
}

async fn set_draining(http: &HttpState, node: &str, request: Request, draining: bool) -> Answer {
    let (mut fields, context, author) = act(http, request).await?;
    let node = node.parse().unwrap_or_else(|_| {
        let message = format!("node: expected the id of a member in the path, got {node:?}");
        fields.fault("node", message, "int_type");
        0
    });
    fields.end()?;
    let request = wire::SetMemberRequest {
        node,
        draining: Some(draining),
        author,
        ..wire::SetMemberRequest::default()
    };
    let member = http.gateway.change_member(&context, request).await?;
    Ok(ok(&Member::new(&member)))
}

async fn transfer_leader(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context, author) = act(&http, request).await?;
    let node = fields.number("to").unwrap_or(0);
    fields.end()?;
    let moved = http.gateway.transfer_leadership(&context, node, author).await?;
    Ok(ok(&Leader::new(moved.leader)))
}
