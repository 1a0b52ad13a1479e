//! Other products' APIs: OpenAI's, stable-diffusion-webui's and KServe's.
//!
//! ```text
//!   openai · sdapi · kserve ──► GenerateRequest ──► Gateway
//!   served ──► Gateway                              relays chat, embeddings and speech
//! ```
//!
//! Each maps its fields to the gateway's request, and reports those that it has no use for.

#![forbid(unsafe_code)]

mod kserve;
mod multipart;
mod openai;
mod sdapi;
mod served;

pub use kserve::grpc::Inference;

use atelier_http_core::{
    HttpState, error, fields, format, generate, headers, job, messages, ok, query, reply, request,
    source, sse,
};
use axum::Router;

/// Returns the routes of all three APIs.
pub fn router() -> Router<HttpState> {
    sdapi::router().merge(openai::router()).merge(served::router()).merge(kserve::router())
}
