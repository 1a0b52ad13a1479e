//! What becomes of a job whose client leaves: it ends, unless somebody waits for it, at whichever peer.

use super::*;
use atelier_cluster::peer_service::PeerService;
use atelier_net::system::TonicDial;
use atelier_ports::{DialError, Line, LineError, Purpose};

const DRAW: &str = "/v1/images/generations";

/// The way to one other peer, without a socket.
pub(super) struct Beside(pub(super) Line);

impl Dial for Beside {
    fn line(&self, _address: &str, _purpose: Purpose) -> Result<Line, DialError> {
        Ok(self.0.clone())
    }
}

/// What a door's peer answers to others.
pub(super) fn answers(door: &Door) -> Arc<dyn Dial> {
    let service = PeerService::new(door.gateway.peer_service_parts(door.board.clone()));
    let service = service.server();
    Arc::new(Beside(Line::new(tower::service_fn(move |call| {
        let answered = service.clone().oneshot(call);
        async move { answered.await.map_err(LineError::new) }
    }))))
}

/// Two peers of one cluster, of which the first one reaches the second, if at all.
fn doors(reaches: bool) -> (Door, Door) {
    let second = door();
    let other = (NodeId(2), "http://127.0.0.1:1".to_owned());
    second.log.status.send_modify(|status| status.addresses.extend([other]));
    let dial = if reaches { answers(&second) } else { Arc::new(TonicDial) };
    (door_of(world_of(second.log.clone(), dial)), second)
}

/// A call under one key.
fn call() -> HttpRequest<Body> {
    with(post(DRAW, &json!({ "prompt": "a cat" })), "idempotency-key", "k")
}

/// Calls, and leaves after some seconds.
async fn called_and_left(door: &Door, call: HttpRequest<Body>, seconds: u64) {
    let left = tokio::time::timeout(Duration::from_secs(seconds), door.send(call)).await;
    assert!(left.is_err(), "nobody draws");
}

async fn seconds(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// How many jobs there are, and how many of them were cancelled.
fn jobs(door: &Door) -> (usize, usize) {
    (door.jobs(), door.log.view.borrow().state.cancelled_count())
}

#[tokio::test(start_paused = true)]
async fn the_time_to_call_again_counts_from_the_last_leaving() {
    let door = door();
    called_and_left(&door, call(), 1).await;
    seconds(1).await;
    called_and_left(&door, call(), 1).await;
    seconds(2).await;
    assert_eq!(jobs(&door), (1, 0), "five seconds after the first one has come");
    seconds(2).await;
    assert_eq!(jobs(&door), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_repeats_its_call_again_and_again_has_longer_for_it() {
    let door = door();
    let again =
        |tries| with(post(DRAW, &json!({ "prompt": "a cat" })), "x-stainless-retry-count", tries);
    for (tries, pause) in [("0", 0), ("1", 1), ("2", 2), ("3", 4), ("4", 8)] {
        called_and_left(&door, again(tries), 1).await;
        seconds(pause).await;
        assert_eq!(jobs(&door), (1, 0), "after try {tries}");
    }
    seconds(10).await;
    assert_eq!(jobs(&door), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_was_asked_for_alone_is_no_repeats_to_end() {
    let door = door();
    let alone = post(DRAW, &json!({ "prompt": "a cat", "async": true }));
    let told = door.send(with(alone, "idempotency-key", "k")).await;
    assert_eq!(told.status, StatusCode::ACCEPTED);
    called_and_left(&door, call(), 1).await;
    seconds(10).await;
    assert_eq!(jobs(&door), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_job_goes_on_whose_client_went_to_another_peer_and_ends_with_it_there() {
    let (first, second) = doors(true);
    called_and_left(&first, call(), 1).await;
    called_and_left(&second, call(), 9).await;
    assert_eq!(jobs(&first), (1, 0), "the first peer has heard of the other's client");
    seconds(2).await;
    let told = second.drawn(call()).await;
    assert_eq!((told.status, jobs(&first)), (StatusCode::OK, (1, 0)), "{:?}", told.body);

    let dog = || with(post(DRAW, &json!({ "prompt": "a dog" })), "idempotency-key", "d");
    called_and_left(&first, dog(), 1).await;
    called_and_left(&second, dog(), 9).await;
    seconds(4).await;
    assert_eq!(jobs(&first), (2, 1), "nobody waits for it any more");
}

/// A proxy brings the call to another peer when its first one has died, and then its client leaves.
#[tokio::test(start_paused = true)]
async fn a_job_that_a_proxy_brings_again_ends_with_its_client() {
    for path in [DRAW, "/sdapi/v1/txt2img"] {
        let (dead, second) = doors(false);
        let call = || with(post(path, &json!({ "prompt": "a cat" })), "x-atelier-request-id", "r");
        let mut first = Box::pin(dead.send(call()));
        let left = tokio::time::timeout(Duration::from_secs(1), &mut first).await;
        assert!(left.is_err(), "nobody draws");
        called_and_left(&second, call(), 1).await;
        seconds(20).await;
        assert_eq!(jobs(&second), (1, 1), "{path}");
        // Not dropped before: its peer is dead, and calls nothing off.
        drop(first);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_goes_on_that_somebody_asks_for_alone_at_another_peer() {
    let alone = post(DRAW, &json!({ "prompt": "a cat", "async": true }));
    let own = post("/api/v1/jobs", &json!({ "prompt": "a cat" }));
    for alone in [alone, own] {
        let (first, second) = doors(true);
        called_and_left(&first, call(), 1).await;
        let told = second.send(with(alone, "idempotency-key", "k")).await;
        assert_eq!(told.status, StatusCode::ACCEPTED);
        seconds(10).await;
        assert_eq!(jobs(&first), (1, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_was_called_off_is_drawn_anew_under_its_key() {
    let door = door();
    called_and_left(&door, call(), 1).await;
    seconds(4).await;
    assert_eq!(jobs(&door), (1, 1));
    let told = door.drawn(call()).await;
    assert_eq!((told.status, jobs(&door)), (StatusCode::OK, (2, 1)), "{:?}", told.body);
    let again = door.send(call()).await;
    assert_eq!(again.header("x-job-id"), told.header("x-job-id"), "from now on it is that one");
    let other = with(post(DRAW, &json!({ "prompt": "a dog" })), "idempotency-key", "k");
    assert_eq!(door.send(other).await.status, StatusCode::UNPROCESSABLE_ENTITY);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_never_waits_long_enough_is_told_so_in_the_end() {
    let door = door();
    let key = "k".repeat(128);
    let call = || with(post(DRAW, &json!({ "prompt": "a cat" })), "idempotency-key", &key);
    for _ in 0..16 {
        called_and_left(&door, call(), 1).await;
        seconds(4).await;
    }
    assert_eq!(jobs(&door), (16, 16));
    let told = door.send(call()).await;
    assert_eq!(told.status, StatusCode::CONFLICT);
    assert!(String::from_utf8_lossy(&told.body).contains("use a new key"), "{:?}", told.body);
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_a_job_that_a_cut_off_peer_calls_off_has_the_picture_all_the_same() {
    for (path, body) in [
        (DRAW, json!({ "prompt": "a cat" })),
        (DRAW, json!({ "prompt": "a cat", "stream": true })),
        ("/sdapi/v1/txt2img", json!({ "prompt": "a cat" })),
    ] {
        let (first, second) = doors(false);
        let call = || with(post(path, &body), "idempotency-key", "k");
        called_and_left(&first, call(), 1).await;
        let draw = async {
            seconds(6).await;
            assert_eq!(jobs(&second), (2, 1), "{path}: called off and begun anew");
            second.draw().await;
        };
        let told = tokio::select! {
            told = second.send(call()) => told,
            () = draw => panic!("the worker never ends"),
        };
        let text = String::from_utf8_lossy(&told.body);
        assert!(told.status == StatusCode::OK && !text.contains("event: error"), "{path}: {text}");
        assert_eq!(jobs(&second), (2, 1), "{path}");
    }
}
