//! Metrics of the ephemeral workers that are attached to this node.
//!
//! A worker may lie, so its numbers are capped, and none of its texts becomes a label.

use super::{ENGINE_STATES, Metrics, Observed, Scrape};
use atelier_cluster::liveness::LivenessTable;
use atelier_ports::Clock;
use atelier_prompt::options::{IMAGES_MAX, STEPS_MAX};
use atelier_proto::peer::v1 as pb;
use atelier_state::{State, features};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The attempts, and the restarts, that count of one heartbeat.
const EVENTS_MAX: usize = 64;
/// The longest stage of one image that counts in full.
const STAGE_MAX: Duration = Duration::from_secs(3_600);
/// The highest temperature that counts.
const CELSIUS_MAX: i32 = 200;
/// The most GPU memory that counts of one worker.
const MEMORY_BYTES_MAX: u64 = 1 << 42;

impl Metrics {
    /// Sets the table from which scrapes read the attached workers, and whether this node is current.
    pub fn observe_workers(&self, liveness: &Arc<LivenessTable>, clock: &Arc<dyn Clock>) {
        self.liveness.get_or_init(|| (liveness.clone(), clock.clone()));
    }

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

    /// Whether this node is cut off or behind.
    pub(super) fn is_stale(&self, Observed { state, raft, .. }: &Observed<'_>) -> bool {
        let Some((liveness, clock)) = self.liveness.get() else { return false };
        // An older leader does not report how far it has applied.
        match state.features() >= features::WORKER_CLIENTS {
            true => !liveness.is_current(clock.now()),
            false => !raft.is_led(),
        }
    }

    pub(super) fn report_workers(&self, scrape: &mut Scrape, state: &State) {
        let attached = self.liveness.get().map(|(liveness, _)| liveness.attached());
        let attached = attached.unwrap_or_default();

        let count =
            |name| attached.iter().filter(|(_, status)| engine_state(status) == name).count();
        scrape.gauge_by(
            "attached_workers",
            "Ephemeral workers attached to this node, by the state of their engines",
            "engine",
            ENGINE_STATES.map(|name| (name, count(name))),
        );
        scrape.gauge(
            "attached_cpu_fallbacks",
            "Attached workers that compute on the CPU because their GPU is unusable",
            attached.iter().filter(|(_, status)| status.cpu_fallback.is_some()).count(),
        );
        scrape.gauge(
            "attached_self_test_warnings",
            "Attached workers whose self-test suggests that their images are wrong",
            attached.iter().filter(|(_, status)| status.self_test_warning.is_some()).count(),
        );

        let mut by_version = BTreeMap::<&str, u64>::new();
        let nodes = attached.iter().filter_map(|(id, _)| state.node(*id));
        for node in nodes.filter(|node| node.slots > 0 && node.serves.is_none()) {
            let mut labels = state.registry().versions.iter().map(|it| it.manifest.label());
            // The same digits as the label `version` of `model_info`.
            let digits = labels.find(|it| **it == node.model).and_then(|it| it.rsplit('@').next());
            *by_version.entry(digits.unwrap_or("other")).or_default() += 1;
        }
        scrape.gauge_by(
            "attached_worker_models",
            "Attached workers by model version; other stands for all unregistered versions",
            "version",
            by_version,
        );

        // Without a GPU, the vitals are those of the process.
        let with_gpu = attached.iter().filter(|(_, status)| !status.gpu.is_empty());
        let gpus = Vec::from_iter(with_gpu.filter_map(|(_, status)| status.vitals));
        let hottest = gpus.iter().filter_map(|gpu| gpu.celsius).max();
        scrape.gauge(
            "attached_gpu_temperature_max_celsius",
            "Hottest GPU of the attached workers",
            hottest.map(|celsius| celsius.clamp(0, CELSIUS_MAX)),
        );

        let sum = |bytes: fn(&pb::Vitals) -> u64| {
            gpus.iter().map(|gpu| bytes(gpu).min(MEMORY_BYTES_MAX)).reduce(|a, b| a + b)
        };
        scrape.gauge(
            "attached_gpu_memory_used_bytes",
            "GPU memory in use on the attached workers",
            sum(|gpu| gpu.memory_bytes),
        );
        scrape.gauge(
            "attached_gpu_memory_total_bytes",
            "GPU memory of the attached workers",
            sum(|gpu| gpu.memory_total_bytes),
        );
    }
}

/// A worker is unfit if any of its engines is.
fn engine_state(status: &pb::WorkerStatus) -> &'static str {
    match status.unfit_engines {
        0 => ENGINE_STATES.get(status.engine as usize).copied().unwrap_or("none"),
        _ => "unfit",
    }
}
