//! Generates the image that tests and times an engine in place of a user's job.

use super::Stopwatch;
use crate::worker::run_probe;
use atelier_engine::port::{ENGINE_EVENTS_MAX, Engine, EngineError, EngineInfo, Inputs, Work};
use atelier_engine::text_to_image::{JobSpec, SIDE_MIN};
use atelier_ports::Clock;
use atelier_proto::client::v1 as wire;
use atelier_state::registry::PROBE_PROMPTS;
use std::collections::BTreeMap;
use std::pin::pin;
use tokio::sync::mpsc;

/// Work numbers of health probes follow this. Jobs count from 1, a rollout's probes from 1 << 63.
pub(super) const FIRST_WORK: u64 = 1 << 62;
/// The longest side of a probe image: large enough to keep a GPU busy.
const SIDE_MAX: u32 = 512;
const STEPS: u32 = 9;
const BRIEF_SIDE_MAX: u32 = 256;
const BRIEF_STEPS: u32 = 2;

/// Returns the width and height of a model's probe image.
pub(super) fn side(info: &EngineInfo) -> u32 {
    info.image_defaults().width.min(info.image_defaults().height).clamp(SIDE_MIN, SIDE_MAX)
}

/// Generates one image, discards it and returns its timing.
pub(super) async fn run(
    engine: &dyn Engine,
    clock: &dyn Clock,
    info: &EngineInfo,
    work: u64,
) -> Result<Stopwatch, EngineError> {
    generate(engine, clock, (side(info), STEPS), work).await
}

/// Generates an image that is too small to be timed. A job waits for this, also on a CPU.
pub(super) async fn run_briefly(
    engine: &dyn Engine,
    clock: &dyn Clock,
    info: &EngineInfo,
    work: u64,
) -> Result<(), EngineError> {
    generate(engine, clock, (side(info).min(BRIEF_SIDE_MAX), BRIEF_STEPS), work).await.map(drop)
}

async fn generate(
    engine: &dyn Engine,
    clock: &dyn Clock,
    (side, steps): (u32, u32),
    work: u64,
) -> Result<Stopwatch, EngineError> {
    let job = JobSpec::new(wire::TextToImage {
        prompt: PROBE_PROMPTS[0].to_owned(),
        width: side,
        height: side,
        steps,
        ..Default::default()
    });
    let job = job.map_err(|faults| EngineError::Refused(format!("{faults:?}")))?;
    let request = Work {
        work,
        token: None,
        kind: job.kind().to_owned(),
        parameters: job.encode(),
        inputs: Inputs::default(),
        checkpoint_steps: 0,
        resume: None,
        lora_paths: BTreeMap::new(),
    };
    let mut stopwatch = Stopwatch::new(&request);
    let (sender, mut events) = mpsc::channel(ENGINE_EVENTS_MAX);
    let mut generated = pin!(run_probe(engine, request, sender));
    loop {
        tokio::select! {
            biased;
            Some(event) = events.recv() => stopwatch.observe(clock.now(), &event),
            result = &mut generated => return result.map(|_| stopwatch),
        }
    }
}
