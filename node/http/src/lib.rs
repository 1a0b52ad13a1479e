//! The HTTP server: the router and its layers, the native REST API and the web UI.
//!
//! ```text
//!   layers ──┬──► native, admin, models, regions, keys, sse ──► Gateway
//!            ├──► atelier-http-compat ──► Gateway
//!            └──► probes, web_ui                 use only what this process knows
//! ```
//!
//! It owns routes and bodies, and decides nothing: every request goes through the same operations as
//! gRPC, so both behave alike during an election.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod access;
mod admin;
mod backups;
mod connections;
mod inventory;
mod keys;
mod legacy;
mod lora_uploads;
mod models;
mod native;
mod openapi;
mod options;
mod pools;
mod regions;
mod sse;
mod usage;
mod web_ui;
mod webhook_sender;

pub use access::authorize_grpc;
pub use atelier_http_compat::Inference;
pub use atelier_http_core::cors::AllowedOrigins;
pub use atelier_http_core::node_origins::NodeOrigins;
pub use atelier_http_core::probes::{Probes, probe_router};
pub use atelier_http_core::request_budget::{Intake, Senders, arriving};
pub use atelier_http_core::{HttpState, TrustedProxies};
pub use connections::{Bounds, Quiet, Seat, serve};
#[doc(hidden)]
pub use legacy::Front;
pub use webhook_sender::deliver_webhooks;

use atelier_api::limits::fair_semaphore::CALLER;
use atelier_api::traced::traced;
use atelier_http_core::large_request::isolated;
use atelier_http_core::{
    CALLS_MAX, Open, artifact, cors, csrf, error, fields, format, forwarded, generate, headers,
    job, links, messages, ok, probes, query, reply, request, request_budget, routes, schema,
    source,
};
use atelier_metrics::metrics::Answer;
use atelier_ports::relay::RELAY_ENDPOINTS;
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{ConnectInfo, MatchedPath, RawPathParams, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{RequestExt, Router};
use connections::Leave;
use error::{Fault, Problem};
use forwarded::Forwarded;
use request::client_name;
use std::net::SocketAddr;

/// Bytes of a call's head, its path and all headers: twice what other servers take. A longer one is refused with 431.
const HEAD_BYTES_MAX: usize = 32 * 1024;

/// Where load balancers and orchestrators look whether a peer is well, besides the probes: answered at once, however many
/// calls are open.
const LOOKS: [&str; 5] = [
    "/",
    "/v2/health/live",
    "/v2/health/ready",
    "/v2/models/{model}/ready",
    "/v2/models/{model}/versions/{version}/ready",
];
/// Makes the router of all paths.
pub fn router(http: HttpState) -> Router {
    let origins = (http.origins.clone(), http.nodes.clone());
    let proxies = http.bodies.proxies.clone();
    let entrance = probes::entrance::router(http.clone());
    let authorize = from_fn_with_state(http.clone(), access::authorize_http);
    let probes = http.probe_router().merge(entrance).layer(authorize.clone());
    let dialects = routes::router(native_routes())
        .merge(atelier_http_compat::router())
        .merge(openapi::router())
        .merge(web_ui::router())
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(http.gateway.tracer().clone(), traced))
        .layer(from_fn_with_state(http.clone(), bounded))
        .layer(authorize)
        .layer(from_fn_with_state(http.clone(), measured))
        .with_state(http);
    // Layers of the inner router would run before it sets `Allow`.
    Router::new()
        .fallback_service(probes.merge(dialects).fallback(unknown_path))
        .layer(from_fn(options::apply))
        .layer(from_fn_with_state(proxies, forwarded::apply))
        .layer(from_fn(short_head))
        .layer(from_fn_with_state(origins, cors::apply_with_nodes))
}

fn native_routes() -> Vec<routes::Route> {
    let cluster = [
        native::cluster_routes(),
        admin::routes(),
        regions::routes(),
        inventory::routes(),
        usage::routes(),
        backups::routes(),
    ];
    let groups = [
        routes::tagged("jobs", native::job_routes()),
        routes::tagged("cluster", cluster.into_iter().flatten().collect()),
        routes::tagged("pools", pools::routes()),
        routes::tagged("models", models::routes()),
        routes::tagged("models", lora_uploads::routes()),
        routes::tagged("keys", keys::routes()),
    ];
    groups.into_iter().flatten().collect()
}

/// Describes every route except the web UI's files and the document itself.
fn operations() -> Vec<routes::Operation> {
    let native = routes::operations(native_routes());
    [native, atelier_http_compat::operations(), probes::operations()].concat()
}

/// Refuses a head that no client of ours has.
async fn short_head(request: Request, next: Next) -> Response {
    let pairs = request.headers().iter();
    let path = request.uri().path_and_query().map_or(0, |path| path.as_str().len());
    let bytes = pairs.map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>() + path;
    if bytes <= HEAD_BYTES_MAX {
        return next.run(request).await;
    }
    let text = messages::headers_too_large(HEAD_BYTES_MAX, bytes);
    let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    Problem::new(status, "headers_too_large", text).at(request.uri().path())
}

/// Records a request's latency, and names this node in the response.
async fn measured(State(http): State<HttpState>, request: Request, next: Next) -> Response {
    let (method, begun) = (method_name(request.method()), http.gateway.clock().now());
    let api = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str).to_owned();
    let mut response = next.run(request).await;
    let answer = Answer { method, api, status: response.status().as_u16() };
    http.gateway.metrics().answered(&answer, http.gateway.clock().now().saturating_sub(begun));
    let node = http.gateway.replica.raft_status().node.0;
    response.headers_mut().insert(HeaderName::from_static("x-served-by"), HeaderValue::from(node));
    response
}

/// Limits the number of open requests, in total and per client.
async fn bounded(State(http): State<HttpState>, mut request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let api = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let asks = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    let is_look = asks && LOOKS.contains(&api);
    let is_served = RELAY_ENDPOINTS.iter().any(|(served, _)| *served == api);
    let comfy_route = atelier_http_core::comfy_path::route_of(api);
    let is_socket = comfy_route == Some("/ws");
    let leave = request.extensions().get::<Leave>().map(|leave| leave.0.clone());
    let leave = leave.unwrap_or_default();
    let address = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0);
    let client = request.extensions().get::<Forwarded>().and_then(|forwarded| forwarded.client);
    let client = client.or(address.map(|address| address.ip()));
    let caller = match comfy_route {
        // Only an API key or an address owns prompts: SillyTavern sends a placeholder in the
        // `Authorization` header of `/interrupt`, and none with its prompt.
        Some(_) => client_name(&HeaderMap::new(), request.extensions(), client),
        None => client_name(request.headers(), request.extensions(), client),
    };
    let entered = match is_look {
        true => http.enter_now(caller, leave),
        false if is_served => http.enter_served(caller, leave).await,
        false if is_socket => http.enter_socket(caller, leave),
        false => http.enter(caller, leave).await,
    };
    match (entered, unfit(&mut request).await) {
        // Load alone is no reason to take a peer for ill.
        (Err(_), None) if is_look => next.run(request).await,
        (Err(problem), _) | (_, Some(problem)) => problem.at(&path),
        (Ok(open), None) => {
            request.extensions_mut().insert(open.clone());
            let response = CALLER.scope(open.caller.to_string(), isolated(next.run(request))).await;
            http.hold(response, open).unwrap_or_else(|problem| problem.at(&path))
        }
    }
}

/// Why no handler is asked.
async fn unfit(request: &mut Request) -> Option<Problem> {
    match request.extract_parts::<RawPathParams>().await {
        Err(RawPathParamsRejection::InvalidUtf8InPathParam(_)) => {
            let got = request.uri().path();
            let message = format!(
                "path: expected percent-encoded UTF-8, got {got}; ids contain only letters and digits"
            );
            let (field, kind) = (String::new(), "value_error");
            Some(Problem::invalid(vec![Fault { field, message, kind }]))
        }
        _ => None,
    }
}

/// A method as metrics have it, where a client may write any word.
fn method_name(method: &Method) -> &'static str {
    let known = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
    known.into_iter().find(|known| *known == method.as_str()).unwrap_or("other")
}

async fn unknown_path(uri: Uri) -> Response {
    let unknown = || Problem::not_found(messages::path_not_found(uri.path()));
    atelier_http_compat::unsupported_comfy_route(uri.path()).unwrap_or_else(unknown).at(uri.path())
}

async fn wrong_method(request: Request) -> Response {
    if request.method() == Method::OPTIONS {
        return StatusCode::NO_CONTENT.into_response();
    }
    let text = messages::method_not_allowed(request.method());
    let status = StatusCode::METHOD_NOT_ALLOWED;
    Problem::new(status, "method_not_allowed", text).at(request.uri().path())
}

/// A picture for tests of the doors.
#[cfg(test)]
pub(crate) fn png_of_tests(width: u32, height: u32) -> bytes::Bytes {
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, width, height);
    encoder.set_color(png::ColorType::Grayscale);
    encoder.set_depth(png::BitDepth::Eight);
    let mut writer = encoder.write_header().expect("a head");
    writer.write_image_data(&vec![7; (width * height) as usize]).expect("pixels");
    writer.finish().expect("an end");
    bytes.into()
}

/// Every path and method of the contract, for tests that ask for each.
#[cfg(any(test, feature = "testing"))]
pub fn paths_of_tests() -> Vec<(&'static str, &'static str)> {
    operations().iter().map(|operation| (operation.method, operation.path)).collect()
}

#[cfg(test)]
mod tests;
