//! Metrics of the ephemeral workers that are attached to this node.
//!
//! A worker may lie, so its numbers are capped, and none of its texts becomes a label.

use super::Metrics;
use atelier_prompt::options::{IMAGES_MAX, STEPS_MAX};
use atelier_proto::peer::v1 as pb;
use std::time::Duration;

/// The attempts, and the restarts, that count of one heartbeat.
const EVENTS_MAX: usize = 64;
/// The longest stage of one image that counts in full.
const STAGE_MAX: Duration = Duration::from_secs(3_600);

impl Metrics {
    /// Counts what an attached worker reports for the time since its last heartbeat: the attempts
    /// that it has finished, and the restarts of its engines.
    pub fn record_workers(&self, finished: &[pb::AttemptTimes], restarts: u64) {
        self.engine_restarts.inc_by(restarts.min(EVENTS_MAX as u64));
        for times in finished.iter().take(EVENTS_MAX).filter(|times| times.images > 0) {
            let images = times.images.min(IMAGES_MAX);
            let steps = times.steps.min(images * STEPS_MAX);
            let mean = |us, count: u32| (Duration::from_micros(us) / count).min(STAGE_MAX);
            self.attempts.count_images(images);
            self.steps.inc_by(steps.into());
            self.staged("encode", mean(times.encode_us, 1));
            for _ in 0..images {
                self.staged("denoise", mean(times.denoise_us, images));
                self.staged("vae", mean(times.decode_us, images));
                // One sample for each step would let a heartbeat cost 50 times as much.
                if steps > 0 {
                    self.step_duration.observe(mean(times.denoise_us, steps).as_secs_f64());
                }
            }
        }
    }
}
