//! A language model's server, and the clients that read its responses through the cluster.

use super::context::Context;
use super::engine::Device;
use crate::checkers::chat::check_stream;
use crate::world::Rng;
use atelier_client::{Line, LineError};
use atelier_state::JobId;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response, StatusCode};
use tower::service_fn;

/// The name that clients request.
pub(super) const MODEL: &str = "talk";
const TOKEN_TIME: Duration = Duration::from_millis(80);
/// The chance that a response breaks off before a token.
const BREAK_PERCENT: u64 = 2;

/// Returns the tokens of a topic's response, which are all different.
fn tokens(topic: u64) -> impl Iterator<Item = String> {
    (0..10 + topic % 20).map(move |at| format!(" {topic}.{at}"))
}

/// Starts a server that continues a final assistant message, and fails while its device has trouble.
pub(super) fn server(device: Device, seed: u64) -> Line {
    let started = Instant::now();
    Line::new(service_fn(move |request: Request<Body>| {
        let device = device.clone();
        let rng = Rng::new(seed ^ ((started.elapsed().as_millis() as u64) << 32));
        async move { Ok::<_, LineError>(respond(request, device, rng).await) }
    }))
}

async fn respond(request: Request<Body>, device: Device, mut rng: Rng) -> Response<Body> {
    let list = json!({ "data": [{ "id": MODEL, "owned_by": "llamacpp" }] });
    let mut response = Response::new(Body::new(Full::new(Bytes::from(list.to_string()))));
    if device.is_troubled() {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    if device.is_troubled() || request.uri().path() != "/v1/chat/completions" {
        return response;
    }
    let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let messages = &serde_json::from_slice::<Value>(&body).unwrap_or_default()["messages"];
    let [topic, written] = [0, 1].map(|at| messages[at]["content"].as_str().unwrap_or_default());
    let rest = tokens(topic.parse().unwrap_or(0)).skip(written.split_whitespace().count());
    let chunk = |delta: Value, finish_reason: Value| {
        let choice = json!({ "index": 0, "delta": delta, "finish_reason": finish_reason });
        json!({ "id": "1", "object": "chat.completion.chunk", "choices": [choice] }).to_string()
    };
    let mut events = vec![chunk(json!({ "role": "assistant" }), Value::Null)];
    events.extend(rest.map(|token| chunk(json!({ "content": token }), Value::Null)));
    events.extend([chunk(json!({}), json!("stop")), "[DONE]".to_owned()]);
    let frames = stream::iter(events).then(|event| async {
        sleep(TOKEN_TIME).await;
        event
    });
    let frames = frames.map(move |event| match device.is_troubled() || rng.chance(BREAK_PERCENT) {
        true => Err(Status::unavailable("the server broke off")),
        false => Ok(Frame::data(Bytes::from(format!("data: {event}\n\n")))),
    });
    Response::new(Body::new(StreamBody::new(frames)))
}

/// Requests a streamed response through a node, and checks what arrives.
pub(super) async fn ask(context: &Context, machine: u64, topic: u64) {
    let messages = json!([{ "role": "user", "content": topic.to_string() }]);
    let body = json!({ "model": MODEL, "messages": messages, "stream": true, "deadline_s": 30 });
    let sent =
        context.operator.send(machine, "/v1/chat/completions", Some(body.to_string().into()));
    let Some(response) = sent.await.filter(|response| response.status().is_success()) else {
        return;
    };
    let (head, mut body) = response.into_parts();
    let (mut events, mut is_cut) = (Vec::new(), false);
    while !is_cut && let Some(frame) = body.frame().await {
        is_cut = frame.is_err();
        events.extend(frame.ok().and_then(|frame| frame.into_data().ok()).unwrap_or_default());
    }
    let expected: String = tokens(topic).collect();
    match check_stream(&String::from_utf8_lossy(&events), &expected, is_cut) {
        Ok(true) => context.count("a chat response is complete"),
        Ok(false) if is_cut => return,
        Ok(false) => return context.count("a chat response ends with an error"),
        Err(detail) => return context.onlooker.accuse("chat", format!("topic {topic}: {detail}")),
    }
    let id: Option<JobId> =
        head.headers.get("x-job-id").and_then(|id| id.to_str().ok()?.parse().ok());
    let leases = id.zip(context.newest()).and_then(|(id, view)| Some(view.state.job(id)?.leases));
    if leases > Some(1) {
        context.count("a chat response is continued");
    }
}
