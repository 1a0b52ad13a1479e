//! OpenAI's chat, embeddings and speech endpoints, for the models that workers serve.
//!
//! ```text
//!   handler ──► Exchange ◄──► Attempts ◄──► relay ◄──► worker ◄──► upstream
//!               what to send  which attempt is current, and when to stop waiting
//! ```
//!
//! Only the body goes upstream, never a header. The response's head waits for the first output, so
//! that an earlier failure has a status code.

mod attempts;
mod exchange;

use self::attempts::Attempts;
use self::exchange::{Exchange, Form};
use super::error::{Fault, Problem};
use super::fields::Fields;
use super::request::{BODY_BYTES_MAX, HttpRequest};
use super::{HttpState, headers, sse};
use crate::messages;
use atelier_api::{RelayOrder, beside};
use atelier_openai::InvalidRequest;
use atelier_ports::relay::RELAY_REQUEST_BYTES_MAX;
use atelier_proto::peer::v1::relay_request::Endpoint;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};

const ENDPOINTS: [(&str, Endpoint); 3] = [
    ("/v1/chat/completions", Endpoint::ChatCompletions),
    ("/v1/embeddings", Endpoint::Embeddings),
    ("/v1/audio/speech", Endpoint::Speech),
];

pub(super) fn router() -> Router<HttpState> {
    ENDPOINTS.into_iter().fold(Router::new(), |router, (path, endpoint)| {
        let handler = move |State(http): State<HttpState>, request: Request| async move {
            match open(&http, request, path, endpoint).await {
                Ok(exchange) => respond(exchange).await,
                Err(problem) => problem.openai(),
            }
        };
        router.route(path, post(handler))
    })
}

/// Reads a request and opens its relay.
async fn open(
    http: &HttpState,
    request: Request,
    path: &'static str,
    endpoint: Endpoint,
) -> Result<Exchange, Problem> {
    let (mut call, body) = HttpRequest::read(http, request, RELAY_REQUEST_BYTES_MAX).await?;
    let parsed = convert(body, atelier_openai::Request::parse).await?;
    call.release_turn();
    let mut request = parsed.map_err(|error| {
        let field = if matches!(error, InvalidRequest::Model) { "model" } else { "" };
        let (field, message) = (field.to_owned(), error.to_string());
        Problem::invalid(vec![Fault { field, message, kind: "value_error" }])
    })?;
    let options = ["priority", "deadline_s"].map(|name| (name.to_owned(), request.take(name)));
    let mut fields = Fields::of(options.into_iter().collect());
    let order = RelayOrder {
        model: request.model().to_owned(),
        path,
        priority: fields.priority().and_then(|priority| priority.try_into().ok()),
        deadline_s: fields.small("deadline_s").unwrap_or(0),
    };
    fields.end()?;
    let context = call.context();
    if !http.gateway.serves(&context, request.model()).await? {
        let served = http.gateway.served_models();
        let served = if served.is_empty() { "none yet".into() } else { served.join(", ") };
        let text = messages::model_not_found(request.model().escape_debug(), served);
        return Err(Problem::new(StatusCode::NOT_FOUND, "model_not_found", text));
    }
    let job = http.gateway.open_relay(context, order).await?;
    let attempts = Attempts::new(http.clone(), request.model().to_owned(), job);
    Ok(Exchange::new(http.clone(), call, endpoint, request, attempts))
}

async fn respond(mut exchange: Exchange) -> Response {
    let job = exchange.job().to_string();
    let first = exchange.next().await;
    let content_type = exchange.content_type().to_owned();
    let mut response = match first {
        Err(failure) => failure.response(),
        Ok(first) => {
            let first = first.unwrap_or_default();
            let mut response = Response::new(match exchange.form() {
                Form::Whole => Body::from(first),
                Form::Events | Form::Audio => {
                    Body::from_stream(stream::iter([Ok(first)]).chain(rest(exchange)))
                }
            });
            headers::put(response.headers_mut(), "content-type", content_type);
            headers::put(response.headers_mut(), "cache-control", "no-store");
            headers::put(response.headers_mut(), "x-accel-buffering", "no");
            response
        }
    };
    headers::put(response.headers_mut(), "x-job-id", &job);
    headers::put(response.headers_mut(), "x-request-id", &job);
    response
}

/// Streams the remaining output. Audio has no way to report a failure but to abort the body.
fn rest(exchange: Exchange) -> impl Stream<Item = std::io::Result<Bytes>> + Send {
    stream::unfold(Some(exchange), |exchange| async move {
        let mut exchange = exchange?;
        let last = match exchange.next().await {
            Ok(output) => return Some((Ok(output?), Some(exchange))),
            Err(_) if exchange.form() == Form::Audio => Err(std::io::Error::other("audio cut off")),
            Err(failure) => Ok(sse::event("error", &failure.body()).into()),
        };
        Some((last, None))
    })
}

/// Runs a pass over JSON, on a blocking thread if the text is long.
async fn convert<T: Send + 'static>(
    json: Bytes,
    pass: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> Result<T, Problem> {
    match json.len() <= BODY_BYTES_MAX {
        true => Ok(pass(&json)),
        false => Ok(beside(move || pass(&json)).await?),
    }
}
