//! The admin routes of `/api/v1`: settings, their history, members, the audit log and diagnostics.
//!
//! Each act is one that `atelier` does by gRPC too, and stands in the trail. Its body has to be sent as JSON, which a
//! page of another site cannot do without asking first, and it is told no; one that passes for ours is found by its name.

use super::error::Problem;
use super::fields::Fields;
use super::query::Query;
use super::request::HttpRequest;
use super::{HttpState, ok};
use crate::messages;
use crate::native::responses::admin::{AuditLog, Config, ConfigHistory, Findings};
use crate::native::responses::cluster::{Leader, Member, Queue};
use crate::native::responses::schema_of;
use crate::routes::{Route, get, patch, post};
use crate::schema::{Schema, any, any_of, array, map, range, string};
use atelier_api::RequestContext;
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use atelier_proto::client::v1 as wire;
use atelier_state::settings::list_field;
use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, header};
use axum::response::Response;
use serde_json::Value;

type Answer = Result<Response, Problem>;

const PAUSED: &str = "queue.paused";
/// Records of the trail that are told where no limit is asked for.
const TRAIL_DEFAULT: u32 = 100;

request_bodies! {
    pub(super) Author(strict: false) {
        /// The author, for the audit log; by default the client's address
        who: String,
        /// For the audit log
        reason: String,
        /// An alias of reason
        why: String,
    }

    ConfigRequest(strict: false) {
        ..author: Author,
        /// Keys and their new values. A list takes an array, or items separated by commas
        set: Value = map(any_of(setting_value(), any_of(array(string()), string()))).required(),
        /// The change is rejected if the settings have another version
        expect_version: u64,
    }

    TransferLeaderRequest(strict: false) {
        ..author: Author,
        /// A voter; by default the most up-to-date one
        to: u64,
    }
}

impl From<Author> for wire::Author {
    fn from(Author { who, reason, why }: Author) -> wire::Author {
        let (who, why) = (who.unwrap_or_default(), reason.or(why).unwrap_or_default());
        wire::Author { who, why, at_ms: 0 }
    }
}

pub(super) fn routes() -> Vec<Route> {
    let limit = range(0, u32::MAX).or(TRAIL_DEFAULT).about("Number of records; 0 returns all");
    vec![
        get("/api/v1/config", config)
            .named("getConfig", "The settings of the cluster")
            .allows_stale()
            .returns(schema_of::<Config>),
        patch("/api/v1/config", set_config)
            .named("changeConfig", "Changes settings, with optional compare-and-set")
            .body(ConfigRequest::schema)
            .returns(schema_of::<Config>),
        get("/api/v1/config/history", history)
            .named("getConfigHistory", "The history of the settings")
            .allows_stale()
            .returns(schema_of::<ConfigHistory>),
        get("/api/v1/trail", trail)
            .named("getAuditLog", "The audit log, newest first")
            .query("limit", limit)
            .allows_stale()
            .returns(schema_of::<AuditLog>),
        get("/api/v1/findings", findings)
            .named("getFindings", "Diagnostics of the cluster and every node, with remedies")
            .returns(schema_of::<Findings>),
        post("/api/v1/queue/pause", pause)
            .named("pauseQueue", "Pauses the queue")
            .body(Author::schema)
            .returns(schema_of::<Queue>),
        post("/api/v1/queue/resume", unpause)
            .named("resumeQueue", "Resumes the queue")
            .body(Author::schema)
            .returns(schema_of::<Queue>),
        post("/api/v1/members/{node}/drain", drain)
            .named("drainMember", "Drains a member: it gets no new jobs")
            .body(Author::schema)
            .returns(schema_of::<Member>),
        post("/api/v1/members/{node}/resume", resume)
            .named("resumeMember", "Resumes a drained member")
            .body(Author::schema)
            .returns(schema_of::<Member>),
        post("/api/v1/cluster/transfer-leader", transfer_leader)
            .named("transferLeader", "Transfers leadership to a voter")
            .body(TransferLeaderRequest::schema)
            .returns(schema_of::<Leader>),
    ]
}

pub(super) fn setting_value() -> Schema {
    let types = any().with("type", vec!["integer", "boolean", "null"]);
    types.with("minimum", 0).about("null: the default").named("SettingValue")
}

/// Reads the body of an admin action, and its context.
pub(super) async fn act(
    http: &HttpState,
    request: Request,
) -> Result<(Fields, RequestContext), Problem> {
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    if !kind.is_some_and(|kind| kind.starts_with("application/json")) {
        let text = messages::json_required(kind.unwrap_or("none"));
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return Err(Problem::new(status, "unsupported_media_type", text));
    }
    let (call, fields, _) = HttpRequest::fields(http, request).await?;
    let mut context = call.context();
    // An explicitly empty author is recorded as empty, not as the address.
    context.principal.address.take_if(|_| fields.value("who").is_some_and(|who| who == ""));
    Ok((fields, context))
}

async fn config(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let context = call.read_context(&query);
    Ok(ok(&Config::new(&http.gateway.settings.read_settings(&context).await?)))
}

async fn set_config(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context) = act(&http, request).await?;
    let sent = ConfigRequest::read(&mut fields);
    let (changes, lists) = changes(sent.set, &mut fields);
    fields.end()?;
    let (expected_version, author) = (sent.expect_version, Some(sent.author.into()));
    let request = wire::SetSettingsRequest { expected_version, changes, author, lists };
    Ok(ok(&Config::new(&http.gateway.settings.change_settings(&context, request).await?)))
}

/// What `set` asks to change: a number, a flag or a list for each key, and null for its default.
fn changes(
    set: Option<Value>,
    fields: &mut Fields,
) -> (Vec<wire::SettingChange>, Vec<wire::ListSetting>) {
    use wire::setting_value::Value::{Flag, Number};
    let Some(Value::Object(asked)) = set else {
        let message =
            "set: expected an object of keys and values, such as {\"queue.jobs_max\": 5000}"
                .to_owned();
        fields.fault("set", message, "missing");
        return Default::default();
    };
    let (mut changes, mut lists) = (Vec::new(), Vec::new());
    for (key, value) in asked {
        if list_field(&key).is_some() {
            match items_of(&key, value) {
                Some(items) => lists.push(wire::ListSetting { key, items, ..Default::default() }),
                None => {
                    let expected = "an array of strings, names separated by commas, or null";
                    let text = format!("set: {key}: expected {expected}");
                    fields.fault(&format!("set.{key}"), text, "value_error");
                }
            }
            continue;
        }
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
    (changes, lists)
}

fn items_of(key: &str, value: Value) -> Option<Vec<String>> {
    match value {
        Value::Null => Some(Vec::new()),
        // A company's name may have a comma.
        Value::String(text) if key == "labels.producer" && !text.is_empty() => Some(vec![text]),
        Value::String(text) => {
            let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
            Some(items.map(str::to_owned).collect())
        }
        other => serde_json::from_value(other).ok(),
    }
}

async fn history(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let context = call.read_context(&query);
    let history = http.gateway.settings.read_settings_history(&context).await?.into_inner();
    Ok(ok(&ConfigHistory::new(&history.versions)))
}

async fn trail(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let limit = query.number("limit").unwrap_or(TRAIL_DEFAULT);
    let trail =
        http.gateway.settings.read_audit_log(&call.read_context(&query), limit).await?.into_inner();
    Ok(ok(&AuditLog::new(&trail.records)))
}

/// What every member finds about itself, as far as they answer.
async fn findings(State(http): State<HttpState>, call: HttpRequest) -> Answer {
    let examined = http.gateway.diagnostics.diagnose_all(&call.context()).await;
    Ok(ok(&Findings::new(&examined[0], &examined)))
}

async fn pause(State(http): State<HttpState>, request: Request) -> Answer {
    set_paused(&http, request, true).await
}

async fn unpause(State(http): State<HttpState>, request: Request) -> Answer {
    set_paused(&http, request, false).await
}

async fn set_paused(http: &HttpState, request: Request, paused: bool) -> Answer {
    let (mut fields, context) = act(http, request).await?;
    let author = Some(Author::read(&mut fields).into());
    fields.end()?;
    let value = wire::SettingValue { value: Some(wire::setting_value::Value::Flag(paused)) };
    let changes = vec![wire::SettingChange { key: PAUSED.to_owned(), value: Some(value) }];
    let request = wire::SetSettingsRequest { changes, author, ..Default::default() };
    http.gateway.settings.change_settings(&context, request).await?;
    Ok(ok(&Queue::new(&http.gateway.jobs.read_queue(&context).await?)))
}

async fn drain(State(http): State<HttpState>, node: Path<String>, request: Request) -> Answer {
    set_draining(&http, &node, request, true).await
}

async fn resume(State(http): State<HttpState>, node: Path<String>, request: Request) -> Answer {
    set_draining(&http, &node, request, false).await
}

async fn set_draining(http: &HttpState, node: &str, request: Request, draining: bool) -> Answer {
    let (mut fields, context) = act(http, request).await?;
    let author = Some(Author::read(&mut fields).into());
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
    let member = http.gateway.members.change_member(&context, request).await?;
    Ok(ok(&Member::new(&member)))
}

async fn transfer_leader(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context) = act(&http, request).await?;
    let sent = TransferLeaderRequest::read(&mut fields);
    let (node, author) = (sent.to.unwrap_or(0), Some(sent.author.into()));
    fields.end()?;
    let moved = http.gateway.members.transfer_leadership(&context, node, author).await?;
    Ok(ok(&Leader::new(moved.leader)))
}
