//! Slow, overloaded and failing workers, and clients that pause.

use super::*;
use atelier_state::{Assign, Fail};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const JSON: &str = "application/json";
const EVENTS: &str = "text/event-stream";

impl Door {
    /// Leases the only job to a node, and attaches that attempt.
    pub(super) async fn lease_to(&self, node: u64, can_continue: bool) -> Attempt {
        let job = self.job_that(|job| job.lease().is_none()).await.id();
        self.log.apply(&[Command::Assign(Assign { job, node: NodeId(node), incarnation: 1 })]);
        let token = self.job_that(|job| job.lease().is_some()).await.last_token;
        self.attach(token.expect("it is leased").0, can_continue).await
    }
}

fn buffered(path: &str) -> HttpRequest<Body> {
    post(path, &json!({ "model": "smol" }))
}

#[tokio::test(start_paused = true)]
async fn an_aborted_response_is_started_again() {
    for path in [CHAT, "/v1/completions"] {
        let door = serving();
        let worker = async {
            for (token, reason, verdict) in [(1, "abort", Outcome::Retry), (2, "stop", Outcome::Done)] {
                let mut attempt = door.attach(token, true).await;
                let body = json!({ "choices": [{ "finish_reason": reason }] });
                attempt.begin(200, JSON, &body.to_string()).await;
                assert_eq!(attempt.end().await, Some(verdict));
            }
        };
        let (response, ()) = tokio::join!(door.send(buffered(path)), worker);
        assert_eq!(response.json()["choices"][0]["finish_reason"], "stop");
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_with_status_200_is_an_error_in_every_form() {
    for request in [buffered(CHAT), streamed(), buffered(SPEECH)] {
        let door = serving();
        let worker = async {
            let mut attempt = door.attach(1, true).await;
            attempt.begin(200, JSON, r#"{"error":{"code":400,"message":"too long"}}"#).await;
            attempt.end().await
        };
        let (response, verdict) = tokio::join!(door.send(request), worker);
        assert_eq!((response.status.as_u16(), verdict), (400, Some(Outcome::GiveUp)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_has_keep_alives_in_the_queue_during_prefill_and_between_tokens() {
    let door = serving();
    let (pause, proxy_timeout) = (Duration::from_secs(50), Duration::from_secs(6));
    let worker = async {
        sleep(pause).await;
        let mut attempt = door.attach(1, true).await;
        attempt.begin(200, EVENTS, "").await;
        for events in [chunk("One"), format!("{STOP}{DONE}")] {
            sleep(pause).await;
            attempt.send(Frame::Data(events.into()));
        }
        attempt.verdict().await
    };
    let client = async {
        let response = timeout(proxy_timeout, door.router.clone().oneshot(streamed())).await;
        let mut body = response.expect("a head").expect("infallible").into_body().into_data_stream();
        while timeout(proxy_timeout, body.next()).await.expect("no long pause").is_some() {}
    };
    assert_eq!(tokio::join!(client, worker).1, Some(Outcome::Done));
}

#[tokio::test(start_paused = true)]
async fn the_message_of_a_500_reaches_the_client_and_not_the_job() {
    let door = serving();
    let worker = async {
        let mut attempt = door.lease_to(1, true).await;
        attempt.begin(500, JSON, r#"{"error":{"message":"cannot read zebra"}}"#).await;
        attempt.send(Frame::End(RelayEnd {}));
        let verdict = attempt.origin.recv().await.expect("a verdict");
        assert!(!format!("{verdict:?}").contains("zebra"));
        let job = door.job_that(|_| true).await;
        let (job, token, error) = (job.id(), job.last_token.expect("leased"), "500".to_owned());
        door.log.apply(&[Command::Fail(Fail { job, token, error, permanent: true, finished_ms: 1 })]);
    };
    let (response, ()) = tokio::join!(door.send(buffered(CHAT)), worker);
    assert_eq!(response.json()["error"]["code"], "job_failed");
    assert!(text_of(&response).contains("status 500: cannot read zebra"));
}

#[tokio::test(start_paused = true)]
async fn overload_is_a_429_once_each_worker_has_refused_or_is_down() {
    for statuses in [&[503, 429][..], &[429]] {
        let door = serving();
        door.add_worker(2, "own");
        let workers = async {
            for (node, status) in (1..).zip(statuses) {
                let mut attempt = door.lease_to(node, true).await;
                attempt.begin(*status, JSON, "{}").await;
                assert_ne!(attempt.end().await, Some(Outcome::Retry), "the worker is not blamed");
            }
        };
        let (response, ()) = tokio::join!(door.send(streamed()), workers);
        assert_eq!((response.status.as_u16(), response.header("retry-after")), (429, "7"));
        assert_eq!(response.header("x-should-retry"), "true");
    }
}

#[tokio::test(start_paused = true)]
async fn a_continuation_passes_over_workers_that_cannot_continue() {
    let door = serving();
    (2..=3).for_each(|node| door.add_worker(node, "own"));
    let workers = async {
        let mut first = door.attach(1, true).await;
        first.begin(200, EVENTS, &chunk("One")).await;
        first.fail().await;
        door.lease_to(2, false).await.verdict().await;
        let mut probed = door.lease_to(3, true).await;
        probed.origin.recv().await.expect("the request");
        probed.send(Frame::CannotContinue(RelayEnd {}));
        probed.verdict().await;
        let mut last = door.lease_to(1, true).await;
        last.begin(200, EVENTS, &(chunk(" two") + STOP + DONE)).await;
        last.verdict().await
    };
    let (response, verdict) = tokio::join!(door.send(streamed()), workers);
    assert_eq!((text_of(&response).ends_with(DONE), verdict), (true, Some(Outcome::Done)));
}

#[tokio::test(start_paused = true)]
async fn only_the_first_break_and_those_without_progress_count_as_attempts() {
    let door = serving();
    let worker = async {
        let (retry, free) = (Outcome::Retry, Outcome::Requeue);
        for (token, text, verdict) in [(1, "a", retry), (2, " b", free), (3, "", retry), (4, " c", free)] {
            let mut attempt = door.attach(token, true).await;
            attempt.begin(200, EVENTS, &chunk(text)).await;
            assert_eq!(attempt.fail().await, Some(verdict));
        }
    };
    tokio::join!(door.send(streamed()), worker);
}

#[tokio::test(start_paused = true)]
async fn embeddings_fail_rather_than_come_from_another_model() {
    let door = serving();
    door.add_worker(2, "other");
    let worker = async { door.lease_to(2, true).await.verdict().await };
    let (response, verdict) = tokio::join!(door.send(buffered("/v1/embeddings")), worker);
    assert_eq!((response.status.as_u16(), verdict), (503, Some(Outcome::RetryBlameless)));
    assert!(text_of(&response).contains("another model"));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_pauses_holds_no_slot() {
    let door = serving();
    let worker = async {
        let mut attempt = door.attach(1, true).await;
        attempt.begin(200, "audio/wav", "RIFF").await;
        (0..100).for_each(|_| attempt.send(Frame::Data(vec![0; 65_536].into())));
        timeout(Duration::from_secs(1), attempt.end()).await
    };
    let (response, verdict) = tokio::join!(door.router.clone().oneshot(buffered(SPEECH)), worker);
    assert_eq!(verdict, Ok(Some(Outcome::Done)));
    let audio = axum::body::to_bytes(response.expect("infallible").into_body(), usize::MAX).await;
    assert_eq!(audio.expect("whole").len(), 4 + 100 * 65_536);
}

#[tokio::test(start_paused = true)]
async fn open_requests_for_images_refuse_no_chat() {
    let (door, mut open) = (serving(), Vec::new());
    while let Ok(request) = door.front.enter(open.len().to_string(), Default::default()).await {
        open.push(request);
    }
    assert_eq!(door.get("/api/v1/queue").await.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(door.send(streamed()).await.status, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_continuation_waits_out_an_overload() {
    let door = serving();
    let worker = async {
        for (token, status, body, verdict) in [
            (1, 200, chunk("One"), Outcome::Retry),
            (2, 429, String::new(), Outcome::RetryBlameless),
            (3, 429, String::new(), Outcome::Requeue),
            (4, 200, format!("{STOP}{DONE}"), Outcome::Done),
        ] {
            let mut attempt = door.attach(token, true).await;
            attempt.begin(status, EVENTS, &body).await;
            assert_eq!(attempt.end().await, Some(verdict));
        }
    };
    assert!(text_of(&tokio::join!(door.send(streamed()), worker).0).ends_with(DONE));
}
