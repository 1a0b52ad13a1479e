//! The `Engine` trait: what a node requests from whatever runs its jobs.
//!
//! A job's kind and parameters pass through as bytes, because only the implementation understands
//! them. An engine must not know the queue or the log.
//!
//! Every engine keeps this contract:
//! - each piece of work has one result, which comes at the next step boundary once `stop` is cancelled;
//! - an engine with checkpoints reports one before it returns from work stopped after its first step;
//! - outputs are in the order of their index, from the one at which the work was resumed;
//! - events are sent with `try_send`: a slow listener loses steps, and never delays them.

mod delivery;
mod work_error;

pub use delivery::Delivery;
pub use work_error::{Symptom, WorkError};

use crate::legacy;
use crate::model_files::ModelFiles;
use crate::pool::PoolRole;
use atelier_state::lease::FencingToken;
use atelier_state::registry::Manifest;
use atelier_state::{Digest, Warning};
use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Events that wait for their reader. The engine fills the channel, and drops the newest event when it
/// is full: progress is only displayed, and a lost checkpoint costs a few steps.
pub const ENGINE_EVENTS_MAX: usize = 64;

/// Bytes of a preview. One of 128 x 128 pixels is always smaller. A larger one is dropped, and its
/// step is reported without it.
pub const PREVIEW_BYTES_MAX: usize = 64 * 1024;

/// The stage of the only step that a served model's engine reports. Its `steps` are the tokens of the
/// whole response.
pub const TOKENS_STAGE: &str = "tokens";

/// Runs jobs. Work beyond its capacity waits.
///
/// A worker calls only [`Engine::deliver`]. An implementation defines [`Engine::run`], and the longer
/// forms if it has more to report. Without any of them, its work fails with [`EngineError::Failed`].
pub trait Engine: Send + Sync + 'static {
    /// Runs one piece of work.
    ///
    /// # Errors
    /// - [`EngineError::Refused`]: another attempt would fail in the same way.
    /// - [`EngineError::Crashed`], [`EngineError::Failed`], [`EngineError::Interrupted`]: another
    ///   attempt may succeed.
    /// - [`EngineError::Stopped`]: `stop` was cancelled.
    /// - [`EngineError::Unfit`]: the work was never begun, and no engine here can start now.
    ///
    /// # Cancel safety
    /// A dropped future stops the work at the next step boundary, as `stop` does.
    fn run(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        legacy::draw::run(self, work, events, stop)
    }

    /// As [`Engine::run`], with the cause of a failure.
    ///
    /// An engine that knows more than [`EngineError`] can express, such as that the work is too large
    /// for it, implements this, and `run` in terms of it. So does an engine that wraps another.
    fn attempt(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        Box::pin(self.run(work, events, stop).err_into())
    }

    /// As [`Engine::attempt`], for an engine that stores outputs while it works, or that deletes
    /// its own copies afterwards.
    fn deliver(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
        _delivery: Arc<dyn Delivery>,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        self.attempt(work, events, stop)
    }

    /// The former name of [`Engine::run`].
    #[doc(hidden)]
    fn draw(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        legacy::draw::draw(self, work, events, stop)
    }

    /// Tests an engine that has no image model of its own, after work has failed on it. The failure
    /// counts against the job only if this succeeds. By default, being ready is enough.
    ///
    /// # Errors
    /// The test has failed.
    fn probe(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Names a job that it may be given soon, so that it can prepare in the background.
    ///
    /// It returns at once, never delays running work, and may ignore the job.
    fn plan_ahead(&self, _kind: &str, _parameters: &Bytes) {}

    /// Reports whether it can run work, now and whenever any of its engines changes.
    fn ready(&self) -> watch::Receiver<EngineState>;

    /// Returns the state of each engine that it consists of, always in the same order.
    fn engines(&self) -> Vec<EngineState> {
        vec![self.ready().borrow().clone()]
    }

    /// Returns its use of the machine without waiting, as far as that is known.
    fn vitals(&self) -> Vitals {
        Vitals::default()
    }

    /// Returns the memory that its largest engine has for ControlNets and large images; `None` if
    /// that is not known.
    fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        None
    }

    /// Returns why a ready engine computes on the CPU, although it may use a GPU.
    fn cpu_fallback(&self) -> Option<CpuFallback> {
        None
    }

    /// Returns why the self-test of a ready engine suggests that its images are wrong.
    fn self_test_warning(&self) -> Option<SelfTestWarning> {
        None
    }

    /// Ends the current model and starts to load a stored version. Work in progress ends with
    /// [`EngineError::Stopped`].
    ///
    /// When the future completes, [`Engine::engines`] shows no state of the earlier model.
    fn load(&self, _version: StoredVersion) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns false on a node that was started without a model. Its engines start no process and
    /// stay [`EngineState::Loading`] until [`Engine::load`].
    fn has_configured_model(&self) -> bool {
        true
    }

    /// Returns the pool whose jobs it runs, whether or not it is ready. That never changes.
    fn pool(&self) -> Option<PoolRole> {
        None
    }
}

/// A model version in the node's store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVersion {
    /// What the engine must report after loading it.
    pub manifest: Manifest,
    /// Holds exactly the manifest's paths.
    pub directory: PathBuf,
}

/// An engine's use of its machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// Bytes of memory: of its GPUs, or else of its processes; 0 where that is not known.
    pub memory: u64,
    /// Bytes of memory in total; 0 where that is not known.
    pub memory_total: u64,
    /// The temperature of its hottest GPU.
    pub celsius: Option<i32>,
}

#[doc(hidden)]
pub use crate::legacy::{DrawRequest, Picture, Pictures};
pub use atelier_proto::client::v1::{CpuFallback, SelfTestWarning};
pub use atelier_proto::engine::v1::ControlNetCapacity;

/// One piece of work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Work {
    /// The caller's name for it, unique while its process lives.
    pub work: u64,
    /// The lease's fencing token; `None` for work without a lease, such as a probe.
    pub token: Option<FencingToken>,
    /// For example `text_to_image/v1`; says how to read the parameters.
    pub kind: String,
    /// As the job carries them.
    pub parameters: Bytes,
    /// What the parameters name by digest.
    pub inputs: Inputs,
    /// Where each file of the job's LoRAs and ControlNets is. The engine verifies the digests.
    pub lora_paths: BTreeMap<Digest, PathBuf>,
    /// Steps between checkpoints; 0: after each step that costs more than a quarter of a second.
    pub checkpoint_steps: u32,
    /// An earlier attempt's checkpoint; `None` to start from the beginning.
    pub resume: Option<Resume>,
}

/// The files that a piece of work begins from, by digest.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Inputs(pub BTreeMap<Digest, Bytes>);

impl fmt::Debug for Inputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Pixels do not belong into logs.
        write!(f, "{} inputs", self.0.len())
    }
}

/// A checkpoint to continue from. An engine of another class or model starts again with the first
/// image, and one that cannot use the latents with the current image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resume {
    /// The determinism class of the engine that made it.
    pub class: String,
    /// Its model.
    pub model: String,
    /// How far it had come.
    pub point: Point,
}

/// A place in a piece of work: all images before `image` are finished, and `step` steps of that
/// one.
#[derive(Clone, PartialEq, Eq)]
pub struct Point {
    /// The image that is next, or begun.
    pub image: u32,
    /// Its steps that are done.
    pub step: u32,
    /// Its latents, f32, little-endian; empty where no step is done.
    pub latents: Bytes,
}

impl fmt::Debug for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Latents do not belong into logs.
        let Point { image, step, latents } = self;
        write!(f, "image {image} step {step} ({} bytes)", latents.len())
    }
}

/// What an engine reports while it works.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineEvent {
    /// A step was finished, or resumed at.
    Step(EngineStep),
    /// Another engine could continue from here.
    Checkpoint(EngineCheckpoint),
}

/// A place in a piece of work with all that was finished before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineCheckpoint {
    /// The engine's class. Only an engine of the same class and model may continue.
    pub class: String,
    /// Its model.
    pub model: String,
    /// How far it has come.
    pub point: Point,
    /// The images that this attempt has finished.
    pub pictures: Vec<Output>,
}

/// One finished step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineStep {
    /// `encode`, `denoise` or `decode` for images; the last has two steps, to pixels and to a file's bytes.
    pub stage: String,
    /// The index of the image.
    pub image: u32,
    /// 1..=steps.
    pub step: u32,
    /// How many this stage has.
    pub steps: u32,
    /// What this work has cost so far.
    pub spent: StageTimes,
    /// A preview of the image.
    pub preview: Option<Preview>,
}

impl EngineStep {
    /// Whether only the encoding of the last of so many images remains, so that other work can start.
    #[must_use]
    pub fn frees_device(&self, images: u32) -> bool {
        let is_last_image = self.image.saturating_add(1) >= images;
        self.stage == "decode" && (self.step, self.steps) == (1, 2) && is_last_image
    }
}

/// A small PNG or JPEG of an unfinished image. Only the newest matters. It is never logged, and is
/// stored only for a caller who interrupts the job.
#[derive(Clone, PartialEq, Eq)]
pub struct Preview(Bytes);

impl Preview {
    /// Wraps a PNG or a JPEG; `None` if it is empty or longer than [`PREVIEW_BYTES_MAX`].
    #[must_use]
    pub fn new(png: Bytes) -> Option<Preview> {
        (1..=PREVIEW_BYTES_MAX).contains(&png.len()).then_some(Preview(png))
    }

    /// Returns the file; an absent preview is empty bytes.
    #[must_use]
    pub fn into_bytes(preview: Option<Preview>) -> Bytes {
        preview.map_or_else(Bytes::new, |preview| preview.0)
    }
}

impl fmt::Debug for Preview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Pixels do not belong into logs.
        write!(f, "preview ({} bytes)", self.0.len())
    }
}

/// Time that a piece of work has spent in each stage, all its images together, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StageTimes {
    /// From prompt to embeddings.
    pub encode_us: u64,
    /// From noise to latents.
    pub denoise_us: u64,
    /// From latents to a file's bytes.
    pub decode_us: u64,
}

/// A result that the cluster stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// Its index among the work's outputs.
    pub image: u32,
    /// For example `image/png`.
    pub media_type: String,
    /// The encoded file.
    pub data: Bytes,
    /// What the engine did not apply as sent. Every image of a request has the same, so that a
    /// resumed request reports them too; an event could be dropped.
    pub warnings: Vec<Warning>,
}

/// Whether an engine can run work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineState {
    /// It starts, or starts again.
    Loading {
        /// Read so far.
        bytes: u64,
        /// To be read; 0 while not known.
        total: u64,
    },
    /// It can run work.
    Ready(EngineInfo),
    /// It cannot start, loaded the wrong files or fails its health check; the text is the last
    /// error. It is retried.
    Unfit(String),
}

/// Describes an engine that is ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineInfo {
    /// Determinism class: engine build, backend, device kind.
    pub class: String,
    /// The engine's own name for its model: the label of the manifest, if there is one.
    pub model: String,
    /// The served model or the pool whose jobs it runs; `None` for the image queue.
    pub serves: Option<Arc<str>>,
    /// `None` unless it generates images. Probes, checkpoints and speed comparisons require it.
    pub images: Option<ImageDefaults>,
    /// What the model was loaded from; empty where there are no files.
    pub files: Arc<ModelFiles>,
}

impl EngineInfo {
    /// Returns the image defaults; all zero if the engine generates no images.
    #[must_use]
    pub fn image_defaults(&self) -> ImageDefaults {
        self.images.unwrap_or_default()
    }
}

/// What an image model uses for the parameters that a job omits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImageDefaults {
    /// In pixels.
    pub width: u32,
    /// In pixels.
    pub height: u32,
    /// Denoising steps.
    pub steps: u32,
    /// The model is not distilled, so it uses guidance.
    pub guided: bool,
}

/// Why work has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// The request is at fault, so another attempt would fail in the same way.
    #[error("{0}")]
    Refused(String),
    /// The engine's process died or fell silent.
    #[error("engine crashed: {0}")]
    Crashed(String),
    /// This attempt failed; the engine lives.
    #[error("{0}")]
    Failed(String),
    /// Something outside the engine ended this attempt, so it does not count against the worker.
    #[error("{0}")]
    Interrupted(String),
    /// Its `stop` was cancelled.
    #[error("stopped")]
    Stopped,
    /// The engine has given up, so this work was never begun; give it to another.
    #[error("engine is unfit: {0}")]
    Unfit(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_is_neither_empty_nor_large() {
        let check = |bytes: usize| Preview::new(vec![7; bytes].into()).is_some();
        assert_eq!(
            [0, 1, PREVIEW_BYTES_MAX, PREVIEW_BYTES_MAX + 1].map(check),
            [false, true, true, false]
        );
        let preview = Preview::new(vec![7; 3].into());
        assert_eq!(format!("{preview:?}"), "Some(preview (3 bytes))");
        assert_eq!(Preview::into_bytes(preview), vec![7; 3]);
        assert_eq!(Preview::into_bytes(None), Bytes::new());
    }
}
