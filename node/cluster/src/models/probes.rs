//! Generates and times a rollout's probe images.

use super::Shared;
use crate::worker::run_probe;
use atelier_engine::port::{Engine, EngineError, EngineInfo, ImageDefaults, Inputs, Work};
use atelier_engine::text_to_image::{GUIDANCE_DEFAULT, JobSpec, SIDE_MIN};
use atelier_proto::client::v1 as wire;
use atelier_state::ArtifactRef;
use atelier_state::registry::{PROBE_MEDIA_TYPE, PROBE_PROMPTS, ProbeRun};
use std::collections::BTreeMap;
use tokio::sync::mpsc;

/// The longest side of a probe image: enough to judge it, at a quarter of the usual cost.
const SIDE_MAX: u32 = 512;
/// The first work number of probes. The worker counts its own from 1.
const FIRST_WORK: u64 = 1 << 63;

/// Generates each probe prompt with the model's defaults, and stores the images.
pub(super) async fn run(
    shared: &Shared,
    engine: &dyn Engine,
    info: &EngineInfo,
) -> Result<ProbeRun, EngineError> {
    let (clock, side) =
        (&shared.parts.clock, info.image_defaults().width.clamp(SIDE_MIN, SIDE_MAX));
    let ImageDefaults { steps, guided, .. } = info.image_defaults();
    let guidance = wire::Guidance { scale: GUIDANCE_DEFAULT, negative_prompt: String::new() };
    let mut images = Vec::new();
    for (seed, prompt) in (0..).zip(PROBE_PROMPTS) {
        let job = JobSpec::new(wire::TextToImage {
            prompt: prompt.to_owned(),
            width: side,
            height: side,
            seed,
            guidance: guided.then(|| guidance.clone()),
            ..Default::default()
        });
        let job = job.map_err(|faults| EngineError::Refused(format!("{faults:?}")))?;
        let request = Work {
            work: FIRST_WORK + seed,
            token: None,
            kind: job.kind().to_owned(),
            parameters: job.encode(),
            inputs: Inputs::default(),
            checkpoint_steps: 0,
            resume: None,
            lora_paths: BTreeMap::new(),
        };
        let (begun, (events, _)) = (clock.now(), mpsc::channel(1));
        let image = run_probe(engine, request, events).await?.pop();
        let elapsed_ms = u64::try_from((clock.now() - begun).as_millis()).unwrap_or(u64::MAX);
        let data = image.ok_or_else(|| EngineError::Failed("no image".to_owned()))?.data;
        let bytes = data.len() as u64;
        let kept = shared.parts.link.store_image(None, data).await;
        let kept = kept.map_err(|error| EngineError::Failed(error.to_string()))?;
        let (digest, media_type) = (kept.digest, PROBE_MEDIA_TYPE.to_owned());
        images.push((ArtifactRef { digest, bytes, media_type, holders: kept.holders }, elapsed_ms));
    }
    let passes = u64::from(steps) * (1 + u64::from(guided));
    Ok(ProbeRun { work: u64::from(side).pow(2) * passes, images })
}
