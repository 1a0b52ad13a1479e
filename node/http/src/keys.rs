//! `/api/v1/keys` and `/api/v1/auth/whoami`: API keys, and the caller's identity.
//!
//! Anonymous access is changed only over gRPC.

use super::admin::act;
use super::error::Problem;
use super::query::Query;
use super::request::Call;
use super::{Front, csrf, ok, reply};
use atelier_api::messages::Messages;
use atelier_proto::client::v1 as wire;
use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use axum::routing::{delete, get};
use serde_json::{Value, json};
use tonic::{Code, Status};

type Answer = Result<Response, Problem>;

pub(super) fn router() -> Router<Front> {
    Router::new()
        .route("/api/v1/auth/whoami", get(who_am_i))
        .route("/api/v1/keys", get(list).post(create))
        .route("/api/v1/keys/{name}", delete(revoke))
}

async fn who_am_i(State(front): State<Front>, call: Call) -> Response {
    let caller = front.gateway.read_identity(&call.context());
    uncached(ok(&json!({
        "key": caller.key.as_ref().map(describe),
        "role": caller.role,
        "tenant": caller.tenant,
        "anonymous": caller.anonymous,
        "tls": caller.tls,
        "exposed": caller.exposed,
    })))
}

async fn list(State(front): State<Front>, call: Call, uri: Uri) -> Answer {
    let listed = front.gateway.read_keys(&call.read_context(&Query::of(&uri)?)).await?;
    let keys: Value = listed.keys.iter().map(describe).collect();
    Ok(ok(&json!({ "keys": keys, "anonymous": listed.anonymous })))
}

async fn create(State(front): State<Front>, request: Request) -> Answer {
    let (mut fields, context, author) = act(&front, request).await?;
    // A misspelled expiry must not create a key that never expires.
    fields.only(&["name", "role", "tenant", "expires_in_s", "who", "why"]);
    let wire::Author { who, why, .. } = author.unwrap_or_default();
    let request = wire::CreateKeyRequest {
        name: fields.text("name").unwrap_or_default(),
        role: fields.text("role").unwrap_or_default(),
        tenant: fields.text("tenant").unwrap_or_default(),
        expires_in_s: fields.number("expires_in_s").unwrap_or_default(),
        fingerprint: String::new(),
        who,
        why,
    };
    fields.end()?;
    let (key, secret) = front.gateway.generate_key(&context, request).await.map_err(as_conflict)?;
    let mut body = describe(&key);
    body["key"] = secret.into();
    Ok(uncached(reply(StatusCode::CREATED, &body)))
}

async fn revoke(
    State(front): State<Front>,
    Path(name): Path<String>,
    headers: HeaderMap,
    call: Call,
) -> Answer {
    csrf::check_name(&front, &headers)?;
    let request = wire::RevokeKeyRequest { name, ..Default::default() };
    Ok(ok(&describe(&front.gateway.remove_key(&call.context(), request).await?)))
}

fn describe(wire::Key { id, name, role, tenant, created_ms, expires_ms }: &wire::Key) -> Value {
    json!({
        "id": id,
        "name": name,
        "role": role,
        "tenant": tenant,
        "created_ms": created_ms,
        "expires_ms": expires_ms,
    })
}

/// Makes a taken name a 409. Elsewhere, ALREADY_EXISTS means a reused idempotency key.
fn as_conflict(status: Status) -> Status {
    if status.code() != Code::AlreadyExists {
        return status;
    }
    atelier_api::error::status(Code::FailedPrecondition, Messages::of(&status), None, None)
}

fn uncached(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
