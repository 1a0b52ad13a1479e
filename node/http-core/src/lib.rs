//! What the HTTP APIs share: the handlers' state, request bodies and fields, errors and probes.
//!
//! ```text
//!   atelier-http ──► atelier-http-compat ──► atelier-http-core ──► atelier-api
//! ```
//!
//! It translates and limits requests. It decides nothing about them, and never reads the state.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]
// Its items are public only for the two crates above it; `atelier-http` exports the stable ones.
#![allow(missing_docs)]

pub mod artifact;
pub mod body;
pub mod comfy_path;
pub mod cors;
pub mod csrf;
pub mod error;
pub mod fields;
pub mod format;
pub mod forwarded;
pub mod generate;
pub mod headers;
pub mod job;
pub mod job_fields;
pub mod large_request;
mod legacy;
pub mod links;
pub mod messages;
pub mod node_origins;
pub mod probes;
pub mod query;
pub mod request;
pub mod request_budget;
pub mod routes;
pub mod schema;
pub mod source;
pub mod sse;
mod state;

pub use forwarded::TrustedProxies;
pub use state::{CALLS_MAX, HttpState, Open};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

pub fn reply(status: StatusCode, body: &impl Serialize) -> Response {
    let body = serde_json::to_string(body).expect("responses have only strings as keys");
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, body).into_response()
}

pub fn ok(body: &impl Serialize) -> Response {
    reply(StatusCode::OK, body)
}
