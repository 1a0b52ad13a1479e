//! The engine against the stand-in for ComfyUI, or a real server; see `atelier_testing::comfyui`.

mod decisions;
mod faults;
mod results;

use crate::{PoolEngine, PoolSettings, UpstreamSettings};
use atelier_engine::port::{
    ENGINE_EVENTS_MAX, Engine, EngineError, EngineEvent, EngineState, Inputs, Output, Work,
    WorkError,
};
use atelier_ports::Line;
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use atelier_state::blame::Cause;
use atelier_state::pools::Protocol;
use atelier_testing::comfyui::workflows::{self as graphs, Fault};
use atelier_testing::comfyui::{ComfyUi, Options};
use atelier_testing::polling::until;
use atelier_workflow::Manifest;
use bytes::Bytes;
use prost::Message;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Ends a test that would hang.
const WAIT_MAX: Duration = Duration::from_secs(100);

type Ended = Result<Vec<Output>, WorkError>;

/// An engine and its supervision.
struct Worker {
    engine: Arc<PoolEngine>,
    _supervision: AbortOnDropHandle<()>,
}

struct Attempt {
    task: JoinHandle<Ended>,
    events: mpsc::Receiver<EngineEvent>,
    stop: CancellationToken,
}

fn settings(server: &ComfyUi) -> PoolSettings {
    let (url, serves) = (server.url(), "studio".to_owned());
    PoolSettings::new(UpstreamSettings { url, serves, ..Default::default() }, Protocol::ComfyUi)
}

impl Worker {
    fn start(settings: PoolSettings, line: Option<Line>) -> Worker {
        let engine = PoolEngine::open(settings, line).expect("a client");
        let task = tokio::spawn(engine.clone().supervise(CancellationToken::new()));
        Worker { engine, _supervision: AbortOnDropHandle::new(task) }
    }

    async fn ready(settings: PoolSettings) -> Worker {
        let worker = Worker::start(settings, None);
        worker.until_ready().await;
        worker
    }

    fn is_ready(&self) -> bool {
        matches!(*self.engine.ready().borrow(), EngineState::Ready(_))
    }

    async fn until_ready(&self) {
        self.until(|state| matches!(state, EngineState::Ready(_))).await;
    }

    async fn until_unfit(&self, part: &str) {
        self.until(|state| matches!(state, EngineState::Unfit(why) if why.contains(part))).await;
    }

    async fn until(&self, holds: impl FnMut(&EngineState) -> bool) {
        let mut state = self.engine.ready();
        let is_reached = timeout(WAIT_MAX, state.wait_for(holds)).await.is_ok();
        assert!(is_reached, "the state stays {:?}", *state.borrow());
    }

    fn begin(&self, graph: &Value) -> Attempt {
        self.begin_with(graph, Inputs::default())
    }

    fn begin_with(&self, graph: &Value, inputs: Inputs) -> Attempt {
        let work = work_of(graph, inputs);
        let ((sender, events), stop) = (mpsc::channel(ENGINE_EVENTS_MAX), CancellationToken::new());
        let (engine, stopped) = (self.engine.clone(), stop.clone());
        let task = tokio::spawn(async move { engine.attempt(work, sender, stopped).await });
        Attempt { task, events, stop }
    }

    async fn run(&self, graph: &Value) -> Ended {
        self.begin(graph).ended().await
    }

    /// Checks that the server still runs a workflow, and returns its own image.
    async fn check_works(&self, color: u32) {
        self.until_ready().await;
        assert_eq!(colors(&self.run(&graphs::plain(color)).await.expect("a result")), [color]);
    }
}

fn work_of(graph: &Value, mut inputs: Inputs) -> Work {
    let request = Digest([1; 32]);
    inputs.0.insert(request, json!({ "prompt": graph }).to_string().into());
    let parameters = wire::Workflow { request: request.to_string(), ..Default::default() };
    Work {
        work: 1,
        token: None,
        kind: Protocol::ComfyUi.kind().to_owned(),
        parameters: parameters.encode_to_vec().into(),
        inputs,
        lora_paths: BTreeMap::new(),
        checkpoint_steps: 0,
        resume: None,
    }
}

impl Attempt {
    async fn ended(&mut self) -> Ended {
        timeout(WAIT_MAX, &mut self.task).await.expect("it ends").expect("it does not panic")
    }
}

/// Returns the first pixel of each file.
fn colors(outputs: &[Output]) -> Vec<u32> {
    let color = |file: &Output| {
        let image = image::load_from_memory(&file.data).expect("an image").into_rgb8();
        let [red, green, blue] = image.get_pixel(0, 0).0;
        u32::from_be_bytes([0, red, green, blue])
    };
    outputs[..outputs.len() - 1].iter().map(color).collect()
}

fn manifest(outputs: &[Output]) -> Manifest {
    Manifest::parse(&outputs.last().expect("a manifest").data).expect("it is valid")
}

fn is_idle(server: &ComfyUi) -> bool {
    server.get("/queue") == json!({"queue_running": [], "queue_pending": []})
}

fn count_files(folder: &Path) -> usize {
    fs::read_dir(folder).into_iter().flatten().count()
}

#[track_caller]
fn check_error(ended: Ended, cause: Cause, parts: &[&str]) -> WorkError {
    let error = ended.expect_err("it fails");
    assert_eq!(error.cause, cause, "{error:?}");
    assert!(parts.iter().all(|part| error.to_string().contains(part)), "{error}");
    error
}
