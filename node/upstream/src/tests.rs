//! Tests of the engine and the relay against a loopback HTTP server.

mod probes;

use super::*;
use atelier_engine::port::{Engine, EngineError, EngineState, Output, Work};
use atelier_net::channel_pool::Lines;
use atelier_net::grpc_server::grpc_server;
use atelier_net::system::TonicDial;
use atelier_ports::relay::{Attachment, RELAY_REQUEST_BYTES_MAX, Relay, Relays};
use atelier_proto::peer::v1::relay_request::Endpoint;
use atelier_proto::peer::v1::relay_verdict::Outcome;
use atelier_proto::peer::v1::worker_frame::Frame;
use atelier_proto::peer::v1::{OriginFrame, RelayRequest, RelayTicket, RelayVerdict, origin_frame};
use atelier_state::NodeId;
use atelier_state::lease::FencingToken;
use axum::Router;
use axum::body::Body;
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Redirect;
use axum::routing::{get, post};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;

const WORKER: u64 = 1;
const OTHER: u64 = 2;
const RELAY: u64 = 7;

/// A worker, and a second node that serves the same relays over gRPC.
struct Rig {
    engine: Arc<UpstreamEngine>,
    relays: Arc<Relays>,
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    (listener, url)
}

fn listing(owner: &str, names: &[&str]) -> Router {
    let data: Vec<_> = names.iter().map(|id| json!({ "id": id, "owned_by": owner })).collect();
    let list = json!({ "data": data }).to_string();
    let lookup = Router::new().route("/v1/models/{model}", get(async || "{}"));
    lookup.route("/v1/models", get(async move || list.clone()))
}

fn chat(handler: axum::routing::MethodRouter) -> Router {
    listing("llamacpp", &["own.gguf"]).route("/v1/chat/completions", handler)
}

impl Rig {
    async fn new(server: Router, settings: UpstreamSettings) -> Rig {
        Rig::in_cluster("c", server, settings).await
    }

    async fn in_cluster(cluster: &str, server: Router, settings: UpstreamSettings) -> Rig {
        let (listener, url) = listen().await;
        tokio::spawn(axum::serve(listener, server).into_future());
        let settings = UpstreamSettings { url, serves: "chat".to_owned(), ..settings };
        let upstream = Upstream::open(settings).expect("a client");
        tokio::spawn(upstream.clone().run(CancellationToken::new()));
        let (relays, (listener, address)) = (Arc::<Relays>::default(), listen().await);
        let service = RelayService { cluster: "c".to_owned(), relays: relays.clone() }.server();
        let incoming = TcpIncoming::from(listener);
        tokio::spawn(grpc_server().add_service(service).serve_with_incoming(incoming));
        let origins = Origins {
            cluster: cluster.to_owned(),
            node: NodeId(WORKER),
            relays: relays.clone(),
            lines: Arc::new(Lines::new(Arc::new(TonicDial))),
            address_of: Box::new(move |_| Some(address.clone())),
        };
        let engine = Arc::new(UpstreamEngine { upstream, origins });
        let is_checked = |state: &EngineState| !matches!(state, EngineState::Loading { .. });
        engine.ready().wait_for(is_checked).await.expect("the engine lives");
        Rig { engine, relays }
    }

    fn state(&self) -> EngineState {
        self.engine.ready().borrow().clone()
    }

    fn start(&self, origin: u64) -> JoinHandle<Result<Vec<Output>, EngineError>> {
        let ticket = RelayTicket { origin, relay: RELAY, path: String::new() };
        let work = Work {
            work: 1,
            token: Some(FencingToken(5)),
            kind: atelier_ports::relay::RELAY_KIND.to_owned(),
            parameters: ticket.encode_to_vec().into(),
            inputs: Default::default(),
            lora_paths: Default::default(),
            checkpoint_steps: 0,
            resume: None,
        };
        let (engine, (events, _)) = (self.engine.clone(), mpsc::channel(1));
        tokio::spawn(async move { engine.run(work, events, CancellationToken::new()).await })
    }
}

async fn request(relay: &mut Relay, body: Bytes) -> Attachment {
    let attempt = relay.next_attempt().await;
    let request =
        RelayRequest { endpoint: Endpoint::ChatCompletions.into(), body, is_continuation: false };
    let frame = Some(origin_frame::Frame::Request(request));
    attempt.worker.send(OriginFrame { frame }).await.expect("the worker waits");
    attempt
}

/// Returns the status, the body and the failure, if there is one.
async fn response(attempt: &mut Attachment) -> (u32, Vec<u8>, Option<String>) {
    let (mut status, mut body) = (0, Vec::new());
    loop {
        match attempt.frames.next().await.and_then(|frame| frame.frame).expect("a frame") {
            Frame::Head(head) => status = head.status,
            Frame::Data(data) => body.extend_from_slice(&data),
            Frame::End(_) => return (status, body, None),
            Frame::Failure(reason) => return (status, body, Some(reason)),
            other => panic!("unexpected frame: {other:?}"),
        }
    }
}

async fn decide(attempt: Attachment, outcome: Outcome) {
    let verdict = RelayVerdict { outcome: outcome.into(), reason: "why".to_owned(), tokens: 0 };
    let frame = Some(origin_frame::Frame::Verdict(verdict));
    attempt.worker.send(OriginFrame { frame }).await.expect("the worker waits");
}

#[test]
fn a_url_may_end_with_v1_and_has_no_credentials() {
    for url in ["http://a:1", "http://a:1/", "http://a:1/v1", "http://a:1/v1/"] {
        assert_eq!(base_url(url).as_deref(), Some("http://a:1"));
    }
    assert_eq!(base_url("https://a/llm/v1").as_deref(), Some("https://a/llm"));
    assert_eq!(base_url("http://v1").as_deref(), Some("http://v1"));
    for url in ["a:1", "ftp://a", "http://u:p@a", "http://a?key=1", "http://"] {
        assert_eq!(base_url(url), None, "{url}");
    }
}

#[tokio::test]
async fn the_model_comes_from_the_list() {
    let no_list = Router::new().route("/health", get(async || ()));
    let refuses_the_voice = post(async || StatusCode::BAD_REQUEST);
    let refuses_the_model = post(async || (StatusCode::BAD_REQUEST, "invalid_model"));
    let cases = [
        (listing("vllm", &["a", "chat"]), "", Some("chat")),
        (listing("sglang", &["a"]), "", Some("a")),
        (listing("other", &["a", "b"]), "b", Some("b")),
        (listing("vllm", &["a", "b"]), "", None),
        (listing("vllm", &["a"]), "unlisted", None),
        (no_list.clone(), "", None),
        (no_list.clone().route("/v1/audio/speech", refuses_the_model), "", None),
        (no_list.route("/v1/audio/speech", refuses_the_voice), "", Some("chat")),
        (Router::new(), "", None),
    ];
    for (server, model, expected) in cases {
        let settings = UpstreamSettings { model: model.into(), ..Default::default() };
        let target = Rig::new(server, settings).await.engine.upstream.target();
        assert_eq!(target.as_ref().map(|it| it.listing.model.as_str()), expected);
    }
}

#[tokio::test]
async fn the_largest_request_and_its_response_cross_both_kinds_of_relay() {
    let echo = post(async |body: Bytes| body).layer(DefaultBodyLimit::disable());
    let rig = Rig::new(chat(echo), UpstreamSettings::default()).await;
    let body = Bytes::from(vec![b'x'; RELAY_REQUEST_BYTES_MAX]);
    for origin in [WORKER, OTHER] {
        let (mut relay, running) = (rig.relays.open(RELAY), rig.start(origin));
        let mut attempt = request(&mut relay, body.clone()).await;
        assert_eq!((attempt.attach.token, &*attempt.attach.model), (5, "own.gguf"));
        assert!(response(&mut attempt).await == (200, body.to_vec(), None));
        decide(attempt, Outcome::Done).await;
        assert_eq!(running.await.expect("no panic"), Ok(Vec::new()));
    }
}

#[tokio::test]
async fn the_key_is_sent_and_a_redirect_is_not_followed() {
    let handler = post(async |headers: HeaderMap| {
        assert_eq!(headers["authorization"], "Bearer secret");
        Redirect::to("/v1/models")
    });
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "secret\r\n").expect("it is writable");
    let settings = UpstreamSettings { key_file: file.path().into(), ..Default::default() };
    let embeddings = post(async || r#"{"data":[]}"#);
    let rig = Rig::new(chat(handler).route("/v1/embeddings", embeddings), settings).await;
    let (mut relay, running) = (rig.relays.open(RELAY), rig.start(WORKER));
    let mut attempt = request(&mut relay, Bytes::new()).await;
    assert_eq!(response(&mut attempt).await, (303, Vec::new(), None));
    decide(attempt, Outcome::GiveUp).await;
    assert_eq!(running.await.expect("no panic"), Err(EngineError::Refused("why".to_owned())));
}

#[tokio::test]
async fn a_closed_relay_drops_the_upstream_request() {
    for origin in [WORKER, OTHER] {
        let dropped = CancellationToken::new();
        let token = dropped.clone();
        let endless = post(async move || {
            let guard = token.clone().drop_guard();
            Body::from_stream(stream::poll_fn(move |_| {
                let _held = &guard;
                std::task::Poll::<Option<std::io::Result<Bytes>>>::Pending
            }))
        });
        let rig = Rig::new(chat(endless), UpstreamSettings::default()).await;
        let (mut relay, running) = (rig.relays.open(RELAY), rig.start(origin));
        let mut attempt = request(&mut relay, Bytes::new()).await;
        attempt.frames.next().await.expect("the head");
        drop((attempt, relay));
        assert!(matches!(running.await, Ok(Err(EngineError::Interrupted(_)))));
        dropped.cancelled().await;
        assert!(matches!(rig.start(origin).await, Ok(Err(EngineError::Refused(_)))));
    }
}

#[tokio::test]
async fn a_failed_upstream_is_unavailable_before_the_attempt_ends() {
    let is_down = Arc::new(AtomicBool::new(false));
    let seen = is_down.clone();
    let health = get(async move || match seen.load(Ordering::SeqCst) {
        true => StatusCode::SERVICE_UNAVAILABLE,
        false => StatusCode::OK,
    });
    let set = is_down.clone();
    let broken = post(async move || {
        set.store(true, Ordering::SeqCst);
        Body::from_stream(stream::iter([Err::<Bytes, _>(std::io::Error::other("crash"))]))
    });
    let rig = Rig::new(chat(broken).route("/health", health), UpstreamSettings::default()).await;
    let (mut relay, running) = (rig.relays.open(RELAY), rig.start(WORKER));
    let mut attempt = request(&mut relay, Bytes::new()).await;
    assert!(response(&mut attempt).await.2.is_some());
    decide(attempt, Outcome::Retry).await;
    assert_eq!(running.await.expect("no panic"), Err(EngineError::Failed("why".to_owned())));
    assert!(matches!(rig.state(), EngineState::Unfit(_)));
    assert!(matches!(rig.start(WORKER).await, Ok(Err(EngineError::Unfit(_)))));
    is_down.store(false, Ordering::SeqCst);
    let is_ready = |state: &EngineState| matches!(state, EngineState::Ready(_));
    rig.engine.ready().wait_for(is_ready).await.expect("it recovers");
}

#[tokio::test]
async fn an_unresponsive_upstream_times_out() {
    let settings = UpstreamSettings { timeout_ms: 20, ..Default::default() };
    let rig = Rig::new(chat(post(std::future::pending::<()>)), settings).await;
    let (mut relay, _running) = (rig.relays.open(RELAY), rig.start(WORKER));
    let mut attempt = request(&mut relay, Bytes::new()).await;
    assert_eq!(response(&mut attempt).await.2.as_deref(), Some("the upstream timed out"));
}

#[tokio::test]
async fn a_worker_of_another_cluster_cannot_attach() {
    let rig = Rig::in_cluster("other", listing("vllm", &["a"]), Default::default()).await;
    let _relay = rig.relays.open(RELAY);
    let error = rig.start(OTHER).await.expect("no panic").expect_err("it is refused");
    assert!(error.to_string().ends_with("the cluster `c`, not `other`"), "{error}");
}

#[tokio::test]
async fn relays_that_are_not_read_block_no_other() {
    let long = post(async || Bytes::from(vec![0; 8 << 20]));
    let rig = Rig::new(chat(long), UpstreamSettings::default()).await;
    let mut unread = Vec::new();
    for round in 0..24 {
        let (mut relay, _running) = (rig.relays.open(RELAY), rig.start(OTHER));
        let exchange = async {
            let mut attempt = request(&mut relay, Bytes::new()).await;
            match round % 2 {
                0 => unread.push(attempt),
                _ => assert_eq!(response(&mut attempt).await.1.len(), 8 << 20),
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(60), exchange)
            .await
            .expect("not blocked");
    }
}

#[tokio::test]
async fn a_refusal_takes_the_worker_out_only_if_its_own_request_is_refused_too() {
    for (status, is_misconfigured) in [(401, true), (404, true), (404, false)] {
        let handler = post(async move |body: Bytes| match is_misconfigured || body.is_empty() {
            true => (StatusCode::from_u16(status).expect("a status"), ""),
            false => (StatusCode::OK, r#"{"choices":[{"finish_reason":"length"}]}"#),
        });
        let rig = Rig::new(chat(handler), UpstreamSettings::default()).await;
        let (mut relay, running) = (rig.relays.open(RELAY), rig.start(WORKER));
        let mut attempt = request(&mut relay, Bytes::new()).await;
        assert_eq!(response(&mut attempt).await.2.is_some(), is_misconfigured);
        decide(attempt, Outcome::Retry).await;
        assert_eq!(matches!(running.await, Ok(Err(EngineError::Unfit(_)))), is_misconfigured);
        assert_eq!(matches!(rig.state(), EngineState::Unfit(_)), is_misconfigured);
    }
}
