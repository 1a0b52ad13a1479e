//! An engine in virtual time: its image follows from the parameters and the model version, through
//! any number of attempts and from any checkpoint.

use super::bandwidth;
use super::files::{blob_of, is_intact};
use super::loaded::Loaded;
use super::sizes::needed_bytes;
use super::versions::Defect;
use crate::checkers::capacity::TOO_LARGE;
use crate::world::Trouble;
use atelier_engine::port::{
    ControlNetCapacity, Engine, EngineCheckpoint, EngineError, EngineEvent, EngineState,
    EngineStep, Output, Point, StageTimes, StoredVersion, Symptom, Work, WorkError,
};
use atelier_engine::text_to_image::{loras_of, pictures_of};
use atelier_ports::tasks;
use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Denoise steps of a picture.
pub(crate) const STEPS: u32 = 8;

/// Begins whatever an engine says of a failure that the plan has made.
pub(crate) const MADE: &str = "simulated";
/// After so much silence an engine is killed. The real one's watchdog learns it from the steps before.
const SILENCE: Duration = Duration::from_secs(10);
/// For an engine that was killed to be there again.
const LOADING: Duration = Duration::from_secs(1);
/// The time to load a stored version.
const SWITCHING: Duration = Duration::from_millis(1_500);
/// An image is large if its prompt has this word.
pub(super) const LARGE: &str = "poster";
/// Ten of these fill the smallest image store.
const LARGE_BYTES: usize = 110_000;
/// With this word, it takes many seconds on a link with a low bandwidth.
pub(super) const HUGE: &str = "tapestry";
/// Until the faults end, an engine refuses a job with this word in its prompt.
pub(super) const REFUSED_JOB: &str = "gibberish";
/// A job with this word in its prompt fails on every engine, with an error that does not say why.
pub(super) const FAULTY_JOB: &str = "poison";
/// Until the faults end, a faulty job that also has this word gets its engine killed.
pub(super) const LETHAL_JOB: &str = "venom";
/// The error of a model version that is defective.
pub(super) const DEFECTIVE_MODEL: &str = "the image is not a number";
/// The first work number of the probes of health checks and rollouts.
const PROBES: u64 = 1 << 62;

/// The device of a machine, which outlives its processes: whether it can draw, and what is wrong with it.
#[derive(Clone)]
pub(crate) struct Device {
    class: u64,
    /// The memory that it has for a job; `None` if every job fits.
    pub(super) spare_bytes: Option<u64>,
    has_failed: Arc<AtomicBool>,
    state: watch::Sender<EngineState>,
    trouble: watch::Sender<Option<Trouble>>,
    /// What each new process loads.
    configured: Loaded,
    model: watch::Sender<Loaded>,
    is_healed: Arc<AtomicBool>,
    // The parameters of each job that was begun.
    begun: Arc<Mutex<Vec<Bytes>>>,
}

impl Device {
    pub(crate) fn new(class: u64, configured: Loaded) -> Device {
        let device = Device {
            class,
            spare_bytes: None,
            has_failed: Arc::default(),
            state: watch::Sender::new(loading()),
            trouble: watch::Sender::new(None),
            model: watch::Sender::new(configured.clone()),
            configured,
            is_healed: Arc::default(),
            begun: Arc::default(),
        };
        device.load();
        device
    }

    /// Lets something go wrong with it, or nothing more.
    pub(crate) fn suffer(&self, trouble: Option<Trouble>) {
        self.trouble.send_replace(trouble);
        match trouble {
            Some(Trouble::Crash) => drop(self.state.send_replace(loading())),
            Some(Trouble::Hang | Trouble::Memory | Trouble::Slow) => {}
            None => self.load(),
        }
    }

    pub(super) fn is_troubled(&self) -> bool {
        self.trouble.borrow().is_some()
    }

    /// Whether any work that fitted has ever failed on it.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::SeqCst)
    }

    /// Ends the defects that only jobs show, because a version that has them may be active by now.
    pub(crate) fn heal(&self) {
        self.is_healed.store(true, Ordering::SeqCst);
    }

    /// Returns the label of the model that is loaded.
    pub(crate) fn model(&self) -> Option<String> {
        self.model.borrow().label().map(str::to_owned)
    }

    /// The parameters of every job that it ever began, in order.
    pub(crate) fn begun(&self) -> Vec<Bytes> {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// As [`Device::begun`], and starts a new list.
    pub(super) fn take_begun(&self) -> Vec<Bytes> {
        std::mem::take(&mut self.begun.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn begin(&self, parameters: Bytes) {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner).push(parameters);
    }

    /// Records whether work that fitted has failed.
    pub(super) fn note_outcome<T>(&self, outcome: &Result<T, EngineError>) {
        let has_failed = !matches!(outcome, Ok(_) | Err(EngineError::Stopped));
        self.has_failed.fetch_or(has_failed, Ordering::SeqCst);
    }

    /// Returns the error of an engine that knows that it was killed, if it has crashed.
    pub(super) fn error_of(&self, error: EngineError) -> WorkError {
        let is_killed = matches!(error, EngineError::Crashed(_))
            && *self.trouble.borrow() == Some(Trouble::Crash);
        let symptom = if is_killed { Symptom::Vanished } else { Symptom::Plain };
        WorkError::from(error).with_symptom(symptom)
    }

    pub(super) fn states(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }

    /// Loads what a new process begins with.
    pub(super) fn restart(&self) {
        self.switch(self.configured.clone());
    }

    fn load(&self) {
        let state = self.model.borrow().state(name_of(self.class));
        self.state.send_replace(state);
    }

    /// Replaces the model. Work in progress stops after its step.
    fn switch(&self, model: Loaded) {
        self.model.send_replace(model);
        if *self.trouble.borrow() != Some(Trouble::Crash) {
            self.load();
        }
    }

    /// Applies the model's defect to a piece of work: returns the time of its steps, or its error.
    fn pace(&self, step: Duration, is_probe: bool) -> Result<Duration, EngineError> {
        let is_healed = self.is_healed.load(Ordering::SeqCst);
        let failed = Err(EngineError::Failed(format!("{MADE}: {DEFECTIVE_MODEL}")));
        match self.model.borrow().defect() {
            Some(Defect::FailsProbes) if is_probe => failed,
            Some(Defect::FailsJobs) if !is_probe && !is_healed => failed,
            Some(Defect::Slow) if !is_healed => Ok(4 * step),
            _ => Ok(step),
        }
    }

    /// Takes the time of one step.
    pub(super) async fn step(&self, pace: Duration) -> Result<(), EngineError> {
        let mut trouble = self.trouble.subscribe();
        let now = *trouble.borrow_and_update();
        match now {
            None => sleep(pace).await,
            Some(Trouble::Slow) => sleep(20 * pace).await,
            Some(Trouble::Memory) => {
                sleep(pace).await;
                return Err(EngineError::Failed(format!("{MADE}: out of memory")));
            }
            Some(Trouble::Crash) => {
                // The next one is loaded when the trouble is over.
                return Err(EngineError::Crashed(format!("{MADE} crash")));
            }
            Some(Trouble::Hang) => {
                sleep(SILENCE).await;
                self.state.send_replace(loading());
                let device = self.clone();
                tasks::spawn(async move {
                    sleep(LOADING).await;
                    device.load();
                });
                return Err(EngineError::Crashed(format!("{MADE} silence")));
            }
        }
        Ok(())
    }
}

fn loading() -> EngineState {
    EngineState::Loading { bytes: 0, total: 0 }
}

/// Draws one picture a job.
pub(crate) struct HostEngine {
    step: Duration,
    is_forgetful: bool,
    device: Device,
}

impl HostEngine {
    /// Starts the engine of a new process.
    pub(crate) fn new(step: Duration, device: Device, is_forgetful: bool) -> HostEngine {
        device.restart();
        HostEngine { step, is_forgetful, device }
    }

    /// Waits for a model. Returns its label, and a receiver that changes when it is replaced.
    async fn model(&self) -> Result<(String, watch::Receiver<Loaded>), EngineError> {
        let mut changes = self.device.model.subscribe();
        let loaded = changes.wait_for(|model| !matches!(model, Loaded::Nothing)).await;
        let label = loaded.ok().and_then(|model| model.label().map(str::to_owned));
        let label = label.ok_or_else(|| EngineError::Unfit(format!("{MADE}: no model")))?;
        Ok((label, changes))
    }
}

fn name_of(class: u64) -> String {
    format!("simulated {class}")
}

/// The latents after one step more, as engines of a class compute them.
fn denoised(class: u64, latents: &[u8]) -> Bytes {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&class.to_le_bytes()).update(latents);
    Bytes::copy_from_slice(hasher.finalize().as_bytes())
}

fn noise(class: u64, model: &str, parameters: &[u8]) -> Bytes {
    denoised(class, &[model.as_bytes(), parameters].concat())
}

/// The image of parameters: noise, and all steps on one class of engines and one model.
pub(crate) fn picture(class: u64, model: &str, parameters: &[u8]) -> Bytes {
    let first = noise(class, model, parameters);
    decoded((0..STEPS).fold(first, |latents, _| denoised(class, &latents)), parameters)
}

fn decoded(latents: Bytes, parameters: &[u8]) -> Bytes {
    let sizes = [(LARGE, LARGE_BYTES), (HUGE, bandwidth::IMAGE_BYTES as usize)];
    match sizes.into_iter().find(|(word, _)| has_word(parameters, word)) {
        Some((_, bytes)) => latents.repeat(bytes / latents.len()).into(),
        None => latents,
    }
}

/// Whether a job's prompt has a word.
pub(super) fn has_word(parameters: &[u8], word: &str) -> bool {
    parameters.windows(word.len()).any(|it| it == word.as_bytes())
}

/// Checks that a job comes with its input images and LoRAs.
fn check_inputs(work: &Work) -> Result<(), WorkError> {
    let lacks = |what| Err(EngineError::Refused(format!("the engine did not get {what}")).into());
    for digest in pictures_of(&work.kind, &work.parameters) {
        if work.inputs.0.get(&digest).is_none_or(|png| blob_of(png).digest != digest) {
            return lacks("an input image");
        }
    }
    for blob in loras_of(&work.kind, &work.parameters).iter().flat_map(|files| files.blobs()) {
        let Some(path) = work.lora_paths.get(&blob.digest) else { return lacks("a LoRA") };
        // It may have been damaged since it was fetched. The real engine reports that so too.
        if !is_intact(path, blob.digest) {
            return Err(WorkError::storage(format!("{MADE}: a LoRA does not match its digest")));
        }
    }
    Ok(())
}

impl HostEngine {
    fn generate(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        let (class, is_forgetful) = (self.device.class, self.is_forgetful);
        Box::pin(async move {
            let is_probe = request.work >= PROBES;
            if !is_probe {
                self.device.begin(request.parameters.clone());
            }
            let (model, replaced) = self.model().await?;
            let pace = self.device.pace(self.step, is_probe)?;
            let resumed = request
                .resume
                .filter(|it| it.class == name_of(class) && it.model == model && it.point.step > 0);
            let (first, mut latents) = match resumed {
                Some(resume) if is_forgetful => (resume.point.step - 1, resume.point.latents),
                Some(resume) => (resume.point.step, resume.point.latents),
                None => (0, noise(class, &model, &request.parameters)),
            };
            for step in first + 1..=STEPS {
                self.device.step(pace).await?;
                if replaced.has_changed().unwrap_or(true) {
                    return Err(EngineError::Stopped);
                }
                latents = denoised(class, &latents);
                let told = EngineStep {
                    stage: "denoise".to_owned(),
                    image: 0,
                    step,
                    steps: STEPS,
                    spent: StageTimes::default(),
                    preview: None,
                };
                let is_due = request.checkpoint_steps > 0
                    && step.is_multiple_of(request.checkpoint_steps)
                    && step < STEPS;
                // As the port says: a listener that is slow loses steps.
                let _ = events.try_send(EngineEvent::Step(told));
                if is_due || stop.is_cancelled() {
                    let point = Point { image: 0, step, latents: latents.clone() };
                    let (class, model) = (name_of(class), model.clone());
                    let told = EngineCheckpoint { class, model, point, pictures: Vec::new() };
                    let _ = events.try_send(EngineEvent::Checkpoint(told));
                }
                if stop.is_cancelled() {
                    return Err(EngineError::Stopped);
                }
            }
            Ok(vec![Output {
                image: 0,
                media_type: "image/png".to_owned(),
                data: decoded(latents, &request.parameters),
                warnings: Vec::new(),
            }])
        })
    }
}

impl Engine for HostEngine {
    fn run(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(async move { self.attempt(request, events, stop).await.map_err(|it| it.error) })
    }

    fn attempt(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        Box::pin(async move {
            let needed = needed_bytes(&request.parameters);
            if let Some(spare) = self.device.spare_bytes.filter(|spare| *spare < needed) {
                self.device.begin(request.parameters);
                let message = format!("{MADE}: {TOO_LARGE}: it needs {needed} bytes, of {spare}");
                return Err(WorkError::too_large(message, needed - spare));
            }
            if has_word(&request.parameters, FAULTY_JOB) {
                let is_lethal = has_word(&request.parameters, LETHAL_JOB)
                    && !self.device.is_healed.load(Ordering::SeqCst);
                self.device.begin(request.parameters);
                let error =
                    WorkError::from(EngineError::Failed(format!("{MADE}: an internal error")));
                return Err(if is_lethal { error.with_symptom(Symptom::Vanished) } else { error });
            }
            let is_refused = has_word(&request.parameters, REFUSED_JOB);
            if is_refused && !self.device.is_healed.load(Ordering::SeqCst) {
                self.device.begin(request.parameters);
                return Err(EngineError::Refused(format!("{MADE}: an invalid prompt")).into());
            }
            check_inputs(&request)?;

            // Every second crash is a kill from outside.
            let may_be_killed = request.work.is_multiple_of(2);
            let result = self.generate(request, events, stop).await;
            self.device.note_outcome(&result);
            result.map_err(
                |error| if may_be_killed { self.device.error_of(error) } else { error.into() },
            )
        })
    }

    fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        let available_bytes = self.device.spare_bytes?;
        Some(ControlNetCapacity { available_bytes, bits_per_weight: 8.0 })
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.device.states()
    }

    fn load(&self, StoredVersion { manifest, directory }: StoredVersion) -> BoxFuture<'_, ()> {
        let device = self.device.clone();
        device.switch(Loaded::Nothing);
        let superseded = device.model.subscribe();
        tasks::spawn(async move {
            sleep(SWITCHING).await;
            if superseded.has_changed().unwrap_or(true) {
                return;
            }
            let is_whole = manifest
                .files()
                .iter()
                .all(|(path, blob)| is_intact(&directory.join(path), blob.digest));
            device.switch(if !is_whole {
                Loaded::Failed("a file is missing or damaged")
            } else if Defect::of(manifest.blobs()) == Some(Defect::DoesNotLoad) {
                Loaded::Failed("a tensor is missing")
            } else {
                Loaded::Stored(manifest)
            });
        });
        Box::pin(ready(()))
    }

    fn has_configured_model(&self) -> bool {
        !matches!(self.device.configured, Loaded::Nothing)
    }
}
