//! What is counted for responses that end in each way, and streamed speech.

use super::*;
use atelier_state::usage::Consumption;
use atelier_state::{Cancel, Complete, Expire, Forget};
use std::time::Duration;

const EVENTS: &str = "text/event-stream";
const AUDIO: &str = "data: {\"type\":\"speech.audio.delta\",\"audio\":\"AA==\"}\n\n";
/// The estimate for the messages of [`streamed`].
const PROMPT_TOKENS: u64 = 4;

impl Door {
    /// Returns the counted jobs and tokens, once every request is accounted for.
    async fn counted(&self) -> (u64, u64) {
        while self.gateway.served.has_open_meters() {
            // The clock is paused, so this only lets the other tasks run.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let state = self.log.view().borrow().state.clone();
        let totals = state.usage().days.values().filter_map(|tenants| tenants.get("default"));
        totals.fold((0, 0), |(jobs, tokens), it| (jobs + it.jobs, tokens + it.consumed.tokens))
    }

    /// Sends a request whose first attempt begins with these events.
    async fn begin_stream(&self, request: HttpRequest<Body>, events: &str) -> (Body, Attempt, Job) {
        let worker = async {
            let mut attempt = self.lease_to(1, true).await;
            attempt.begin(200, EVENTS, events).await;
            attempt
        };
        let (response, attempt) = tokio::join!(self.router.clone().oneshot(request), worker);
        (response.expect("infallible").into_body(), attempt, self.job_that(|_| true).await)
    }
}

fn cancel(job: &Job) -> Command {
    Command::Cancel(Cancel { job: job.id(), reason: String::new(), finished_ms: 1 })
}

fn speech() -> HttpRequest<Body> {
    post(SPEECH, &json!({ "model": "smol", "input": "two words", "stream_format": "sse" }))
}

async fn read(body: Body) -> String {
    let bytes = axum::body::to_bytes(body, usize::MAX).await.expect("a whole body");
    String::from_utf8(bytes.into()).expect("text")
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_its_client_closes_counts_if_it_had_output() {
    let role = "data: {\"choices\":[{\"delta\":{\"role\":\"assistant\"}}]}\n\n".to_owned();
    for (request, events, expected) in [
        (streamed(), chunk("One") + &chunk(" two"), (1, PROMPT_TOKENS + 2)),
        (streamed(), role, (0, 0)),
        (speech(), AUDIO.to_owned(), (1, 2)),
    ] {
        let door = serving();
        let (body, _attempt, _) = door.begin_stream(request, &events).await;
        drop(body);
        assert_eq!(door.counted().await, expected, "{events}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_counts_if_its_job_expires_or_is_cancelled_and_deleted() {
    let endings: [fn(&Job) -> Vec<Command>; 2] = [
        |job| vec![Command::Expire(Expire { job: job.id(), finished_ms: job.submit.deadline_ms })],
        |job| vec![cancel(job), Command::Forget(Forget { jobs: vec![job.id()] })],
    ];
    for ending in endings {
        let door = serving();
        let (body, _attempt, job) = door.begin_stream(streamed(), &chunk("One")).await;
        door.log.apply(&ending(&job));
        assert!(read(body).await.contains("event: error"));
        assert_eq!(door.counted().await, (1, PROMPT_TOKENS + 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_complete_stream_counts_once_whether_its_completion_or_a_cancellation_is_first() {
    let usage = json!({ "choices": [], "usage": { "prompt_tokens": 30, "completion_tokens": 2 } });
    for is_cancelled_first in [false, true] {
        let door = serving();
        let events = format!("{}{STOP}data: {usage}\n\n{DONE}", chunk("One"));
        let (body, attempt, job) = door.begin_stream(streamed(), &events).await;
        assert!(!read(body).await.contains("usage"), "the client did not ask");
        assert_eq!(attempt.verdict().await, Some(Outcome::Done));
        let (token, artifacts, warnings) = (job.last_token.expect("leased"), vec![], vec![]);
        let complete = Complete { job: job.id(), token, artifacts, warnings, finished_ms: 1 };
        let complete = Box::new(Command::Complete(complete));
        let mut commands = [Command::Metered(Consumption::new(0, 1, 32), complete), cancel(&job)];
        commands.rotate_left(usize::from(is_cancelled_first));
        door.log.apply(&commands);
        assert_eq!(door.counted().await, (1, 32));
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_refuses_stream_options_gets_the_request_without_them() {
    let door = serving();
    let refusal = r#"{"error":{"message":"Unknown parameter: 'stream_options'"}}"#;
    let worker = async {
        for (token, options) in [
            (1, json!({ "include_usage": true, "continuous_usage_stats": true })),
            (2, json!({ "include_usage": true })),
        ] {
            let mut attempt = door.attach(token, true).await;
            let sent = attempt.begin(400, "application/json", refusal).await;
            assert_eq!(sent["stream_options"], options);
            assert_eq!(attempt.end().await, Some(Outcome::Requeue));
        }
        let mut attempt = door.attach(3, true).await;
        attempt.begin(200, EVENTS, &(chunk("One") + STOP + DONE)).await
    };
    let (response, sent) = tokio::join!(door.send(streamed()), worker);
    assert!(sent.get("stream_options").is_none() && text_of(&response).ends_with(DONE));

    let first = door.job_that(|_| true).await;
    door.log.apply(&[cancel(&first), Command::Forget(Forget { jobs: vec![first.id()] })]);
    let worker = async {
        let mut attempt = door.attach(1, true).await;
        (attempt.begin(400, "application/json", refusal).await, attempt.end().await)
    };
    let (response, (sent, verdict)) = tokio::join!(door.send(streamed()), worker);
    assert!(sent.get("stream_options").is_none(), "the refusal is remembered");
    assert_eq!((response.status.as_u16(), verdict), (400, Some(Outcome::GiveUp)));
}

#[tokio::test(start_paused = true)]
async fn streamed_speech_succeeds_only_with_its_last_event() {
    for (ending, verdict) in [
        ("data: {\"type\":\"speech.audio.done\"}\n\n", Outcome::Done),
        ("data: {\"error\":{\"message\":\"out of memory\"}}\n\n", Outcome::GiveUp),
        ("data: {\"cut", Outcome::Broken),
    ] {
        let door = serving();
        let (body, attempt, _) = door.begin_stream(speech(), &format!("{AUDIO}{ending}")).await;
        // After an error the attempt is detached already.
        let _ = attempt.frames.send(Frame::End(RelayEnd {}));
        assert_eq!(attempt.verdict().await, Some(verdict));
        let rest = if verdict == Outcome::Done { ending } else { "event: error\n" };
        assert!(read(body).await.starts_with(&format!("{AUDIO}{rest}")), "{ending}");
    }
}
