//! What the listeners of whole peers do when one leaves, and when too much is sent.

use super::*;
use atelier_testing::polling::until;
use axum::body::Body;
use axum::http::Request;
use bytes::Bytes;
use futures_util::future::select_all;
use futures_util::{StreamExt, stream};
use std::convert::Infallible;
use tokio::task::JoinHandle;
use tower::ServiceExt;

fn door_of(one: &Running) -> SocketAddr {
    one.peer.http_address().expect("it listens")
}

/// Pauses the queue, and has a blocking call and a stream wait at a peer.
async fn held_at(one: &Running, peers: usize) -> [JoinHandle<String>; 2] {
    let state = || one.peer.raft().view().borrow().state.clone();
    let drawing = || state().nodes().filter(|(_, node)| node.slots > 0).count();
    until("all draw", async || state().features() == FEATURES && drawing() == peers).await;
    let paused = ask(door_of(one), "POST /api/v1/queue/pause", "{}").await;
    assert!(paused.starts_with("HTTP/1.1 200"), "{paused}");
    let calls = [
        ("POST /api/v1/jobs", r#"{"prompt": "a cat", "wait": true}"#),
        ("POST /v1/images/generations", r#"{"prompt": "a cat", "stream": true}"#),
    ];
    let held = calls.map(|(call, body)| tokio::spawn(ask(door_of(one), call, body)));
    until("both are accepted", async || state().queued_count() == 2).await;
    held
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_leaves_answers_the_calls_that_it_holds() {
    let data = TempDir::new().expect("a directory");
    let mut running = cluster(&data, 3).await;
    let mut leaves = running.remove(leader(&running));
    leaves.peer.shutdown.hold_ms = 600_000;
    let [blocking, streaming] = held_at(&leaves, 3).await;
    let (id, view) = (NodeId(leaves.config.node), running[0].peer.raft().view());
    let resume = async {
        let has_left = async || view.borrow().state.node(id).is_some_and(|node| node.slots == 0);
        until("it draws no more", has_left).await;
        ask(door_of(&running[0]), "POST /api/v1/queue/resume", "{}").await;
    };
    tokio::join!(stop(leaves), resume);
    let told = blocking.await.expect("an answer");
    assert!(told.contains(r#""phase":"succeeded""#), "{told}");
    let told = streaming.await.expect("an answer");
    assert!(told.contains("event: image_generation.completed"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_stays_until_its_answers_were_read() {
    let data = TempDir::new().expect("a directory");
    let mut peer = cluster(&data, 1).await.remove(0).peer;
    peer.shutdown.hold_ms = 600_000;
    let call = Request::get("/api/v1/queue").body(Body::empty()).expect("a call");
    let unread = atelier_http::router(peer.servers.front.clone()).oneshot(call).await;
    let mut leaves = tokio::spawn(peer.stop());
    tokio::time::timeout(Duration::from_secs(3), &mut leaves).await.expect_err("it stays");
    drop(unread);
    tokio::time::timeout(SOON, leaves).await.expect("nobody needs it").expect("it has left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_that_was_just_given_out_outlives_the_leaving() {
    let data = TempDir::new().expect("a directory");
    let one = cluster(&data, 1).await.remove(0);
    let wanted = r#"{"prompt": "a cat", "response_format": "url"}"#;
    let asked = std::time::Instant::now();
    let told = ask(door_of(&one), "POST /v1/images/generations", wanted).await;
    assert!(told.contains("/images/0"), "{told}");
    stop(one).await;
    assert!(asked.elapsed() >= Duration::from_secs(3), "it left after {:?}", asked.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_held_no_longer_than_configured_and_not_where_nobody_else_draws() {
    for (peers, hold_ms) in [(3, 100), (1, 600_000)] {
        let data = TempDir::new().expect("a directory");
        let mut running = cluster(&data, peers).await;
        let mut leaves = running.remove(0);
        leaves.peer.shutdown.hold_ms = hold_ms;
        let held = held_at(&leaves, peers as usize).await;
        stop(leaves).await;
        for call in held {
            let told = call.await.expect("an answer");
            assert!(told.contains("this node is shutting down"), "{told}");
        }
    }
}

/// Submits a prompt that no server takes. The task returns all that its WebSocket receives.
async fn followed_at(one: &Running) -> JoinHandle<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let state = || one.peer.raft().view().borrow().state.clone();
    let drawing = || state().nodes().filter(|(_, node)| node.slots > 0).count();
    until("all draw", async || state().features() == FEATURES && drawing() == 3).await;

    let prompt = r#"{"prompt": {"1": {"class_type": "SaveImage"}}, "client_id": "me"}"#;
    for (call, body) in
        [("PUT /api/v1/pools/studio", r#"{"protocol": "comfyui"}"#), ("POST /prompt", prompt)]
    {
        let response = ask(door_of(one), call, body).await;
        assert!(response.starts_with("HTTP/1.1 20"), "{response}");
    }

    let handshake = "GET /ws?clientId=me HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\n\
                     Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                     Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    let mut socket = tokio::net::TcpStream::connect(door_of(one)).await.expect("it listens");
    socket.write_all(handshake.as_bytes()).await.expect("it takes the request");
    let jobs = &one.peer.servers.front.gateway.jobs;
    until("the socket follows the prompt", async || jobs.has_followed_prompts()).await;

    tokio::spawn(async move {
        let mut received = Vec::new();
        socket.read_to_end(&mut received).await.expect("the node closes it");
        String::from_utf8_lossy(&received).into_owned()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stays_for_the_prompt_of_a_socket_and_then_for_its_history() {
    let data = TempDir::new().expect("a directory");
    let mut running = cluster(&data, 3).await;
    let mut leaves = running.remove(leader(&running));
    leaves.peer.shutdown.hold_ms = 3_000;
    let door = door_of(&leaves);
    let mut socket = followed_at(&leaves).await;

    let client = async {
        let beyond_hold = Duration::from_secs(4);
        tokio::time::timeout(beyond_hold, &mut socket).await.expect_err("it stays open");
        let refused = ask(door, "POST /api/v1/jobs", r#"{"prompt": "a cat"}"#).await;
        assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");

        ask(door_of(&running[0]), "POST /interrupt", "{}").await;
        let events = socket.await.expect("it has ended");
        assert!(events.contains("execution_interrupted"), "{events}");
        let history = ask(door, "GET /history", "").await;
        assert!(history.starts_with("HTTP/1.1 200"), "{history}");
    };
    tokio::join!(stop(leaves), client);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_is_held_no_longer_than_configured() {
    let data = TempDir::new().expect("a directory");
    let mut running = cluster(&data, 3).await;
    let mut leaves = running.remove(leader(&running));
    leaves.peer.shutdown.hold_ms = 100;
    leaves.peer.shutdown_sockets_ms = 100;
    let _socket = followed_at(&leaves).await;

    stop(leaves).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_raft_that_never_end_are_bounded_and_keep_no_other_machine_out() {
    const BYTES: u32 = 8 << 20;
    let data = TempDir::new().expect("a directory");
    let running = cluster(&data, 3).await;
    // Its head is part of it, so the last bytes never come.
    let mut message = vec![0; BYTES as usize];
    message[1..5].copy_from_slice(&BYTES.to_be_bytes());
    let message = Bytes::from(message);
    let flood = (0..49).map(|key| {
        let body = stream::iter([Ok::<_, Infallible>(message.clone())]).chain(stream::pending());
        let call = Request::post("/atelier.peer.v1.Raft/Heartbeat").header("authorization", key);
        let call = call.body(Body::from_stream(body)).expect("a call");
        Box::pin(running[0].peer.routes().oneshot(call))
    });
    let first = tokio::time::timeout(SOON, select_all(flood)).await;
    let (refused, _, _held) = first.expect("no more than 384 MiB of one machine's are taken");
    let status = tonic::Status::from_header_map(refused.expect("an answer").headers());
    assert_eq!(status.expect("a status").code(), tonic::Code::Unavailable);
    let (job, _) = watched(&running[0], &submit(&running[0], 7).await).await;
    assert_eq!(
        bytes(&running[0], &job.artifacts[0].digest).await.len() as u64,
        job.artifacts[0].bytes
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_are_small_and_one_machine_has_so_many_open() {
    let data = TempDir::new().expect("a directory");
    let one = cluster(&data, 1).await.remove(0);
    let mut flooder = HealthClient::new(one.peer.routes());
    let long = flooder.check(HealthCheckRequest { service: "a".repeat(2_000) }).await;
    assert_eq!(long.expect_err("no service has such a name").code(), tonic::Code::OutOfRange);
    let mut open = Vec::new();
    for _ in 0..6_144 {
        open.push(flooder.watch(HealthCheckRequest::default()).await.expect("there is room"));
    }
    let more = flooder.watch(HealthCheckRequest::default()).await;
    assert_eq!(more.expect_err("it has its part").code(), tonic::Code::ResourceExhausted);

    let address = format!("http://{}", one.peer.grpc_address().expect("it listens"));
    let channel = tonic::transport::Endpoint::from_shared(address).expect("a URL").connect_lazy();
    let other = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    other.expect("another machine is answered");
}
