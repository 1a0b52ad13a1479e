//! Metrics of the ephemeral workers that are attached to this node.
//!
//! A worker may lie, so its numbers are capped, and none of its texts becomes a label.

use super::optional::OptionalGauge;
use super::{ENGINE_STATES, Metrics, Observed};
use atelier_cluster::liveness::LivenessTable;
use atelier_ports::Clock;
use atelier_prompt::options::{IMAGES_MAX, STEPS_MAX};
use atelier_proto::peer::v1 as pb;
use atelier_state::{State, features};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The attempts, and the restarts, that count of one heartbeat.
const EVENTS_MAX: usize = 64;
/// The longest stage of one image that counts in full.
const STAGE_MAX: Duration = Duration::from_secs(3_600);
/// The highest temperature that counts.
const CELSIUS_MAX: i32 = 200;
/// The most GPU memory that counts of one worker.
const MEMORY_BYTES_MAX: u64 = 1 << 42;

/// What is set at each scrape.
#[derive(Default)]
pub(super) struct Workers {
    source: OnceLock<(Arc<LivenessTable>, Arc<dyn Clock>)>,
    by_engine: Family<[(&'static str, &'static str); 1], Gauge>,
    by_model: Family<[(&'static str, String); 1], Gauge>,
    cpu_fallbacks: Gauge,
    hottest: OptionalGauge,
    memory_used: OptionalGauge,
    memory_total: OptionalGauge,
}

impl Workers {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Ephemeral workers attached to this node, by the state of their engines";
        registry.register("attached_workers", help, self.by_engine.clone());
        let help = "Attached workers by model version; other stands for all unregistered versions";
        registry.register("attached_worker_models", help, self.by_model.clone());
        let help = "Attached workers that compute on the CPU because their GPU is unusable";
        registry.register("attached_cpu_fallbacks", help, self.cpu_fallbacks.clone());
        let (help, gauge) = ("Hottest GPU of the attached workers", self.hottest.clone());
        registry.register_with_unit("attached_gpu_temperature_max", help, Unit::Celsius, gauge);
        let (help, gauge) = ("GPU memory in use on the attached workers", self.memory_used.clone());
        registry.register_with_unit("attached_gpu_memory_used", help, Unit::Bytes, gauge);
        let (help, gauge) = ("GPU memory of the attached workers", self.memory_total.clone());
        registry.register_with_unit("attached_gpu_memory_total", help, Unit::Bytes, gauge);
    }

    /// Whether this node is cut off or behind.
    pub(super) fn is_stale(&self, Observed { state, raft, .. }: &Observed<'_>) -> bool {
        let Some((liveness, clock)) = self.source.get() else { return false };
        // An older leader does not report how far it has applied.
        match state.features() >= features::WORKER_CLIENTS {
            true => !liveness.is_current(clock.now()),
            false => !raft.is_led(),
        }
    }

    pub(super) fn scrape(&self, state: &State) {
        let attached = self.source.get().map(|(liveness, _)| liveness.attached());
        let attached = attached.unwrap_or_default();
        for name in ENGINE_STATES {
            let count = attached.iter().filter(|(_, status)| engine_state(status) == name).count();
            self.by_engine.get_or_create(&[("engine", name)]).set(count as i64);
        }

        let on_cpu = attached.iter().filter(|(_, status)| status.cpu_fallback.is_some());
        self.cpu_fallbacks.set(on_cpu.count() as i64);

        self.by_model.clear();
        let nodes = attached.iter().filter_map(|(id, _)| state.node(*id));
        for node in nodes.filter(|node| node.slots > 0 && node.serves.is_none()) {
            let mut labels = state.registry().versions.iter().map(|it| it.manifest.label());
            // The same digits as the label `version` of `model_info`.
            let digits = labels.find(|it| **it == node.model).and_then(|it| it.rsplit('@').next());
            self.by_model.get_or_create(&[("version", digits.unwrap_or("other").to_owned())]).inc();
        }
        // Without a GPU, the vitals are those of the process.
        let with_gpu = attached.iter().filter(|(_, status)| !status.gpu.is_empty());
        let gpus = Vec::from_iter(with_gpu.filter_map(|(_, status)| status.vitals));
        let hottest = gpus.iter().filter_map(|gpu| gpu.celsius).max();
        self.hottest.set(hottest.map(|celsius| celsius.clamp(0, CELSIUS_MAX).into()));
        let sum = |bytes: fn(&pb::Vitals) -> u64| {
            gpus.iter().map(|gpu| bytes(gpu).min(MEMORY_BYTES_MAX) as i64).reduce(|a, b| a + b)
        };
        self.memory_used.set(sum(|gpu| gpu.memory_bytes));
        self.memory_total.set(sum(|gpu| gpu.memory_total_bytes));
    }
}

/// A worker is unfit if any of its engines is.
fn engine_state(status: &pb::WorkerStatus) -> &'static str {
    match status.unfit_engines {
        0 => ENGINE_STATES.get(status.engine as usize).copied().unwrap_or("none"),
        _ => "unfit",
    }
}

impl Metrics {
    /// Sets the table from which scrapes read the attached workers, and whether this node is current.
    pub fn observe_workers(&self, liveness: &Arc<LivenessTable>, clock: &Arc<dyn Clock>) {
        self.scraped.workers.source.get_or_init(|| (liveness.clone(), clock.clone()));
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
}
