//! Other products' APIs: OpenAI's, stable-diffusion-webui's, KServe's, ComfyUI's, and MCP.
//!
//! ```text
//!   openai · sdapi · kserve · mcp ──► GenerateRequest ──► Gateway
//!   served ──► Gateway                                    relays chat, embeddings and speech
//!   comfy ──► Gateway                                     runs workflows on pools
//! ```
//!
//! Each maps its fields to the gateway's request, and reports those that it has no use for.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod comfy;
mod kserve;
mod mcp;
mod multipart;
mod openai;
mod sdapi;
mod served;

pub use comfy::unsupported_comfy_route;
pub use kserve::grpc::Inference;

use atelier_http_core::{
    HttpState, error, fields, format, generate, headers, job, messages, ok, query, reply, request,
    routes, schema, source, sse,
};
use axum::Router;

/// Returns the routes of all these APIs.
pub fn router() -> Router<HttpState> {
    routes::router(declared()).merge(comfy::prefixed())
}

/// Describes the routes of [`router`].
pub fn operations() -> Vec<routes::Operation> {
    routes::operations(declared())
}

fn declared() -> Vec<routes::Route> {
    let groups = [
        routes::tagged("sdapi", sdapi::routes()),
        routes::tagged("openai", openai::routes()),
        routes::tagged("openai", served::routes()),
        routes::tagged("kserve", kserve::routes()),
        routes::tagged("comfyui", comfy::routes()),
        routes::tagged("mcp", mcp::routes()),
    ];
    groups.into_iter().flatten().collect()
}

/// Describes the `warnings` of a response, which are those of the native API.
fn warnings_schema() -> schema::Schema {
    schema::array(schema::reference("Warning"))
}
