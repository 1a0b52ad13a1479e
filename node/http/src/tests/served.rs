//! Served models, with the test in the worker's place.

mod faults;
mod usage;

use super::*;
use atelier_proto::peer::v1::relay_verdict::Outcome;
use atelier_proto::peer::v1::worker_frame::Frame;
use atelier_proto::peer::v1::{
    OriginFrame, RelayAttach, RelayEnd, RelayHead, RelayTicket, WorkerFrame, origin_frame,
};
use atelier_state::{CancelCause, Job};
use futures_util::{StreamExt, stream};
use prost::Message;
use tokio::sync::mpsc;

const CHAT: &str = "/v1/chat/completions";
const SPEECH: &str = "/v1/audio/speech";
const STOP: &str = "data: {\"choices\":[{\"delta\":{},\"finish_reason\":\"stop\"}]}\n\n";
const DONE: &str = "data: [DONE]\n\n";

/// One attempt, as its worker sees it.
struct Attempt {
    frames: mpsc::UnboundedSender<Frame>,
    origin: mpsc::Receiver<OriginFrame>,
}

fn serving() -> Door {
    let door = door().risen();
    door.add_worker(1, "own");
    door
}

impl Door {
    fn add_worker(&self, node: u64, model: &str) {
        self.log.apply(&[Command::RegisterNode(RegisterNode {
            node: NodeId(node),
            address: "http://127.0.0.1:1".to_owned(),
            incarnation: 1,
            slots: 1,
            class: String::new(),
            model: model.to_owned(),
            witness: false,
            serves: Some("smol".into()),
        })]);
    }

    /// Waits until the only job matches.
    async fn job_that(&self, matches: impl Fn(&Job) -> bool) -> Job {
        let find = |state: &atelier_state::State| {
            state.jobs().map(|(_, job)| Job::clone(job)).find(|job| matches(job))
        };
        let mut view = self.log.view();
        let view = view.wait_for(|view| find(&view.state).is_some()).await.expect("a log");
        find(&view.state).expect("found")
    }

    async fn attach(&self, token: u64, can_continue: bool) -> Attempt {
        let job = self.job_that(|_| true).await;
        let relay = RelayTicket::decode(job.submit.parameters.clone()).expect("a ticket").relay;
        let state = self.log.view().borrow().state.clone();
        let worker = state.node(job.last_node.unwrap_or(NodeId(1))).expect("a worker");
        let (model, label) = ("own".to_owned(), worker.model.to_string());
        let attach = RelayAttach { relay, token, can_continue, model, label, ..Default::default() };
        let (frames, mut sent) = mpsc::unbounded_channel();
        let sent = stream::poll_fn(move |context| sent.poll_recv(context));
        let sent = sent.map(|frame| WorkerFrame { frame: Some(frame) }).boxed();
        Attempt { frames, origin: self.gateway.served.relays().attach(attach, sent).expect("a client") }
    }
}

impl Attempt {
    /// Takes the request, and sends the beginning of a response.
    async fn begin(&mut self, status: u32, content_type: &str, body: &str) -> Value {
        let frame = self.origin.recv().await.and_then(|frame| frame.frame);
        let Some(origin_frame::Frame::Request(request)) = frame else { panic!("got {frame:?}") };
        let content_type = content_type.to_owned();
        self.send(Frame::Head(RelayHead { status, content_type, retry_after_s: 7 }));
        self.send(Frame::Data(body.to_owned().into()));
        serde_json::from_slice(&request.body).expect("JSON")
    }

    fn send(&self, frame: Frame) {
        self.frames.send(frame).expect("attached");
    }

    async fn verdict(mut self) -> Option<Outcome> {
        match self.origin.recv().await?.frame {
            Some(origin_frame::Frame::Verdict(verdict)) => Some(verdict.outcome()),
            other => panic!("expected a verdict, got {other:?}"),
        }
    }

    async fn end(self) -> Option<Outcome> {
        self.send(Frame::End(RelayEnd {}));
        self.verdict().await
    }

    async fn fail(self) -> Option<Outcome> {
        self.send(Frame::Failure("connection reset".to_owned()));
        self.verdict().await
    }
}

fn streamed() -> HttpRequest<Body> {
    let messages = json!([{ "role": "user", "content": "Hi" }]);
    post(CHAT, &json!({ "model": "smol", "stream": true, "messages": messages }))
}

fn chunk(content: &str) -> String {
    format!("data: {}\n\n", json!({ "choices": [{ "delta": { "content": content } }] }))
}

fn text_of(told: &Told) -> &str {
    std::str::from_utf8(&told.body).expect("text")
}

#[tokio::test(start_paused = true)]
async fn a_plain_response_restarts_until_it_is_whole_and_names_the_served_model() {
    let door = serving();
    let body = json!({ "model": "smol", "input": "secret", "priority": 8 });
    let failures =
        [(500, "{}"), (200, r#"{"error":{}}"#), (200, "{\"data\":["), (200, r#"{"data":[]}"#)];
    let worker = async {
        for (token, (status, body)) in (1..).zip(failures) {
            let mut attempt = door.attach(token, false).await;
            attempt.begin(status, "application/json", body).await;
            assert_eq!(attempt.end().await, Some(Outcome::Retry));
        }
        let mut attempt = door.attach(5, false).await;
        let whole = r#"{"data":[{"embedding":[1]}],"model":"own"}"#;
        let sent = attempt.begin(200, "application/json", whole).await;
        assert_eq!(sent, json!({ "model": "own", "input": "secret" }));
        assert_eq!(attempt.end().await, Some(Outcome::Done));
    };
    let request = with(post("/v1/embeddings", &body), "x-tenant", "acme");
    let (told, ()) = tokio::join!(door.send(request), worker);
    assert_eq!(told.json(), json!({ "data": [{ "embedding": [1] }], "model": "smol" }));
    let job = door.job_that(|_| true).await;
    assert_eq!(told.header("x-job-id"), job.id().to_string());
    assert_eq!((job.submit.priority, &*job.submit.tenant), (8, "acme"));
    assert!(job.submit.deadline_ms > 0);
    assert!(!job.submit.parameters.windows(6).any(|bytes| bytes == b"secret"));
}

#[tokio::test(start_paused = true)]
async fn a_newer_attempt_continues_the_stream_of_a_worker_that_hangs() {
    let door = serving();
    let (first, mut body) = {
        let worker = async {
            let mut first = door.attach(1, true).await;
            first.begin(200, "text/event-stream", &(chunk("One ") + "data: {\"cut")).await;
            first
        };
        let (response, first) = tokio::join!(door.router.clone().oneshot(streamed()), worker);
        (first, response.expect("infallible").into_body().into_data_stream())
    };
    let worker = async {
        let mut second = door.attach(2, true).await;
        let sent = second.begin(200, "text/event-stream", &(chunk(" two") + STOP + DONE)).await;
        assert_eq!(sent["messages"][1], json!({ "role": "assistant", "content": "One" }));
        assert_eq!((first.verdict().await, second.verdict().await), (None, Some(Outcome::Done)));
    };
    let client = async {
        let mut text = String::new();
        while let Some(bytes) = body.next().await {
            text += std::str::from_utf8(&bytes.expect("a body")).expect("text");
        }
        text
    };
    let (text, ()) = tokio::join!(client, worker);
    let contents = text.split("\"content\":\"").skip(1).filter_map(|rest| rest.split('"').next());
    assert_eq!(contents.collect::<String>(), "One two");
    assert!(text.ends_with(DONE));
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_cannot_be_continued_ends_with_an_error_event() {
    let door = serving();
    let worker = async {
        let mut first = door.attach(1, true).await;
        first.begin(200, "text/event-stream", &chunk("One")).await;
        assert_eq!(first.fail().await, Some(Outcome::Retry));
        assert_eq!(door.attach(2, false).await.verdict().await, Some(Outcome::GiveUp));
    };
    let (told, ()) = tokio::join!(door.send(streamed()), worker);
    let (_, error) = text_of(&told).split_once("event: error\ndata: ").expect("an error");
    let error: Value = serde_json::from_str(error).expect("the last event");
    assert_eq!(error["error"]["code"], "response_interrupted");
}

#[tokio::test(start_paused = true)]
async fn a_finished_choice_is_not_continued() {
    let door = serving();
    let worker = async {
        let mut attempt = door.attach(1, true).await;
        attempt.begin(200, "text/event-stream", &(chunk("One") + STOP)).await;
        assert_eq!(attempt.fail().await, Some(Outcome::Done));
    };
    let (told, ()) = tokio::join!(door.send(streamed()), worker);
    assert!(text_of(&told).ends_with(DONE));
}

#[tokio::test(start_paused = true)]
async fn an_upstream_rejection_is_passed_on_with_its_body() {
    let door = serving();
    let rejection = r#"{"error":{"code":400,"message":"too long"}}"#;
    let worker = async {
        let mut attempt = door.attach(1, true).await;
        attempt.begin(400, "application/json", rejection).await;
        assert_eq!(attempt.end().await, Some(Outcome::GiveUp));
    };
    let (told, ()) = tokio::join!(door.send(streamed()), worker);
    assert_eq!((told.status, text_of(&told)), (StatusCode::BAD_REQUEST, rejection));
}

#[tokio::test(start_paused = true)]
async fn audio_restarts_only_before_its_first_byte() {
    let door = serving();
    let worker = async {
        for (token, audio, verdict) in [(1, "", Outcome::Retry), (2, "RIFF", Outcome::Broken)] {
            let mut attempt = door.attach(token, true).await;
            attempt.begin(200, "audio/wav", audio).await;
            assert_eq!(attempt.fail().await, Some(verdict));
        }
    };
    let client = async {
        let request = post(SPEECH, &json!({ "model": "smol", "input": "Hi" }));
        let response = door.router.clone().oneshot(request).await.expect("infallible");
        assert_eq!(response.headers()["content-type"], "audio/wav");
        let mut body = response.into_body().into_data_stream();
        assert_eq!(body.next().await.expect("a part").expect("audio"), "RIFF");
        assert!(body.next().await.expect("a part").is_err());
    };
    tokio::join!(client, worker);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_disconnects_cancels_its_job_and_detaches_the_worker() {
    let door = serving();
    let worker = async {
        let mut attempt = door.attach(1, true).await;
        attempt.begin(200, "text/event-stream", &chunk("One")).await;
        attempt
    };
    let (response, attempt) = tokio::join!(door.router.clone().oneshot(streamed()), worker);
    drop(response);
    assert_eq!(attempt.verdict().await, None);
    assert_eq!(door.job_that(|_| true).await.cancel_cause(), Some(CancelCause::Disconnected));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_job_ends_its_request() {
    let door = serving();
    let operator = async {
        let job = door.job_that(|_| true).await.id().to_string();
        let context = atelier_api::RequestContext::new(atelier_api::Principal::default());
        door.gateway.jobs.cancel(&context, &job, CancelCause::Requested).await.expect("cancelled");
    };
    let (told, ()) = tokio::join!(door.send(streamed()), operator);
    assert_eq!(told.json()["error"]["code"], "cancelled");
}

#[tokio::test(start_paused = true)]
async fn a_model_is_listed_and_unavailable_while_its_workers_are_down() {
    let door = serving();
    assert_eq!(door.get("/v1/models/smol").await.json()["id"], "smol");
    let told = door.post(CHAT, &json!({ "model": "smol" })).await;
    assert_eq!(told.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(told.header("x-should-retry"), "true");
    door.job_that(|job| job.phase.is_terminal()).await;
}

#[tokio::test(start_paused = true)]
async fn bad_requests_are_refused_without_a_job() {
    let door = serving();
    let long = "x".repeat(atelier_ports::relay::RELAY_REQUEST_BYTES_MAX);
    for (body, status, code) in [
        (json!({ "model": "other" }), 404, "model_not_found"),
        (json!({}), 400, "invalid_argument"),
        (json!({ "model": "smol", "priority": 10 }), 400, "invalid_argument"),
        (json!({ "model": "smol", "input": long }), 413, "too_large"),
    ] {
        let told = door.post(CHAT, &body).await;
        assert_eq!((told.status.as_u16(), &told.json()["error"]["code"]), (status, &json!(code)));
    }
    assert_eq!(door.jobs(), 0);
}
