//! A ComfyUI server in virtual time. Its files follow from the stored request and the input file.

use crate::checkers::pools::{MISSING, POOL};
use crate::cluster::engine::{Device, STEPS};
use crate::cluster::small_disks::FILE_BYTES;
use atelier_engine::pool::{NODE_STAGE_PREFIX, PoolRole, workflow_of};
use atelier_engine::port::{
    Engine, EngineError, EngineEvent, EngineState, EngineStep, Output, StageTimes, Work, WorkError,
};
use atelier_state::pools::Protocol;
use atelier_workflow::media::media_type;
use atelier_workflow::{InputName, Manifest, Request};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Begins the prompt of a workflow with large files.
pub(super) const LARGE: &str = "large ";

/// The server of one process.
pub(crate) struct PoolEngine {
    step: Duration,
    device: Device,
    models: &'static [u64],
    catalog: watch::Sender<Bytes>,
    /// Whether one node class has another default at each reading of the catalog.
    has_random_default: bool,
}

/// Returns the graph of a workflow. `input` is the name of an uploaded file.
pub(super) fn graph(model: u64, prompt: &str, input: Option<&str>, files: u64) -> Value {
    let inputs = json!({ "model": model_name(model), "text": prompt, "image": input });
    json!({
        "1": { "class_type": "Generate", "inputs": inputs },
        "2": { "class_type": "Save", "inputs": { "images": ["1", 0], "files": files } },
    })
}

/// Returns a workflow's files, of which the first is an image, and then its manifest.
pub(super) fn result(prompt: &str, input: &[u8], files: u64) -> Vec<Bytes> {
    let file = |index: u64| {
        let head: &[u8] = if index == 0 { b"\x89PNG\r\n\x1a\n" } else { b"latents " };
        let content = blake3::hash(&[prompt.as_bytes(), input, &index.to_le_bytes()].concat());
        let padding = vec![0; if prompt.starts_with(LARGE) { FILE_BYTES } else { 0 }];
        Bytes::from([head, content.as_bytes(), &padding].concat())
    };
    let entry = |index| json!({ "filename": format!("{index}.out"), "type": "output" });
    let output = json!({ "images": Vec::from_iter((0..files).map(entry)), "text": [prompt] });
    let manifest = Manifest::of([("2".to_owned(), output)].into_iter().collect());
    let manifest = manifest.and_then(|it| it.to_bytes()).expect("a plan has at most 64 files");
    (0..files).map(file).chain([manifest.into()]).collect()
}

fn model_name(model: u64) -> String {
    format!("model-{model}.safetensors")
}

fn catalog(models: &[u64], default_seed: u64) -> Bytes {
    let names = Vec::from_iter(models.iter().copied().map(model_name));
    let seed = json!(["INT", { "default": default_seed }]);
    let catalog = json!({
        "object_info": {
            "Generate": { "input": { "required": { "model": [names], "seed": seed } } },
            "Save": { "input": { "required": {} }, "output_node": true },
        },
        "models": { "checkpoints": names },
        "system_stats": { "system": { "comfyui_version": "0.3.64" }, "devices": [] },
    });
    catalog.to_string().into()
}

impl PoolEngine {
    /// Starts the server of a new process.
    pub(crate) fn new(
        step: Duration,
        device: Device,
        models: &'static [u64],
        has_random_default: bool,
    ) -> PoolEngine {
        device.restart();
        let catalog = watch::Sender::new(catalog(models, 0));
        PoolEngine { step, device, models, catalog, has_random_default }
    }

    async fn generate(
        &self,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> Result<(), EngineError> {
        for step in 1..=STEPS {
            self.device.step(self.step).await?;
            if stop.is_cancelled() {
                return Err(EngineError::Stopped);
            }
            let (stage, spent) = (format!("{NODE_STAGE_PREFIX}1"), StageTimes::default());
            let step = EngineStep { stage, image: 0, step, steps: STEPS, spent, preview: None };
            // A listener that is slow loses steps.
            let _ = events.try_send(EngineEvent::Step(step));
        }
        Ok(())
    }
}

/// Returns the model that a job needs and its result; `None` if its request or input is absent.
fn read(work: &Work) -> Option<(String, Vec<Bytes>)> {
    let file = |digest: &str| work.inputs.0.get(&digest.parse().ok()?);
    let request =
        Request::parse(file(&workflow_of(&work.kind, &work.parameters)?.request)?).ok()?;
    let graph = serde_json::to_value(&request.graph).ok()?;
    let [generate, save] = ["1", "2"].map(|node| &graph[node]["inputs"]);
    let input = match generate["image"].as_str() {
        Some(name) => file(&InputName::parse(name)?.digest)?.clone(),
        None => Bytes::new(),
    };
    let result = result(generate["text"].as_str()?, &input, save["files"].as_u64()?);
    Some((generate["model"].as_str()?.to_owned(), result))
}

impl Engine for PoolEngine {
    fn run(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(async move { self.attempt(work, events, stop).await.map_err(|it| it.error) })
    }

    fn attempt(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        Box::pin(async move {
            self.device.begin(work.parameters.clone());
            let lacks = || EngineError::Refused("the server did not get a whole workflow".into());
            let (model, files) = read(&work).ok_or_else(lacks)?;
            if self.models.iter().all(|own| model_name(*own) != model) {
                // A real engine reads the catalog again after each decline.
                if self.has_random_default {
                    self.catalog.send_replace(catalog(self.models, work.work));
                }
                return Err(WorkError::declined(format!("{MISSING} {model}")));
            }
            let generated = self.generate(events, stop).await;
            self.device.note_outcome(&generated);
            generated.map_err(|error| self.device.error_of(error))?;
            let output = |(image, data): (u32, Bytes)| {
                let media_type = media_type(&data).to_owned();
                Output { image, media_type, data, warnings: Vec::new() }
            };
            Ok((0..).zip(files).map(output).collect())
        })
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.device.step(self.step))
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.device.states()
    }

    fn pool(&self) -> Option<PoolRole> {
        Some(PoolRole::new(POOL.into(), Protocol::ComfyUi, self.catalog.subscribe()))
    }
}
