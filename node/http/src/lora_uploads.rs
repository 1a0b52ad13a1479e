//! The routes of `/api/v1` that add a LoRA.

use crate::error::{Fault, Problem};
use crate::native::responses::models::{LoraEntry, Loras};
use crate::native::responses::schema_of;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{BYTES, Route, post};
use crate::schema::{at_least, binary, boolean, string};
use crate::{HttpState, messages, ok};
use atelier_api::LoraUpload;
use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::Response;
use futures_util::StreamExt;
use std::future::ready;

type Answer = Result<Response, Problem>;

/// The longest header of a LoRA, with the 8 bytes of its length.
const HEAD_BYTES_MAX: usize = 16 << 20;

pub(super) fn routes() -> Vec<Route> {
    let named = |route: Route| {
        let name = string().with("minLength", 1).about("The name by which jobs use it");
        route
            .query("name", name.required())
            .query("replace", boolean().about("It may take the name of another LoRA"))
            .body_as(BYTES, binary)
    };
    vec![
        named(post("/api/v1/loras/check", check))
            .named("checkLora", "Checks an upload by the file's header, and stores nothing")
            .query("bytes", at_least(0).about("The length of the whole file").required())
            .returns(schema_of::<LoraEntry>),
        named(post("/api/v1/loras/upload", upload))
            .named("uploadLora", "Uploads and registers a LoRA: a raw safetensors file")
            .query("reason", string().about("For the audit log"))
            .returns(schema_of::<Loras>),
    ]
}

async fn check(State(http): State<HttpState>, query: Query, request: Request) -> Answer {
    let mut asked = read_upload(&query, &request)?;
    asked.bytes = query.number("bytes").ok_or_else(|| missing("bytes", "the file's length"))?;
    let (call, head) = HttpRequest::read_without_images(&http, request, HEAD_BYTES_MAX).await?;
    Ok(ok(&LoraEntry::new(
        &http.gateway.adapters.check_lora_upload(&call.context(), asked, head).await?,
    )))
}

async fn upload(State(http): State<HttpState>, query: Query, request: Request) -> Answer {
    let mut asked = read_upload(&query, &request)?;
    let (call, body) = HttpRequest::split(request);
    let length = body.size_hint().exact().or_else(|| call.header("content-length")?.parse().ok());
    asked.bytes = length.ok_or_else(|| missing("Content-Length", "the file's length"))?;
    // The gateway reports a stream that ends early.
    let chunks = body.into_data_stream().scan((), |(), chunk| ready(chunk.ok()));
    let listed = http.gateway.adapters.upload_lora(&call.context(), asked, chunks).await?;
    Ok(ok(&Loras::new(&listed.loras)))
}

/// Reads the query, after the checks that keep another site's page from acting as an admin.
fn read_upload(query: &Query, request: &Request) -> Result<LoraUpload, Problem> {
    let text = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    let unsupported = |code, text| Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, code, text);
    let media_type = text(header::CONTENT_TYPE).unwrap_or("none");
    if media_type != BYTES {
        return Err(unsupported("unsupported_media_type", messages::bytes_required(media_type)));
    }
    if let Some(coding) = text(header::CONTENT_ENCODING).filter(|name| *name != "identity") {
        return Err(unsupported("unsupported_encoding", messages::body_compressed(coding)));
    }
    let mut upload = LoraUpload::default();
    upload.name = query.get("name").ok_or_else(|| missing("name", "the LoRA's name"))?.to_owned();
    upload.replace = query.says("replace");
    upload.author.why = query.get("reason").unwrap_or_default().to_owned();
    Ok(upload)
}

fn missing(field: &str, expected: &str) -> Problem {
    let message = format!("{field}: expected {expected}, got none");
    Problem::invalid(vec![Fault { field: field.to_owned(), message, kind: "missing" }])
}
