//! Answers plain `OPTIONS` requests with 204 and the path's methods.

use crate::{LOOKS, headers};
use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

const PROBES: [&str; 6] =
    ["/health", "/livez", "/readyz", "/startupz", "/entrancez", "/entrancez/active"];

/// Completes the response to `OPTIONS`. It must wrap the router, which sets `Allow` last.
pub(super) async fn apply(mut request: Request, next: Next) -> Response {
    if request.method() != Method::OPTIONS {
        return next.run(request).await;
    }
    if request.uri().path() == "*" {
        let allow = [(header::ALLOW, "GET,HEAD,POST,PUT,PATCH,DELETE,OPTIONS")];
        return (StatusCode::NO_CONTENT, allow).into_response();
    }
    // HAProxy checks health with OPTIONS by default, so a failing probe must not answer 204.
    if is_health_check(request.uri().path()) {
        *request.method_mut() = Method::GET;
    }
    let response = next.run(request).await;
    if !response.status().is_success() && response.status() != StatusCode::METHOD_NOT_ALLOWED {
        return response;
    }
    let (mut parts, _) = response.into_parts();
    let methods = parts.headers.get(header::ALLOW).and_then(|value| value.to_str().ok());
    let allow = format!("{},OPTIONS", methods.unwrap_or("GET,HEAD"));
    headers::put(&mut parts.headers, "allow", allow);
    parts.headers.remove(header::CONTENT_TYPE);
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.status = StatusCode::NO_CONTENT;
    Response::from_parts(parts, Body::empty())
}

fn is_health_check(path: &str) -> bool {
    let is_model_probe = path.starts_with("/v2/models/") && path.ends_with("/ready");
    is_model_probe || PROBES.contains(&path) || (path != "/" && LOOKS.contains(&path))
}
