//! `/api/v1/keys` and `/api/v1/auth/whoami`: API keys, and the caller's identity.
//!
//! Anonymous access is changed only over gRPC.

use super::admin::act;
use super::error::Problem;
use super::query::Query;
use super::request::HttpRequest;
use super::{HttpState, csrf, ok, reply};
use crate::native::responses::admin::{Caller, Key, Keys, NewKey};
use atelier_api::messages::Messages;
use atelier_proto::client::v1 as wire;
use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use axum::routing::{delete, get};
use tonic::{Code, Status};

type Answer = Result<Response, Problem>;

pub(super) fn router() -> Router<HttpState> {
    Router::new()
        .route("/api/v1/auth/whoami", get(who_am_i))
        .route("/api/v1/keys", get(list).post(create))
        .route("/api/v1/keys/{name}", delete(revoke))
}

async fn who_am_i(State(http): State<HttpState>, call: HttpRequest) -> Response {
    let caller = http.gateway.read_identity(&call.context());
    uncached(ok(&Caller::new(&caller)))
}

async fn list(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let listed = http.gateway.read_keys(&call.read_context(&Query::of(&uri)?)).await?;
    Ok(ok(&Keys::new(&listed.keys, &listed.anonymous)))
}

async fn create(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context, author) = act(&http, request).await?;
    // A misspelled expiry must not create a key that never expires.
    fields.only(&["name", "role", "tenant", "expires_in_s", "who", "reason", "why"]);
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
    let (key, secret) = http.gateway.generate_key(&context, request).await.map_err(as_conflict)?;
    Ok(uncached(reply(StatusCode::CREATED, &NewKey::new(&key, secret))))
}

async fn revoke(
    State(http): State<HttpState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    call: HttpRequest,
) -> Answer {
    csrf::check_name(&http, &headers)?;
    let request = wire::RevokeKeyRequest { name, ..Default::default() };
    Ok(ok(&Key::new(&http.gateway.remove_key(&call.context(), request).await?)))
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
