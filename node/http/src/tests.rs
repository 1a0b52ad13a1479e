//! The HTTP dialects over the same log; a worker that draws at once where a test lets it.

mod admin;
mod browsers;
mod callers;
mod comfy;
mod contract;
mod edges;
mod fields;
mod guidance;
mod input_images;
mod inventory;
mod keys;
mod kserve;
mod lora_uploads;
mod loras;
mod masks;
mod models;
mod native;
mod openai;
mod openai_fields;
mod pool_images;
mod queries;
mod regions;
mod remote_waiters;
mod request_ids;
mod sdapi;
mod sdapi_images;
mod sdapi_options;
mod tenants;
mod traces;

use crate::{HttpState, Probes, router};
use atelier_api::Gateway;
use atelier_api::testing::{World, cat, step, world, world_of};
use atelier_cluster::progress::ProgressBoard;
use atelier_engine::port::EngineStep;
use atelier_engine::testing::{PAPER_STEPS, PaperEngine};
use atelier_engine::text_to_image::JobSpec;
use atelier_metrics::health::Health;
use atelier_ports::testing::MemoryLog;
use atelier_ports::{Dial, Log, ProposeError};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::atelier_server::Atelier;
use atelier_state::registry::RegistryChange;
use atelier_state::{
    ArtifactRef, Assign, Command, Complete, Digest, FencingToken, JobId, NodeId, RaiseFeatures,
    RegisterNode, Reply,
};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Method, Request as HttpRequest, StatusCode};
use bytes::Bytes;
use futures_util::FutureExt;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch as channel;
use tonic::{Code, Request, Status};
use tower::ServiceExt;

/// A peer whose front door is HTTP.
struct Door {
    log: Arc<MemoryLog>,
    board: Arc<ProgressBoard>,
    leaving: channel::Sender<bool>,
    gateway: Arc<Gateway>,
    front: HttpState,
    router: Router,
}

/// What came back.
struct Told {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl Told {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("text"))
    }
}

fn door() -> Door {
    door_of(world())
}

fn door_of(world: World) -> Door {
    let World { log, board, leaving, gateway } = world;
    let gateway = Arc::new(gateway);
    let health =
        Health { raft: log.status(), engine: None, draining: leaving.subscribe(), forming: None };
    let probes = Probes {
        health,
        view: log.view(),
        metrics: gateway.metrics().clone(),
        clock: gateway.clock().clone(),
        started: Arc::default(),
    };
    let front = HttpState::new(gateway.clone(), probes);
    let router = router(front.clone());
    Door { log, board, leaving, gateway, front, router }
}

fn spec_of(submit: &atelier_state::Submit) -> JobSpec {
    JobSpec::decode(&submit.kind, &submit.parameters).expect("parameters")
}

impl Door {
    async fn send(&self, call: HttpRequest<Body>) -> Told {
        let (method, path) = (call.method().clone(), call.uri().to_string());
        let response = self.router.clone().oneshot(call).await.expect("infallible");
        let (status, headers) = (response.status(), response.headers().clone());
        let body = to_bytes(response.into_body(), 64 << 20);
        // Of a clock that skips its waits: a stream that never ends is a fault.
        let body = tokio::time::timeout(Duration::from_secs(3_600), body).await;
        let body = body.expect("an end").expect("a body");
        let told = Told { status, headers, body };
        contract::check(&method, &path, &told);
        told
    }

    async fn get(&self, path: &str) -> Told {
        self.send(HttpRequest::get(path).body(Body::empty()).expect("a call")).await
    }

    async fn post(&self, path: &str, body: &Value) -> Told {
        self.send(post(path, body)).await
    }

    fn with_worker(&self) -> &Self {
        self.with_worker_of("z-image-turbo@0123456789ab")
    }

    fn with_worker_of(&self, model: &str) -> &Self {
        let register = RegisterNode {
            node: NodeId(1),
            address: "http://127.0.0.1:1".to_owned(),
            incarnation: 1,
            slots: 1,
            class: "flex".to_owned(),
            model: model.to_owned(),
            witness: false,
            serves: None,
        };
        self.log.apply(&[Command::RegisterNode(register)]);
        self
    }

    /// Leases the next job that waits.
    fn lease(&self) -> (JobId, FencingToken) {
        let state = self.log.view.borrow().state.clone();
        let (job, _) = state.queued().next().expect("a job waits");
        let assign = Assign { job: *job, node: NodeId(1), incarnation: 1 };
        match self.log.apply(&[Command::Assign(assign)]).replies.remove(0) {
            Reply::Assigned { token } => (*job, token),
            other => panic!("expected a lease, got {other:?}"),
        }
    }

    /// Ends a job with its pictures.
    async fn complete(&self, (job, token): (JobId, FencingToken)) {
        let images = self.images_of(job);
        let mut artifacts = Vec::new();
        for image in 0..images {
            let png = crate::png_of_tests(32 + 16 * image, 16);
            let (bytes, media_type) = (png.len() as u64, "image/png".to_owned());
            let digest = self.gateway.artifact_store().put(png).await.expect("kept");
            artifacts.push(ArtifactRef { digest, bytes, media_type, holders: vec![NodeId(1)] });
        }
        let finished_ms = self.gateway.clock().wall_ms();
        let complete = Complete { job, token, artifacts, finished_ms, warnings: Vec::new() };
        self.log.apply(&[Command::Complete(complete)]);
    }

    fn images_of(&self, job: JobId) -> u32 {
        let state = self.log.view.borrow().state.clone();
        let submit = &state.job(job).expect("known").submit;
        spec_of(submit).images
    }

    /// Draws whatever comes, until it is dropped.
    async fn draw(&self) {
        self.with_worker();
        let mut view = self.log.view();
        loop {
            let waits = view.borrow_and_update().state.queued_count() > 0;
            if waits {
                let lease = self.lease();
                self.complete(lease).await;
            } else {
                view.changed().await.expect("the log lives");
            }
        }
    }

    /// Sends a call while a worker draws.
    async fn drawn(&self, call: HttpRequest<Body>) -> Told {
        tokio::select! {
            told = self.send(call) => told,
            () = self.draw() => panic!("the worker never ends"),
        }
    }

    /// Sends a call, and lets a worker draw once the call has found its job.
    async fn drawn_later(&self, call: HttpRequest<Body>) -> Told {
        let draw = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            self.draw().await;
        };
        tokio::select! {
            told = self.send(call) => told,
            () = draw => panic!("the worker never ends"),
        }
    }

    /// A cluster of today's peers alone.
    fn risen(self) -> Door {
        let level = atelier_state::limits::FEATURES;
        self.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
        self
    }

    fn change_registry(&self, change: RegistryChange) {
        let reply = self.log.apply(&[Command::registry(change, 1)]).replies.remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }

    fn jobs(&self) -> usize {
        self.log.view.borrow().state.jobs_count()
    }
}

fn post(path: &str, body: &Value) -> HttpRequest<Body> {
    let body = Body::from(body.to_string());
    HttpRequest::post(path).header("content-type", "application/json").body(body).expect("a call")
}

fn with(mut call: HttpRequest<Body>, name: &'static str, value: &str) -> HttpRequest<Body> {
    call.headers_mut().insert(name, value.parse().expect("a value"));
    call
}

#[tokio::test(start_paused = true)]
async fn an_unknown_path_and_a_wrong_method_are_told_what_there_is() {
    let door = door();
    let told = door.get("/nowhere").await;
    assert_eq!(told.status, StatusCode::NOT_FOUND);
    assert!(told.json()["error"]["message"].as_str().expect("text").contains("/openapi.json"));
    let wrong = HttpRequest::builder().method(Method::PUT).uri("/api/v1/jobs").body(Body::empty());
    let told = door.send(wrong.expect("a call")).await;
    assert_eq!(told.status, StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test(start_paused = true)]
async fn calls_are_timed_by_what_was_asked_in_few_words() {
    let door = door();
    let told = door.drawn(post("/v1/images/generations", &json!({ "prompt": "a cat" }))).await;
    assert_eq!(told.status, StatusCode::OK);
    door.get(&format!("/api/v1/jobs/{}", JobId(9))).await;
    let odd = HttpRequest::builder().method("BREW").uri("/api/v1/jobs").body(Body::empty());
    door.send(odd.expect("a call")).await;
    let metrics = String::from_utf8(door.get("/metrics").await.body.into()).expect("text");
    for labels in [
        "method=\"POST\",api=\"/v1/images/generations\",status=\"200\"",
        "method=\"GET\",api=\"/api/v1/jobs/{id}\",status=\"404\"",
        "method=\"other\",api=\"/api/v1/jobs\",status=\"405\"",
    ] {
        let counted = format!("atelier_http_request_duration_seconds_count{{{labels}}} 1\n");
        assert!(metrics.contains(&counted), "{counted} in\n{metrics}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_contract_is_the_golden_one() {
    let door = door();
    let told = format!("{:#}\n", door.get("/openapi.json").await.json());
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/openapi.json");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(golden, &told).expect("written");
    }
    let expect = std::fs::read_to_string(golden).expect("UPDATE_GOLDEN=1 writes it");
    assert!(told == expect, "the contract has changed: UPDATE_GOLDEN=1, and read the difference");
}

/// Generated clients name their classes after these. The list only grows, with each release.
#[tokio::test(start_paused = true)]
async fn no_released_type_name_disappears() {
    let document = door().get("/openapi.json").await.json();
    let released = Vec::from_iter(include_str!("../tests/released-type-names.txt").lines());
    assert!(released.len() >= 147, "0.3.0 has that many");
    let is_gone = |name: &&str| document["components"]["schemas"].get(name).is_none();
    assert_eq!(Vec::from_iter(released.into_iter().filter(is_gone)), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_answer_waits_for_room_and_a_small_one_needs_none() {
    let door = door();
    let digest =
        door.gateway.artifact_store().put(Bytes::from(vec![7; 200_000])).await.expect("kept");
    let path = format!("/api/v1/artifacts/{digest}");
    let (reading, clock) = (door.gateway.requests.response_budget(), door.gateway.clock().clone());
    let half = 256 * 1024 * 1024;
    let others = ["one", "another"].map(|caller| reading.room_now(caller, half).expect("free"));
    let told = door.get(&path).await;
    assert_eq!((told.status, told.header("retry-after")), (StatusCode::SERVICE_UNAVAILABLE, "1"));
    assert!(told.json()["error"]["message"].as_str().expect("text").contains("already sending"));
    assert_eq!(door.get("/api/v1/jobs").await.status, StatusCode::OK);
    let given_back = async {
        clock.sleep(Duration::from_secs(3)).await;
        drop(others);
    };
    let (told, ()) = tokio::join!(door.get(&path), given_back);
    assert_eq!((told.status, told.body.len()), (StatusCode::OK, 200_000));
    assert_eq!(reading.kib_left(), 512 * 1024, "what was read takes none");
}

#[tokio::test(start_paused = true)]
async fn every_dialect_calls_the_model_what_it_is() {
    let door = door();
    assert_eq!(door.get("/v1/models").await.json()["data"], json!([]), "none is loaded yet");
    door.with_worker_of("z-image@fedcba987654");
    assert_eq!(door.get("/v1/models").await.json()["data"][0]["id"], "z-image");
    assert_eq!(door.get("/sdapi/v1/sd-models").await.json()[0]["title"], "z-image [fedcba9876]");
    assert_eq!(door.get("/v2/models/z-image").await.json()["versions"], json!(["fedcba987654"]));
    assert_eq!(door.get("/v2/models/z-image-turbo").await.status, StatusCode::NOT_FOUND);
    let cat = json!({ "prompt": "a cat" });
    let submitted = door.post("/api/v1/jobs", &cat).await.json();
    door.complete(door.lease()).await;
    let path = format!("/api/v1/jobs/{}/images/0", submitted["id"].as_str().expect("an id"));
    let png = door.get(&path).await.body;
    let text = String::from_utf8_lossy(&png);
    assert!(text.contains("Model: z-image") && !text.contains("turbo"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn what_a_call_leaves_open_is_settled_when_its_job_is_accepted() {
    let mut world = world();
    world.gateway.set_engine(Arc::new(PaperEngine::new(Duration::ZERO)));
    let door = door_of(world);
    let cat = json!({ "prompt": "a cat", "seed": 7 });
    let job = door.post("/api/v1/jobs", &cat).await.json();
    assert_eq!((&job["width"], &job["steps"]), (&json!(128), &json!(PAPER_STEPS)));
    // Another model may be loaded by the time that somebody looks.
    door.with_worker();
    door.complete(door.lease()).await;
    let path = format!("/api/v1/jobs/{}/images/0", job["id"].as_str().expect("an id"));
    let text = String::from_utf8_lossy(&door.get(&path).await.body).into_owned();
    assert!(text.contains(&format!("a cat\nSteps: {PAPER_STEPS}, Sampler")), "{text}");

    // The first call came to a peer with another model; its repeat is the same job all the same.
    let call = |body: &Value| with(post("/api/v1/jobs", body), "idempotency-key", "k");
    let asked = json!({ "prompt": "a cat", "seed": 7, "steps": 9, "width": 64, "height": 64 });
    let first = door.send(call(&asked)).await.json();
    let again = door.send(call(&cat)).await;
    assert_eq!((again.header("idempotent-replayed"), &again.json()["id"]), ("true", &first["id"]));
}

#[tokio::test(start_paused = true)]
async fn a_key_is_of_whoever_shows_who_it_is() {
    let door = door();
    let call = |caller: &str, prompt: &str| {
        let call = with(post("/api/v1/jobs", &json!({ "prompt": prompt })), "idempotency-key", "k");
        with(call, "authorization", caller)
    };
    let ada = door.send(call("Bearer ada", "a cat")).await;
    let bob = door.send(call("Bearer bob", "a dog")).await;
    assert_eq!((ada.status, bob.status), (StatusCode::ACCEPTED, StatusCode::ACCEPTED));
    let again = door.send(call("Bearer ada", "a cat")).await;
    assert_eq!(again.json()["id"], ada.json()["id"]);
}

#[tokio::test(start_paused = true)]
async fn a_look_at_a_peers_health_is_answered_however_many_calls_are_open() {
    let door = door();
    let mut all = Vec::new();
    while let Ok(open) = door
        .front
        .enter(crate::request::caller_of(&Default::default(), None), Default::default())
        .await
    {
        all.push(open);
    }
    assert!(all.len() >= 1_000);
    for path in ["/v2/health/live", "/v2/health/ready", "/", "/readyz"] {
        assert_eq!(door.get(path).await.status, StatusCode::OK, "{path}");
    }
    assert_eq!(door.get("/api/v1/queue").await.status, StatusCode::SERVICE_UNAVAILABLE);
    let other = HttpRequest::get("/api/v1/queue").body(Body::empty()).expect("a call");
    let other = door.send(with(other, "authorization", "other")).await;
    assert_eq!(other.status, StatusCode::OK, "there is room for other callers");
}

/// The product's source below a folder, without its tests.
fn sources(folder: &std::path::Path) -> Vec<String> {
    let entries =
        std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("listed").path());
    let source = |path: std::path::PathBuf| match path.is_dir() {
        true => sources(&path),
        false => {
            let text = std::fs::read_to_string(path).expect("source");
            vec![text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned()]
        }
    };
    let is_product = |path: &std::path::PathBuf| path.file_stem().is_none_or(|it| it != "tests");
    entries.filter(is_product).flat_map(source).collect()
}

fn http_sources() -> Vec<String> {
    let folder = |name| format!("{}/../{name}/src", env!("CARGO_MANIFEST_DIR"));
    ["http", "http-compat", "http-core"].map(|name| sources(folder(name).as_ref())).concat()
}

#[test]
fn only_the_web_ui_and_the_document_have_undeclared_routes() {
    let routes = http_sources().iter().map(|it| it.matches(".route(").count()).sum::<usize>();
    assert_eq!(routes, 4, "declare a new route with atelier_http_core::routes");
}

#[tokio::test(start_paused = true)]
async fn every_query_parameter_that_is_read_is_in_the_contract_and_no_other() {
    let document = door().get("/openapi.json").await.json();
    let operations = document["paths"].as_object().expect("paths").values();
    let operations = operations.flat_map(|path| [&path["get"], &path["post"]]);
    let parameters = operations.flat_map(|it| it["parameters"].as_array()).flatten();
    let told = parameters.filter(|one| one["in"] == "query").map(|one| one["name"].to_string());
    let mut read = BTreeSet::new();
    for source in http_sources() {
        for call in ["query.get(", "query.all(", "query.says(", "query.number("] {
            let names = source.split(call).skip(1).filter_map(|rest| rest.split(')').next());
            read.extend(names.map(str::to_owned));
        }
    }
    assert_eq!(
        told.collect::<BTreeSet<_>>(),
        read,
        "each parameter that a handler reads is declared on its route"
    );
}

#[tokio::test(start_paused = true)]
async fn the_page_is_served_under_a_strict_policy() {
    let door = door();
    let page = door.get("/").await;
    assert_eq!(
        (page.status, page.header("content-type")),
        (StatusCode::OK, "text/html; charset=utf-8")
    );
    assert!(page.header("content-security-policy").starts_with("default-src 'none'"));
    let html = String::from_utf8_lossy(&page.body).into_owned();
    let named =
        html.split(['"', '\'']).filter(|path| path.ends_with(".css") || path.ends_with(".js"));
    let mut files = 0;
    for path in named {
        let path = path.strip_prefix('.').expect("relative, for proxies with a path prefix");
        let told = door.get(path).await;
        assert_eq!(told.status, StatusCode::OK, "{path}");
        assert!(told.header("content-type").starts_with("text/"), "{path}");
        files += 1;
    }
    assert!(files >= 2, "a script and its styles: {html}");
    let look =
        async || door.send(HttpRequest::options("/").body(Body::empty()).expect("a call")).await;
    assert_eq!(look().await.status, StatusCode::NO_CONTENT, "so HAProxy asks");
    door.log.status.send_modify(|status| status.leader = None);
    let unready = door.get("/").await;
    assert_eq!(unready.status, StatusCode::SERVICE_UNAVAILABLE, "health scripts ask for it");
    assert_eq!(unready.body, page.body, "people can draw nothing, but see why");
    assert_eq!(look().await.status, StatusCode::SERVICE_UNAVAILABLE);
}
