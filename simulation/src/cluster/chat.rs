//! A language model's server, and the clients that read its responses through the cluster.

use super::context::Context;
use super::engine::Device;
use crate::checkers::chat::check_stream;
use crate::world::Rng;
use atelier_client::{Line, LineError};
use atelier_state::{JobId, NodeId};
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
/// The chance that a chat request is refused with 429.
const OVERLOAD_PERCENT: u64 = 5;
/// The chance that a buffered response is cut short, with status 200.
const ABORT_PERCENT: u64 = 20;
const CHAT: &str = "/v1/chat/completions";
const EMBEDDINGS: &str = "/v1/embeddings";

/// Returns the tokens of a topic's response, which are all different.
fn tokens(topic: u64) -> impl Iterator<Item = String> {
    (0..10 + topic % 20).map(move |at| format!(" {topic}.{at}"))
}

/// What sets one machine's server apart.
#[derive(Clone, Copy)]
pub(super) struct Quirks {
    /// Its embeddings are this machine's id, so no two servers have the same model.
    pub(super) machine: u64,
    /// It starts again when it is asked to continue.
    pub(super) ignores_continuation: bool,
}

/// Starts a server that fails now and then, and always while its device has trouble.
pub(super) fn server(device: Device, seed: u64, quirks: Quirks) -> Line {
    let started = Instant::now();
    Line::new(service_fn(move |request: Request<Body>| {
        let device = device.clone();
        let rng = Rng::new(seed ^ ((started.elapsed().as_millis() as u64) << 32));
        async move { Ok::<_, LineError>(respond(request, device, rng, quirks).await) }
    }))
}

async fn respond(
    request: Request<Body>,
    device: Device,
    mut rng: Rng,
    quirks: Quirks,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let [topic, written] =
        [0, 1].map(|at| body["messages"][at]["content"].as_str().unwrap_or_default());
    let written = if quirks.ignores_continuation { 0 } else { written.split_whitespace().count() };
    let rest = tokens(topic.parse().unwrap_or(0)).skip(written);
    let (status, json) = match head.uri.path() {
        _ if device.is_troubled() => (StatusCode::SERVICE_UNAVAILABLE, Value::Null),
        "/health" | "/v1/models" => (
            StatusCode::OK,
            json!({ "data": [{ "id": MODEL, "root": quirks.machine.to_string() }] }),
        ),
        EMBEDDINGS => (StatusCode::OK, json!({ "data": [{ "embedding": [quirks.machine] }] })),
        CHAT if rng.chance(OVERLOAD_PERCENT) => (StatusCode::TOO_MANY_REQUESTS, Value::Null),
        CHAT if body["stream"] == true => return streamed(rest, device, rng),
        CHAT => {
            let (count, reason) =
                if rng.chance(ABORT_PERCENT) { (4, "abort") } else { (usize::MAX, "stop") };
            let message = json!({ "content": rest.take(count).collect::<String>() });
            (
                StatusCode::OK,
                json!({ "choices": [{ "message": message, "finish_reason": reason }] }),
            )
        }
        _ => (StatusCode::NOT_FOUND, Value::Null),
    };
    let mut response = Response::new(Body::new(Full::new(Bytes::from(json.to_string()))));
    *response.status_mut() = status;
    response
}

fn streamed(rest: impl Iterator<Item = String>, device: Device, mut rng: Rng) -> Response<Body> {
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

/// Sends each kind of request through a node, and checks what arrives.
pub(super) async fn ask(context: &Context, machine: u64, topic: u64) {
    ask_streamed(context, machine, topic).await;
    ask_buffered(context, machine, topic).await;
    ask_embedding(context, machine).await;
}

async fn fetch(context: &Context, machine: u64, path: &str, mut body: Value) -> Option<Value> {
    (body["model"], body["deadline_s"]) = (MODEL.into(), 10.into());
    let sent = context.operator.send(machine, path, Some(body.to_string().into()));
    let response = sent.await.filter(|response| response.status().is_success())?;
    serde_json::from_slice(&response.into_body().collect().await.ok()?.to_bytes()).ok()
}

async fn ask_buffered(context: &Context, machine: u64, topic: u64) {
    let body = json!({ "messages": [{ "role": "user", "content": topic.to_string() }] });
    let Some(response) = fetch(context, machine, CHAT, body).await else { return };
    match response["choices"][0]["message"]["content"] == tokens(topic).collect::<String>() {
        true => context.count("a buffered chat response is complete"),
        false => {
            context.onlooker.accuse("chat", format!("topic {topic} is incomplete: {response}"))
        }
    }
}

/// Checks that embeddings come from the same model for as long as its worker is a member.
async fn ask_embedding(context: &Context, machine: u64) {
    if context.newest().is_none_or(|view| view.state.reference_model(MODEL).is_none()) {
        return;
    }
    let Some(response) = fetch(context, machine, EMBEDDINGS, json!({})).await else { return };
    let source = response["data"][0]["embedding"][0].as_u64().unwrap_or(0);
    let first = *context.ledger().first_embedder.get_or_insert(source);
    let is_member = |id| context.newest().is_some_and(|view| view.state.node(NodeId(id)).is_some());
    if source == first {
        context.count("an embedding is of the reference model");
    } else if is_member(first) && is_member(source) {
        let detail = format!("embeddings came from the models of nodes {first} and {source}");
        context.onlooker.accuse("chat", detail);
    }
}

async fn ask_streamed(context: &Context, machine: u64, topic: u64) {
    let messages = json!([{ "role": "user", "content": topic.to_string() }]);
    let body = json!({ "model": MODEL, "messages": messages, "stream": true, "deadline_s": 30 });
    let sent = context.operator.send(machine, CHAT, Some(body.to_string().into()));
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
