//! `/api/v1/keys` and `/api/v1/auth/whoami`: API keys, and the caller's identity.
//!
//! Anonymous access is changed only over gRPC.

use super::admin::{Author, act};
use super::error::Problem;
use super::query::Query;
use super::request::HttpRequest;
use super::{HttpState, ok, reply};
use crate::native::responses::admin::{Caller, Key, Keys, NewKey};
use crate::native::responses::schema_of;
use crate::routes::{Route, delete, get, post};
use crate::schema::{Schema, choice, string};
use atelier_api::WORKER_ROLE;
use atelier_api::messages::Messages;
use atelier_http_core::body::Body;
use atelier_http_core::node_origins::{NODES_HEADER, is_proxied};
use atelier_http_core::request_bodies;
use atelier_proto::client::v1 as wire;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use tonic::{Code, Status};

type Answer = Result<Response, Problem>;

request_bodies! {
    // A misspelled expiry must not create a key that never expires.
    KeyRequest(strict: true) {
        ..author: Author,
        name: String = key_name().required(),
        role: String = role().required(),
        /// By default the key's name for the role generate, otherwise none
        tenant: String,
        /// By default, or if 0, the key never expires
        expires_in_s: u64,
        /// For the role worker: the only pool that it may serve
        pool: String,
    }
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/api/v1/auth/whoami", who_am_i)
            .named("getCaller", "The caller's key and role")
            .returns(schema_of::<Caller>),
        get("/api/v1/keys", list)
            .named("listKeys", "Lists API keys by name")
            .allows_stale()
            .returns(schema_of::<Keys>),
        post("/api/v1/keys", create)
            .named("createKey", "Creates a key and returns it once")
            .body(KeyRequest::schema)
            .returns(schema_of::<NewKey>),
        delete("/api/v1/keys/{name}", revoke)
            .named("revokeKey", "Revokes a key")
            .returns(schema_of::<Key>),
    ]
}

pub(super) fn key_name() -> Schema {
    string().with("pattern", "^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$")
}

pub(super) fn role() -> Schema {
    choice(&["generate", "view", "operate", "admin", WORKER_ROLE]).named("Role")
}

async fn who_am_i(State(http): State<HttpState>, call: HttpRequest) -> Response {
    let caller = http.gateway.access.read_identity(&call.context());
    let mut response = uncached(ok(&Caller::new(&caller)));
    if call.identity.role().is_some() && !is_proxied(&call.headers) {
        crate::headers::put(response.headers_mut(), NODES_HEADER, http.nodes.header());
    }
    response
}

async fn list(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let listed = http.gateway.access.read_keys(&call.read_context(&query)).await?;
    Ok(ok(&Keys::new(&listed.keys, &listed.anonymous)))
}

async fn create(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context) = act(&http, request).await?;
    let sent = KeyRequest::read(&mut fields);
    let wire::Author { who, why, .. } = sent.author.into();
    let request = wire::CreateKeyRequest {
        name: sent.name.unwrap_or_default(),
        role: sent.role.unwrap_or_default(),
        tenant: sent.tenant.unwrap_or_default(),
        expires_in_s: sent.expires_in_s.unwrap_or_default(),
        pool: sent.pool.unwrap_or_default(),
        fingerprint: String::new(),
        who,
        why,
    };
    fields.end()?;
    let created = if request.role == WORKER_ROLE {
        let created = http.gateway.access.generate_worker_token(&context, request).await;
        created.map(|(key, token)| NewKey::new(&key, token.key(), Some(token.encode())))
    } else {
        let created = http.gateway.access.generate_key(&context, request).await;
        created.map(|(key, secret)| NewKey::new(&key, secret, None))
    };
    Ok(uncached(reply(StatusCode::CREATED, &created.map_err(as_conflict)?)))
}

async fn revoke(
    State(http): State<HttpState>,
    Path(name): Path<String>,
    call: HttpRequest,
) -> Answer {
    let request = wire::RevokeKeyRequest { name, ..Default::default() };
    Ok(ok(&Key::new(&http.gateway.access.remove_key(&call.context(), request).await?)))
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
