//! OpenAI's completion, embeddings and speech endpoints, for the models that workers serve.
//!
//! ```text
//!   handler ──► Exchange ◄──► Attempts ◄──► relay ◄──► worker ◄──► upstream
//!               what to send  which attempt is current, and when to stop waiting
//! ```
//!
//! Only the body goes upstream, never a header. The response's head waits for the first output, so
//! that an earlier failure has a status code. An event stream waits only until its first keep-alive.

mod attempts;
mod exchange;
mod failure;
mod read_ahead;
mod usage_support;

use self::attempts::Attempts;
use self::exchange::{Exchange, Form};
use self::failure::Failure;
use self::read_ahead::ReadAhead;
use self::usage_support::UsageSupport;
use super::error::{Fault, Problem, schema_at};
use super::fields::Fields;
use super::request::{BODY_BYTES_MAX, HttpRequest};
use super::{HttpState, headers, sse};
use crate::messages;
use crate::routes::{BYTES, EVENT_STREAM, JSON, Route, post};
use crate::schema::{Schema, any, any_of, binary, events, map, record, string};
use atelier_api::{RelayOrder, beside};
use atelier_http_core::body::Body as _;
use atelier_http_core::job_fields::Priority;
use atelier_http_core::request_bodies;
use atelier_openai::InvalidRequest;
use atelier_ports::Clock;
use atelier_ports::relay::{RELAY_ENDPOINTS, RELAY_REQUEST_BYTES_MAX};
use atelier_proto::peer::v1::relay_request::Endpoint;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// The longest pause in an event stream.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

pub(super) fn routes() -> Vec<Route> {
    let (read_ahead, support) = (ReadAhead::default(), UsageSupport::default());
    let route = |&(path, endpoint): &(&'static str, Endpoint)| {
        let (read_ahead, support) = (read_ahead.clone(), support.clone());
        let handler = move |State(http): State<HttpState>, request: Request| async move {
            match open(&http, request, path, endpoint, support).await {
                Ok(exchange) => respond(&http, exchange, read_ahead).await,
                Err(problem) => problem.openai(),
            }
        };
        described(post(path, handler), endpoint)
    };
    RELAY_ENDPOINTS.iter().map(route).collect()
}

request_bodies! {
    /// A request as OpenAI defines it, at most 8 MiB. Other fields are passed to the upstream
    ServedModelRequest(strict: false) {
        priority: Priority,
        /// Seconds until the request fails; the default is jobs.deadline_s, or 1800 if that is 0
        deadline_s: u32,
    }
}

fn described(route: Route, endpoint: Endpoint) -> Route {
    fn upstream() -> Schema {
        let about = "The upstream's response, with the served name as its model";
        map(any()).about(about).named("ServedModelResponse")
    }
    let stream = || events("The upstream's events; a failure ends them with an error event");
    let route = match endpoint {
        Endpoint::ChatCompletions => route.named("createChatCompletion", "Completes a chat"),
        Endpoint::Embeddings => route.named("createEmbedding", "Embeds text"),
        Endpoint::Speech => route.named("createSpeech", "Synthesizes speech"),
        _ => route.named("createCompletion", "Completes a text"),
    };
    let route = match endpoint {
        Endpoint::Embeddings => route.returns(upstream),
        Endpoint::Speech => {
            let audio = route.returns_as(BYTES, binary).returns_as("audio/*", binary);
            audio.returns_as(EVENT_STREAM, stream)
        }
        _ => route.returns(upstream).returns_as(EVENT_STREAM, stream),
    };
    let error: fn() -> Schema =
        || any_of(schema_at("/v1"), any().about("The body of the upstream's 4xx"));
    let body = || {
        let model = record([("model", string().about("The name of a served model"))]);
        ServedModelRequest::schema().and(model).with("additionalProperties", true)
    };
    route.for_tenant().body(body).response("default", "An error", Some((JSON, error)))
}

/// Reads a request and opens its relay.
async fn open(
    http: &HttpState,
    request: Request,
    path: &'static str,
    endpoint: Endpoint,
    support: UsageSupport,
) -> Result<Exchange, Problem> {
    let (call, body) =
        HttpRequest::read_without_images(http, request, RELAY_REQUEST_BYTES_MAX).await?;
    let parsed = convert(body, atelier_openai::Request::parse).await?;
    let mut request = parsed.map_err(|error| {
        let field = if matches!(error, InvalidRequest::Model) { "model" } else { "" };
        let (field, message) = (field.to_owned(), error.to_string());
        Problem::invalid(vec![Fault { field, message, kind: "value_error" }])
    })?;
    let options = ["priority", "deadline_s"].map(|name| (name.to_owned(), request.take(name)));
    let mut fields = Fields::of(options.into_iter().collect());
    let sent = ServedModelRequest::read(&mut fields);
    let order = RelayOrder {
        model: request.model().to_owned(),
        path,
        priority: sent.priority.and_then(|priority| priority.0.try_into().ok()),
        deadline_s: sent.deadline_s.unwrap_or(0),
    };
    fields.end()?;
    let context = call.context();
    if !http.gateway.served.serves(&context, request.model()).await? {
        return Err(not_served(http, &call, request.model()));
    }
    let job = http.gateway.served.open_relay(context, order).await?;
    let attempts = Attempts::new(http.clone(), request.model().to_owned(), job);
    Ok(Exchange::new(http.clone(), call, endpoint, request, attempts, support))
}

fn not_served(http: &HttpState, call: &HttpRequest, model: &str) -> Problem {
    let models = &http.gateway.models;
    let served = models.served_models();
    let is_listed = models.model_names_for(call.tenant()).iter().any(|name| name == model);

    let text = if is_listed && !served.iter().any(|name| name == model) {
        messages::model_is_for_images(model)
    } else {
        let served = if served.is_empty() { "none yet".into() } else { served.join(", ") };
        messages::model_not_found(model.escape_debug(), served)
    };
    Problem::new(StatusCode::NOT_FOUND, "model_not_found", text)
}

async fn respond(http: &HttpState, exchange: Exchange, read_ahead: ReadAhead) -> Response {
    let job = exchange.job().to_string();
    let begun = match exchange.form() {
        Form::Events => begin_events(http, exchange, read_ahead).await,
        Form::Whole | Form::Audio => begin_bytes(exchange, read_ahead).await,
    };
    let mut response = begun.map_or_else(Failure::response, |(content_type, body)| {
        let mut response = Response::new(body);
        headers::put(response.headers_mut(), "content-type", content_type);
        headers::put(response.headers_mut(), "cache-control", "no-store");
        headers::put(response.headers_mut(), "x-accel-buffering", "no");
        response
    });
    headers::put(response.headers_mut(), "x-job-id", &job);
    headers::put(response.headers_mut(), "x-request-id", &job);
    response
}

/// Waits for the first event or keep-alive, and returns the media type and the body.
async fn begin_events(
    http: &HttpState,
    exchange: Exchange,
    read_ahead: ReadAhead,
) -> Result<(String, Body), Failure> {
    let content_type = exchange.content_type().to_owned();
    let parts = read_ahead.spawn(exchange.into_stream());
    let mut parts = with_keep_alives(parts, http.gateway.clock().clone()).boxed();
    let first = parts.try_next().await?;
    Ok((content_type, event_body(first, parts)))
}

/// Joins whole events into a body. A failure is its last event.
fn event_body(
    first: Option<Bytes>,
    rest: impl Stream<Item = Result<Bytes, Failure>> + Send + 'static,
) -> Body {
    let rest = rest.map(|part| part.unwrap_or_else(|it| sse::event("error", &it.body()).into()));
    Body::from_stream(stream::iter(first).chain(rest).map(Ok::<_, Infallible>))
}

/// Waits for the first output, and returns the media type and the body.
async fn begin_bytes(
    mut exchange: Exchange,
    read_ahead: ReadAhead,
) -> Result<(String, Body), Failure> {
    let first = exchange.next().await?.unwrap_or_default();
    let content_type = exchange.content_type().to_owned();
    if exchange.form() == Form::Whole {
        return Ok((content_type, Body::from(first)));
    }
    let has_events = exchange.has_speech_events();
    let rest = read_ahead.spawn(exchange.into_stream());
    if has_events {
        return Ok((content_type, event_body(Some(first), rest)));
    }
    // Audio has no way to report a failure but to abort the body.
    let rest = rest.map_err(|_| std::io::Error::other("audio cut off"));
    Ok((content_type, Body::from_stream(stream::iter([Ok(first)]).chain(rest))))
}

/// Fills each pause with comments. Every part holds whole events.
fn with_keep_alives(
    parts: impl Stream<Item = Result<Bytes, Failure>> + Unpin,
    clock: Arc<dyn Clock>,
) -> impl Stream<Item = Result<Bytes, Failure>> {
    stream::unfold((parts, clock), |(mut parts, clock)| async move {
        let part = tokio::select! {
            biased;
            part = parts.next() => part?,
            () = clock.sleep(KEEP_ALIVE) => Ok(Bytes::from_static(b": keep-alive\n\n")),
        };
        Some((part, (parts, clock)))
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
