//! Middleware that continues a client's trace, for HTTP and gRPC.
//!
//! What is behind reads the header `traceparent` as if the client had sent it: it then names the span of this call. What
//! others noted of the trace, its `tracestate`, goes with it.
//! The answer names it too.

use atelier_cluster::traces::{Begun, Tracer};
use atelier_ports::traces::Context;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method};
use axum::middleware::Next;
use axum::response::Response;

const HEADER: HeaderName = HeaderName::from_static("traceparent");
const STATE: HeaderName = HeaderName::from_static("tracestate");
/// How the paths end that submit jobs. They begin a trace where the client has none; all others are asked again and
/// again, by pages and by whoever waits.
const SUBMITS: [&str; 9] = [
    "/jobs",
    "/txt2img",
    "/img2img",
    "/generations",
    "/edits",
    "/infer",
    "/Submit",
    "/SubmitBatch",
    "/ModelInfer",
];

/// Measures a call as a span, where somebody collects them.
pub async fn traced(State(tracer): State<Tracer>, mut request: Request, next: Next) -> Response {
    let client = context_of(request.headers());
    let begun = begin(&tracer, client.clone(), &request);
    let context = begun.as_ref().map(Begun::context).or(client);
    // Malformed ones go no further.
    request.headers_mut().remove(HEADER);
    request.headers_mut().remove(STATE);
    let state = context.as_ref().filter(|it| !it.state.is_empty());
    let state = state.map(|it| HeaderValue::try_from(&it.state).expect("printable"));
    request.headers_mut().extend(state.map(|state| (STATE, state)));
    let header = context.map(|it| HeaderValue::try_from(it.to_string()).expect("hexadecimal"));
    request.headers_mut().extend(header.clone().map(|header| (HEADER, header)));
    let mut response = next.run(request).await;
    response.headers_mut().extend(header.map(|header| (HEADER, header)));
    if let Some(begun) = begun {
        end(begun, &response);
    }
    response
}

fn context_of(headers: &HeaderMap) -> Option<Context> {
    // It may come in several headers.
    let states = headers.get_all(STATE).iter().filter_map(|state| state.to_str().ok());
    let state = states.collect::<Vec<_>>().join(",");
    Context::read(headers.get(HEADER)?.to_str().ok()?, &state)
}

fn begin(tracer: &Tracer, client: Option<Context>, request: &Request) -> Option<Begun> {
    let (method, path) = (request.method(), request.uri().path());
    let submits = method == Method::POST && SUBMITS.iter().any(|end| path.ends_with(end));
    let is_grpc = request
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    let name = match submits {
        _ if is_grpc => path.trim_start_matches('/').to_owned(),
        true => format!("{method} {path}"),
        // The path may hold an id, and names are to be few.
        false => method.to_string(),
    };
    let mut begun = tracer.call(client, submits, name)?;
    begun.say("http.request.method", method.as_str());
    begun.say("url.path", path);
    Some(begun)
}

fn end(mut begun: Begun, response: &Response) {
    let status = response.status();
    begun.say("http.response.status_code", u64::from(status.as_u16()));
    // Where gRPC refuses at once, its status is in the head.
    let refused = response.headers().get("grpc-status").and_then(|code| code.to_str().ok());
    let refused = refused.filter(|code| *code != "0").map(|code| format!("gRPC status {code}"));
    let failed = status.is_server_error().then(|| status.to_string());
    begun.end(refused.or(failed));
}
