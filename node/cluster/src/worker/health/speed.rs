//! Measures what a forward pass costs on this worker, per pixel.
//!
//! The cost is the lowest of the last few samples. Warm-up, a stall and other load only add time, so
//! they count only if they affect every sample.

use super::probe;
use atelier_engine::port::{EngineEvent, EngineInfo, Work};
use atelier_engine::text_to_image::JobSpec;
use std::collections::VecDeque;
use std::time::Duration;

/// Samples that a cost is taken from.
const SAMPLES: usize = 3;
/// Images are added to a sample until it has this duration or [`SAMPLE_PASSES`].
const SAMPLE_TIME: Duration = Duration::from_secs(1);
const SAMPLE_PASSES: u64 = 32;
/// A pass at the model's default size counts as at least this long. Shorter times mostly measure the
/// operating system's scheduler.
const PASS_NS_MIN: u64 = 60_000_000;
/// Images above this multiple of the default pixels are not measured: attention is quadratic.
const PIXELS_FACTOR_MAX: u64 = 4;
/// Denoising time of images that cannot be measured, after which a probe is wanted instead.
const UNMEASURED_MAX: Duration = Duration::from_secs(60);

/// Times the denoising steps of one request.
pub(in crate::worker) struct Stopwatch {
    parameters: Option<JobSpec>,
    last: Option<Mark>,
    steps: u64,
    elapsed: Duration,
    engine_us: u64,
}

/// A point in an image's denoising.
struct Mark {
    at: Duration,
    image: u32,
    step: u32,
    engine_us: u64,
}

/// The denoising of one request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub(super) pixels: u64,
    pub(super) passes: u64,
    pub(super) elapsed: Duration,
}

impl Stopwatch {
    pub(in crate::worker) fn new(request: &Work) -> Stopwatch {
        // A ControlNet or an upscale makes steps longer, and the worker would count as slow.
        let job = JobSpec::decode(&request.kind, &request.parameters).ok();
        let parameters = job.filter(|job| job.control.is_none() && job.upscale.is_none());
        Stopwatch { parameters, last: None, steps: 0, elapsed: Duration::ZERO, engine_us: 0 }
    }

    /// Counts the time between consecutive steps. That leaves out the wait for an engine, the first
    /// step of an image, and the steps that a checkpoint or an input image skips.
    pub(in crate::worker) fn observe(&mut self, now: Duration, event: &EngineEvent) {
        let EngineEvent::Step(step) = event else { return };
        if step.stage != "denoise" {
            return;
        }
        let engine_us = step.spent.denoise_us;
        let mark = Mark { at: now, image: step.image, step: step.step, engine_us };
        let is_previous = |it: &Mark| it.image == step.image && it.step + 1 == step.step;
        if let Some(last) = self.last.replace(mark).filter(is_previous) {
            self.steps += 1;
            self.elapsed += now.saturating_sub(last.at);
            self.engine_us += engine_us.saturating_sub(last.engine_us);
        }
    }

    pub(super) fn finish(self, info: &EngineInfo) -> Timing {
        let parameters = self.parameters.map(|job| job.with_defaults(info.image_defaults()));
        let is_guided = parameters.as_ref().is_some_and(|it| it.guidance.is_some());
        Timing {
            pixels: parameters.map_or(0, |it| u64::from(it.width) * u64::from(it.height)),
            passes: self.steps * (1 + u64::from(is_guided)),
            // The engine's clock misses a pause between steps, and the node's is too short if it
            // receives several steps at once.
            elapsed: self.elapsed.max(Duration::from_micros(self.engine_us)),
        }
    }
}

/// The samples of the model that is loaded.
#[derive(Debug, Default)]
pub(super) struct Speed {
    model: String,
    floor_ns: u64,
    samples: VecDeque<u64>,
    sampled_at: Duration,
    partial: Partial,
    unmeasured: Duration,
}

/// A sample that is not complete.
#[derive(Debug, Default)]
struct Partial {
    passes: u64,
    pixel_passes: u64,
    elapsed: Duration,
}

impl Speed {
    /// Returns nanoseconds per pixel and forward pass; 0 until there are enough samples.
    pub(super) fn cost_ns(&self) -> u64 {
        let lowest = self.samples.iter().min().filter(|_| self.samples.len() == SAMPLES);
        lowest.map_or(0, |lowest| self.floor_ns.max(*lowest))
    }

    pub(super) fn is_at_floor(&self) -> bool {
        self.cost_ns() == self.floor_ns
    }

    pub(super) fn sampled_at(&self) -> Duration {
        self.sampled_at
    }

    /// Whether the recent jobs were all of a kind that cannot be measured.
    pub(super) fn is_stale(&self) -> bool {
        self.unmeasured >= UNMEASURED_MAX
    }

    pub(super) fn record(&mut self, now: Duration, info: &EngineInfo, timing: Timing) {
        let default_pixels =
            u64::from(info.image_defaults().width) * u64::from(info.image_defaults().height);
        if self.model != info.model {
            let floor_ns = (PASS_NS_MIN / default_pixels.max(1)).max(1);
            *self = Speed { model: info.model.clone(), floor_ns, ..Speed::default() };
        }
        // In an image smaller than a probe, the fixed cost of a pass outweighs that of the pixels.
        let probe_pixels = u64::from(probe::side(info)).pow(2);
        let sizes = probe_pixels..=PIXELS_FACTOR_MAX * default_pixels.max(probe_pixels);
        if timing.passes == 0 || !sizes.contains(&timing.pixels) {
            self.unmeasured += timing.elapsed;
            return;
        }
        self.partial.passes += timing.passes;
        self.partial.pixel_passes += timing.passes * timing.pixels;
        self.partial.elapsed += timing.elapsed;
        if self.partial.elapsed < SAMPLE_TIME && self.partial.passes < SAMPLE_PASSES {
            return;
        }
        let Partial { pixel_passes, elapsed, .. } = std::mem::take(&mut self.partial);
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        let cost_ns = elapsed.as_nanos() / u128::from(pixel_passes);
        self.samples.push_back(u64::try_from(cost_ns).unwrap_or(u64::MAX));
        (self.sampled_at, self.unmeasured) = (now, Duration::ZERO);
    }
}
