//! Health checks and probes, without sockets and under a paused clock.

use super::*;
use atelier_ports::Line;
use serde_json::Value;
use std::sync::atomic::AtomicU32;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::codegen::http::{Request, Response};
use tower::ServiceExt;

/// Starts checking a server that, like vLLM, has a list and no lookup.
async fn checked(server: Router) -> Arc<Upstream> {
    let list = get(async || r#"{"data":[{"id":"own","owned_by":"vllm"}]}"#);
    let service = server.route("/v1/models", list).into_service();
    let service = service.map_request(|request: Request<tonic::body::Body>| request);
    let service = service.map_response(|it: Response<Body>| it.map(tonic::body::Body::new));
    let settings = UpstreamSettings { url: "http://upstream".to_owned(), ..Default::default() };
    let line = Line::new(service.map_err(|never| match never {}));
    let upstream = Upstream::open_over(settings, Some(line)).expect("a client");
    tokio::spawn(upstream.clone().run(CancellationToken::new()));
    sleep(Duration::from_secs(1)).await;
    upstream
}

fn embedder(vector: [i8; 2]) -> Router {
    let body = json!({ "data": [{ "embedding": vector }] }).to_string();
    Router::new().route("/v1/embeddings", post(async move || body.clone()))
}

#[tokio::test(start_paused = true)]
async fn a_healthy_server_that_refuses_the_worker_is_not_ready() {
    for (status, remedy) in [(401, "upstream_key_file"), (404, "upstream_model"), (500, "log")] {
        let refusal = post(async move || StatusCode::from_u16(status).expect("a status"));
        let server = Router::new().route("/v1/{*endpoint}", refusal);
        let state = checked(server).await.server.state().borrow().clone();
        assert!(matches!(&state, EngineState::Unfit(why) if why.contains(remedy)), "{state:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn continuation_depends_on_what_the_server_does_and_not_on_its_name() {
    for (continued, expected) in [(" c d", true), ("a b c d", false), ("", false)] {
        let handler = post(async move |body: Bytes| {
            let body: Value = serde_json::from_slice(&body).expect("JSON");
            let text = if body["messages"][1].is_null() { "a b c d" } else { continued };
            let chunk =
                json!({ "choices": [{ "delta": { "content": text }, "finish_reason": "stop" }] });
            if body["stream"] == true { format!("data: {chunk}\n\n") } else { chunk.to_string() }
        });
        let upstream = checked(Router::new().route("/v1/chat/completions", handler)).await;
        assert_eq!(upstream.target().expect("ready").can_continue.get(), Some(&expected));
    }
}

#[tokio::test(start_paused = true)]
async fn models_with_one_name_differ_by_their_embeddings() {
    let label = async |vector| checked(embedder(vector)).await.target().expect("ready").label();
    assert_eq!(label([1, -1]).await, label([2, -3]).await);
    assert_ne!(label([1, -1]).await, label([-1, 1]).await);
    let looked_up = checked(embedder([1, -1]).route("/v1/models/own", get(async || "{}"))).await;
    looked_up.take_fingerprint().await;
    assert_eq!(looked_up.target().expect("ready").label(), label([1, -1]).await);
}

#[tokio::test(start_paused = true)]
async fn requests_are_abandoned_only_when_two_checks_in_a_row_get_no_response() {
    for (hung_checks, later, is_abandoned) in [(1, 200, false), (0, 503, false), (2, 200, true)] {
        let checks = Arc::new(AtomicU32::new(0));
        let health = get(async move || match checks.fetch_add(1, Ordering::SeqCst) {
            0 => StatusCode::OK,
            check if check <= hung_checks => std::future::pending().await,
            _ => StatusCode::from_u16(later).expect("a status"),
        });
        let upstream = checked(embedder([1, 1]).route("/health", health)).await;
        let ended = timeout(Duration::from_secs(330), upstream.server.timed_out()).await;
        assert_eq!(ended.is_ok(), is_abandoned, "{hung_checks} checks, then {later}");
    }
}

#[tokio::test]
async fn a_key_file_may_be_in_utf16_but_not_in_a_code_page() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let read = async |bytes: &[u8]| {
        std::fs::write(&file, bytes).expect("it is writable");
        crate::health::authorization(file.path()).await
    };
    assert_eq!(read(b"\xff\xfek\0\r\0\n\0").await.expect("a key")["authorization"], "Bearer k");
    assert!(read(b"k\xe9").await.is_err());
}
