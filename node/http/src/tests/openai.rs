//! `/v1`.

use super::*;
use atelier_engine::port::Preview;
use atelier_state::Expire;

const DRAW: &str = "/v1/images/generations";

fn again(body: &Value, count: &str) -> HttpRequest<Body> {
    with(post(DRAW, body), "x-stainless-retry-count", count)
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_tried_without_end_takes_its_job_along() {
    let door = door();
    let call = door.send(again(&json!({ "prompt": "a cat" }), &u32::MAX.to_string()));
    let left = tokio::time::timeout(Duration::from_secs(1), call).await;
    assert!(left.is_err(), "nobody draws");
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(door.log.view.borrow().state.queued_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn pictures_come_as_bytes_or_as_addresses_that_work() {
    let door = door();
    let body =
        json!({ "prompt": "a cat", "n": 2, "size": "64x64", "seed": 5, "model": "dall-e-2" });
    let told = door.drawn(post(DRAW, &body)).await;
    assert_eq!(told.status, StatusCode::OK, "{:?}", told.body);
    let answer = told.json();
    assert_eq!(answer["data"].as_array().map(Vec::len), Some(2));
    assert!(answer["data"][0]["b64_json"].is_string() && answer["created"].is_u64());
    assert!(!told.header("x-request-id").is_empty());
    assert_eq!(told.header("x-ratelimit-limit-requests"), "100000");
    assert_eq!(told.header("x-ratelimit-remaining-requests"), "100000");
    assert_eq!(told.header("ratelimit"), "\"queue\";r=100000");
    let body = json!({ "prompt": "a cat", "response_format": "url" });
    let told = door.drawn(with(post(DRAW, &body), "host", "draw.lan:7860")).await;
    let url = told.json()["data"][0]["url"].as_str().expect("an address").to_owned();
    let path = url.strip_prefix("http://draw.lan:7860").expect("absolute");
    let picture = door.get(path).await;
    assert_eq!((picture.status, picture.header("content-type")), (StatusCode::OK, "image/png"));
}

#[tokio::test(start_paused = true)]
async fn pictures_come_in_the_format_that_is_asked_for() {
    use base64::Engine as _;
    let door = door();
    for (format, head) in [("jpeg", &b"\xff\xd8\xff"[..]), ("webp", b"RIFF"), ("png", b"\x89PNG")] {
        let body = json!({ "prompt": "a cat", "output_format": format, "output_compression": 80 });
        let told = door.drawn(post(DRAW, &body)).await.json();
        assert_eq!((&told["output_format"], &told["size"]), (&json!(format), &json!("32x16")));
        let sent = told["data"][0]["b64_json"].as_str().expect("base64");
        let sent = base64::engine::general_purpose::STANDARD.decode(sent).expect("base64");
        assert!(sent.starts_with(head), "{format}");
        let tells = |picture: &[u8]| {
            // In UTF-16 where the format has EXIF alone.
            let text: Vec<u8> = picture.iter().copied().filter(|byte| *byte != 0).collect();
            String::from_utf8_lossy(&text).contains("Sampler: Euler")
        };
        assert!(tells(&sent), "{format}: how to draw it again stands in it");
        let body = json!({ "prompt": "a cat", "output_format": format, "response_format": "url" });
        let told = door.drawn(post(DRAW, &body)).await.json();
        let picture = door.get(told["data"][0]["url"].as_str().expect("an address")).await;
        assert_eq!(picture.header("content-type"), format!("image/{format}"));
        assert!(picture.body.starts_with(head) && tells(&picture.body), "{format}");
    }
    let path = format!("/api/v1/artifacts/{}?format=gif", Digest([1; 32]));
    assert_eq!(door.get(&path).await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test(start_paused = true)]
async fn faults_are_told_in_the_librarys_shape() {
    let door = door();
    let check = async |body: Value, param: &str| {
        let told = door.post(DRAW, &body).await;
        let error = &told.json()["error"];
        assert_eq!((told.status, &error["param"]), (StatusCode::BAD_REQUEST, &json!(param)));
        assert_eq!(error["type"], "invalid_request_error");
        assert_eq!(told.header("x-should-retry"), "false");
    };
    check(json!({}), "prompt").await;
    check(json!({ "prompt": "a cat", "n": 0 }), "n").await;
    check(json!({ "prompt": "a cat", "size": "large" }), "size").await;
    check(json!({ "prompt": "a cat", "size": "5000x512" }), "size").await;
    check(json!({ "prompt": "a cat", "output_format": "svg" }), "output_format").await;
    check(json!({ "prompt": "a cat", "output_compression": 101 }), "output_compression").await;
    check(json!({ "prompt": "a cat", "background": "transparent" }), "background").await;
    door.log.status.send_modify(|status| (status.is_leader, status.leader) = (false, None));
    let none = ProposeError::NotLeader { leader: None };
    *door.log.failure.lock().expect("no panic") = Some(none);
    let told = door.post(DRAW, &json!({ "prompt": "a cat" })).await;
    assert_eq!(told.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!((told.header("x-should-retry"), told.header("retry-after")), ("true", "1"));
    assert_eq!(told.json()["error"]["type"], "server_error");
}

#[tokio::test(start_paused = true)]
async fn a_missed_deadline_is_a_timeout_that_no_repeat_mends() {
    let door = door().risen();
    let body = json!({ "prompt": "a cat", "deadline_s": 1 });
    let expires = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let state = door.log.view.borrow().state.clone();
        let (&job, accepted) = state.jobs().next().expect("the job");
        let finished_ms = accepted.submit.deadline_ms;
        door.log.apply(&[Command::Expire(Expire { job, finished_ms })]);
    };
    let (told, ()) = tokio::join!(door.post(DRAW, &body), expires);
    assert_eq!(told.status, StatusCode::GATEWAY_TIMEOUT);
    assert_eq!(told.json()["error"]["code"], "deadline_missed");
    assert_eq!(told.header("x-should-retry"), "false");
    let job = door.get(&format!("/api/v1/jobs/{}", told.header("x-job-id"))).await;
    assert_eq!(job.json()["error_code"], "deadline_missed");
}

#[tokio::test(start_paused = true)]
async fn equal_calls_are_two_jobs_and_a_retry_gets_none_that_was_delivered() {
    let door = door();
    let body = json!({ "prompt": "a cat" });
    let (first, second) = tokio::select! {
        both = async { tokio::join!(door.send(again(&body, "0")), door.send(again(&body, "0"))) } => both,
        () = door.draw() => panic!("the worker never ends"),
    };
    assert_eq!(door.jobs(), 2, "each has its own picture");
    assert_ne!(first.header("x-job-id"), second.header("x-job-id"));
    let repeated = door.drawn(again(&body, "1")).await;
    assert_eq!((repeated.status, door.jobs()), (StatusCode::OK, 3), "{:?}", repeated.body);
    let other = json!({ "prompt": "a dog" });
    let other = door.drawn(again(&other, "1")).await;
    assert_eq!((other.status, door.jobs()), (StatusCode::OK, 4), "there was nothing to repeat");
}

#[tokio::test(start_paused = true)]
async fn a_repeat_takes_over_the_job_whose_call_was_lost() {
    let door = door();
    let body = json!({ "prompt": "a cat" });
    let lost = door.send(again(&body, "0"));
    assert!(tokio::time::timeout(Duration::from_millis(100), lost).await.is_err());
    tokio::time::sleep(Duration::from_secs(1)).await;
    let told = door.drawn_later(again(&body, "1")).await;
    assert_eq!((told.status, door.jobs()), (StatusCode::OK, 1), "{:?}", told.body);
}

/// Sends calls that their clients give up.
async fn lost(door: &Door, calls: Vec<HttpRequest<Body>>) {
    let calls = futures_util::future::join_all(calls.into_iter().map(|call| door.send(call)));
    assert!(tokio::time::timeout(Duration::from_millis(100), calls).await.is_err());
}

/// The jobs of calls that are sent together while a worker draws.
async fn jobs_of(door: &Door, calls: Vec<HttpRequest<Body>>) -> BTreeSet<String> {
    let count = calls.len();
    let calls = futures_util::future::join_all(calls.into_iter().map(|call| door.send(call)));
    let draw = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        door.draw().await;
    };
    let told = tokio::select! {
        told = calls => told,
        () = draw => panic!("the worker never ends"),
    };
    assert!(told.iter().all(|told| told.status == StatusCode::OK), "{:?}", told[0].body);
    let jobs: BTreeSet<_> = told.iter().map(|told| told.header("x-job-id").to_owned()).collect();
    assert_eq!(jobs.len(), count, "each has its own picture");
    jobs
}

#[tokio::test(start_paused = true)]
async fn equal_calls_that_are_repeated_together_have_a_job_each() {
    let door = door();
    let body = json!({ "prompt": "a cat" });
    let calls = |count: usize, tries| (0..count).map(|_| again(&body, tries)).collect::<Vec<_>>();
    lost(&door, calls(3, "0")).await;
    assert_eq!(door.jobs(), 3);
    lost(&door, calls(3, "1")).await;
    assert_eq!(door.jobs(), 3, "each took over one that was nobody's");
    let drawn = jobs_of(&door, calls(3, "2")).await;
    assert_eq!((drawn.len(), door.jobs()), (3, 3), "and its next try has one again");
    let others = jobs_of(&door, calls(2, "2")).await;
    assert!(others.is_disjoint(&drawn), "those that have ended were others'");
    let again = jobs_of(&door, calls(5, "3")).await;
    assert_eq!((again.len(), door.jobs()), (5, 10), "a later try changes nothing");
}

#[tokio::test(start_paused = true)]
async fn a_repeat_leaves_a_job_to_the_call_that_waits_for_it() {
    let door = door();
    let body = json!({ "prompt": "a cat" });
    let calls = ["0", "1", "1"].map(|tries| again(&body, tries));
    assert_eq!(jobs_of(&door, calls.into()).await.len(), 3);
    let aside = json!({ "prompt": "a cat", "async": true });
    let mut jobs = BTreeSet::new();
    for tries in ["0", "1", "1"] {
        jobs.insert(door.send(again(&aside, tries)).await.header("x-job-id").to_owned());
    }
    assert_eq!(jobs.len(), 3, "each of these jobs was answered");
}

#[tokio::test(start_paused = true)]
async fn a_stream_tells_the_place_partial_pictures_and_the_end() {
    let door = door();
    let body = json!({ "prompt": "a cat", "stream": true, "partial_images": 1 });
    let live = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let lease = door.with_worker().lease();
        let writer = door.board.begin(lease.0, lease.1);
        for number in 1..=8 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let preview = Preview::new(Bytes::from_static(b"soon"));
            writer.publish(EngineStep { preview, ..atelier_api::testing::step(number) });
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        door.complete(lease).await;
    };
    let (told, ()) = tokio::join!(door.post(DRAW, &body), live);
    assert_eq!(told.header("content-type"), "text/event-stream; charset=utf-8");
    let text = String::from_utf8(told.body.to_vec()).expect("text");
    assert!(text.starts_with(": queued position=1\n\n"), "{text}");
    let names: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("event: ")).collect();
    assert_eq!(names, ["image_generation.partial_image", "image_generation.completed"], "{text}");
    assert!(text.contains("\"b64_json\":\"c29vbg==\""));
    assert_eq!(text.matches("\"usage\":{").count(), 1, "the end tells it alone");
}

#[tokio::test(start_paused = true)]
async fn a_stream_waits_for_a_peer_that_lags() {
    let door = door();
    door.log.lag();
    let body = json!({ "prompt": "a cat", "stream": true });
    let live = async {
        tokio::time::sleep(Duration::from_secs(9)).await;
        door.log.catch_up();
        door.draw().await;
    };
    let told = tokio::select! {
        told = door.post(DRAW, &body) => told,
        () = live => panic!("the worker never ends"),
    };
    let text = String::from_utf8(told.body.to_vec()).expect("text");
    assert!(text.contains("event: image_generation.completed"), "{} {text}", told.status);
}

#[tokio::test(start_paused = true)]
async fn a_failure_within_a_stream_is_an_event() {
    let door = door();
    let body = json!({ "prompt": "a cat", "stream": true });
    let cancel = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let state = door.log.view.borrow().state.clone();
        let job = state.jobs().next().expect("accepted").0.to_string();
        door.post(&format!("/api/v1/jobs/{job}/cancel"), &json!({})).await;
    };
    let (told, ()) = tokio::join!(door.post(DRAW, &body), cancel);
    let text = String::from_utf8(told.body.to_vec()).expect("text");
    assert!(text.contains("event: error\ndata: {\"error\":{"), "{text}");
    assert!(text.contains("\"code\":\"cancelled\""), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_job_alone_is_had_at_once_and_models_are_named() {
    let door = door();
    door.with_worker();
    let told = door.post(DRAW, &json!({ "prompt": "a cat", "async": true })).await;
    assert_eq!(told.status, StatusCode::ACCEPTED);
    let place = (told.header("x-attempt"), told.header("x-queue-position"));
    assert_eq!((place, told.header("ratelimit").is_empty()), (("0", "1"), false));
    let url = told.json()["url"].as_str().expect("an address").to_owned();
    assert_eq!(door.get(&url).await.json()["phase"], "queued");
    let models = door.get("/v1/models").await.json();
    assert_eq!(models["data"][1]["id"], "z-image-turbo@0123456789ab");
    assert_eq!(door.get("/v1/models/z-image-turbo").await.status, StatusCode::OK);
    assert_eq!(door.get("/v1/models/sdxl").await.status, StatusCode::NOT_FOUND);
}
