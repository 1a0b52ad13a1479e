//! Measures what an attempt consumes, for its tenant's usage.

use atelier_engine::port::{EngineEvent, EngineState, StageTimes, TOKENS_STAGE};
use atelier_engine::text_to_image::pixel_steps;
use atelier_proto::peer::v1::AttemptTimes;
use atelier_state::usage::Consumption;
use std::time::Duration;

/// The consumption of one attempt so far.
#[derive(Debug, Default)]
pub(super) struct Meter {
    consumed: Consumption,
    begun: Duration,
    spent: StageTimes,
    steps: u32,
}

impl Meter {
    pub(super) fn start(now: Duration) -> Meter {
        Meter { begun: now, ..Meter::default() }
    }

    pub(super) fn observe(&mut self, event: &EngineEvent) {
        match event {
            EngineEvent::Step(step) if step.stage == TOKENS_STAGE => {
                self.consumed.tokens = step.steps.into();
            }
            EngineEvent::Step(step) => {
                let StageTimes { encode_us, denoise_us, decode_us } = step.spent;
                self.consumed.engine_us = encode_us + denoise_us + decode_us;
                self.spent = step.spent;
                self.steps += u32::from(step.stage == "denoise");
            }
            EngineEvent::Checkpoint(_) => {}
        }
    }

    /// Returns what the engine has spent on so many outputs; `None` unless it generated them in steps.
    pub(super) fn times(&self, outputs: usize) -> Option<AttemptTimes> {
        let StageTimes { encode_us, denoise_us, decode_us } = self.spent;
        let (images, steps) = (u32::try_from(outputs).ok()?, self.steps);
        (steps > 0).then_some(AttemptTimes { images, steps, encode_us, denoise_us, decode_us })
    }

    /// Prefers the engine's own times, which leave out the wait behind the node's other jobs.
    pub(super) fn finish(mut self, now: Duration, pixel_steps: u64) -> Consumption {
        if self.consumed.engine_us == 0 {
            let elapsed_us = now.saturating_sub(self.begun).as_micros();
            self.consumed.engine_us = elapsed_us.try_into().unwrap_or(u64::MAX);
        }
        self.consumed.pixel_steps = pixel_steps;
        self.consumed
    }
}

/// Returns the size of a job on the engine that has run it.
pub(super) fn size_of(kind: &str, parameters: &[u8], engine: &EngineState) -> u64 {
    let defaults = match engine {
        EngineState::Ready(info) => info.image_defaults(),
        EngineState::Loading { .. } | EngineState::Unfit(_) => Default::default(),
    };
    pixel_steps(kind, parameters, defaults)
}
