//! Cross-origin resource sharing (CORS) for the origins in `listen.cors_origins`, and those of the
//! other nodes.
//!
//! Source: Fetch Standard, section "CORS protocol".

use crate::node_origins::NodeOrigins;
use crate::{csrf, headers};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::fmt;
use std::sync::Arc;

/// How long a browser may cache a preflight response.
const PREFLIGHT_CACHE_S: &str = "600";

/// The origins whose pages may use the HTTP APIs. The default is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedOrigins(Arc<[String]>);

/// Marks a request from an allowed origin.
#[derive(Clone, Copy)]
pub struct Allowed;

impl AllowedOrigins {
    /// Parses a comma-separated list of `scheme://host[:port]`, `scheme://*` and `*`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(normalize).collect::<Option<_>>().map(Self)
    }

    fn allows(&self, origin: &HeaderValue) -> bool {
        let Ok(origin) = origin.to_str() else { return false };
        self.0.iter().any(|entry| match entry.strip_suffix('*') {
            Some(scheme) => origin.starts_with(scheme),
            None => origin.eq_ignore_ascii_case(entry),
        })
    }
}

impl fmt::Display for AllowedOrigins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Returns an entry as browsers send it: in lower case, without a slash or the default port.
pub(crate) fn normalize(entry: &str) -> Option<String> {
    if entry == "*" {
        return Some(entry.to_owned());
    }
    let entry = entry.to_ascii_lowercase();
    let (scheme, host) = entry.split_once("://")?;
    let host = host.strip_suffix('/').unwrap_or(host);
    let host = match scheme {
        "http" => host.strip_suffix(":80").unwrap_or(host),
        "https" => host.strip_suffix(":443").unwrap_or(host),
        _ => host,
    };
    let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    (is_scheme && (host == "*" || headers::is_host(host))).then(|| format!("{scheme}://{host}"))
}

/// As [`apply_with_nodes`], without other nodes. Only programs written against release 0.3 call it.
#[doc(hidden)]
pub async fn apply(
    State(origins): State<AllowedOrigins>,
    request: Request,
    next: Next,
) -> Response {
    apply_with_nodes(State((origins, NodeOrigins::default())), request, next).await
}

/// Answers preflight requests, and lets allowed origins read responses.
pub async fn apply_with_nodes(
    State((origins, nodes)): State<(AllowedOrigins, NodeOrigins)>,
    mut request: Request,
    next: Next,
) -> Response {
    let origin = request.headers().get(header::ORIGIN);
    let is_preflight = request.method() == Method::OPTIONS
        && origin.is_some()
        && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    let allowed = origin.filter(|origin| origins.allows(origin) || nodes.contains(origin)).cloned();
    let mut response = match (&allowed, is_preflight) {
        (None, true) => csrf::rejection().at(request.uri().path()),
        (None, false) => next.run(request).await,
        (Some(_), true) => preflight(request.headers()),
        (Some(_), false) => {
            request.extensions_mut().insert(Allowed);
            expose_headers(next.run(request).await)
        }
    };
    let headers = response.headers_mut();
    headers.extend(allowed.map(|origin| (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin)));
    if !origins.0.is_empty() || !nodes.is_empty() {
        headers.append(header::VARY, HeaderValue::from_static("origin"));
    }
    response
}

fn preflight(request: &HeaderMap) -> Response {
    let mut reply = HeaderMap::new();
    headers::put(&mut reply, "access-control-allow-methods", "GET, HEAD, POST, PUT, PATCH, DELETE");
    headers::put(&mut reply, "access-control-max-age", PREFLIGHT_CACHE_S);
    // The names are repeated because `*` does not cover Authorization.
    for names in request.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        reply.append(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    // Chrome asks for this before a public page may reach a private address.
    if request.contains_key("access-control-request-private-network") {
        headers::put(&mut reply, "access-control-allow-private-network", "true");
    }
    (StatusCode::NO_CONTENT, reply).into_response()
}

fn expose_headers(mut response: Response) -> Response {
    let names = response.headers().keys().map(HeaderName::as_str).collect::<Vec<_>>().join(", ");
    headers::put(response.headers_mut(), "access-control-expose-headers", names);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_normalized_or_rejected() {
        let parse = |text| AllowedOrigins::parse(text).map(|origins| origins.to_string());
        let typed = "HTTPS://App.Example:443/, app://., http://[::1]:3000,moz-extension://*";
        let normal = "https://app.example,app://.,http://[::1]:3000,moz-extension://*";
        assert_eq!(parse(typed).as_deref(), Some(normal));
        for invalid in ["app.example", "null", "https://a/page", "https://*.example", "://a"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
