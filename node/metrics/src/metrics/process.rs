//! Metrics of this process, its machine and its engines. An ephemeral worker serves only these.

use super::{ENGINE_STATES, Metrics, Scrape, gpu, lock};
use atelier_engine::port::EngineState;
use atelier_net::tls::Ending;
use prometheus_client::metrics::info::Info;
use std::collections::BTreeMap;

/// The last known status of the process.
#[derive(Default)]
pub(super) struct Process {
    engines: Vec<EngineState>,
    has_cpu_fallback: bool,
    has_self_test_warning: bool,
    /// By setting.
    certificate_expiry_s: BTreeMap<&'static str, i64>,
    /// Kept, so that a failed measurement does not look like a full disk.
    disk_free_bytes: u64,
    disk_size_bytes: u64,
}

impl Metrics {
    /// Records when the certificates in use expire.
    pub fn certificates_end(&self, endings: &[Ending]) {
        let expiries = endings.iter().map(|ending| (ending.setting, ending.unix_s));
        lock(&self.process).certificate_expiry_s.extend(expiries);
    }

    /// Records the state of each engine, always in the same order; call it at each change.
    pub fn engines_are(&self, engines: Vec<EngineState>) {
        let mut process = lock(&self.process);
        let is_ready = |state: &EngineState| matches!(state, EngineState::Ready(_));
        let pairs = process.engines.iter().zip(&engines);
        let lost = pairs.filter(|(before, now)| is_ready(before) && !is_ready(now)).count();

        self.engine_restarts.inc_by(lost as u64);
        process.engines = engines;
    }

    /// Records whether an engine computes on the CPU because its GPU is unusable.
    pub fn set_cpu_fallback(&self, has_fallen_back: bool) {
        lock(&self.process).has_cpu_fallback = has_fallen_back;
    }

    /// Records whether the self-test of an engine suggests that its images are wrong.
    pub fn set_self_test_warning(&self, has_warning: bool) {
        lock(&self.process).has_self_test_warning = has_warning;
    }

    pub(super) fn report_process(&self, scrape: &mut Scrape, ready: bool) {
        scrape.add(
            "build",
            "Version of this node",
            Info::new([("version", env!("CARGO_PKG_VERSION"))]),
        );
        scrape.gauge("ready", "1 while this node is ready", ready);
        gpu::report(scrape, self.cards());

        self.attempts.report(scrape);
        scrape.add("steps", "Denoising steps run on this node and its workers", self.steps.clone());
        scrape.add(
            "step_duration_seconds",
            "Duration of one denoising step on this node and its workers",
            self.step_duration.clone(),
        );
        scrape.add(
            "stage_duration_seconds",
            "Duration of one stage of an image on this node and its workers",
            self.stage_duration.clone(),
        );
        scrape.add(
            "engine_restarts",
            "Times that a ready engine failed on this node or on its workers",
            self.engine_restarts.clone(),
        );

        // A disk can hang, so it is measured outside the lock.
        let disk = rustix::fs::statvfs(&self.data);
        let mut process = lock(&self.process);
        if let Ok(disk) = disk {
            process.disk_free_bytes = disk.f_bavail * disk.f_frsize;
            process.disk_size_bytes = disk.f_blocks * disk.f_frsize;
        }
        process.report(scrape);
    }
}

impl Process {
    fn report(&self, scrape: &mut Scrape) {
        scrape.gauge(
            "disk_free_bytes",
            "Free space on the disk of this node's data directory",
            self.disk_free_bytes,
        );
        scrape.gauge(
            "disk_size_bytes",
            "Size of the disk of this node's data directory",
            self.disk_size_bytes,
        );
        scrape.gauge_by(
            "certificate_expiry_timestamp_seconds",
            "Earliest certificate expiry in the file that a setting names",
            "setting",
            self.certificate_expiry_s.clone(),
        );

        let count = |state| match state {
            "none" => usize::from(self.engines.is_empty()),
            _ => self.engines.iter().filter(|engine| name_of(engine) == state).count(),
        };
        scrape.gauge_by(
            "engine_state",
            "Engines on this node, by state; none is 1 on a node without an engine",
            "state",
            ENGINE_STATES.map(|state| (state, count(state))),
        );
        scrape.gauge(
            "engine_cpu_fallback",
            "1 while an engine of this node computes on the CPU because its GPU is unusable",
            self.has_cpu_fallback,
        );
        scrape.gauge(
            "engine_self_test_warning",
            "1 while the self-test of an engine of this node suggests that its images are wrong",
            self.has_self_test_warning,
        );

        let models = self.engines.iter().filter_map(|engine| {
            let EngineState::Ready(info) = engine else { return None };
            let (model, version) = info.model.rsplit_once('@').unwrap_or((&info.model, ""));
            Some(vec![
                ("model", model.to_owned()),
                ("version", version.to_owned()),
                ("class", info.class.clone()),
            ])
        });
        scrape.info_gauge(
            "model_info",
            "1 for each model, version and determinism class loaded on this node",
            models,
        );
    }
}

fn name_of(engine: &EngineState) -> &'static str {
    match engine {
        EngineState::Loading { .. } => "loading",
        EngineState::Ready(_) => "ready",
        EngineState::Unfit(_) => "unfit",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn a_worker_reports_its_engines_and_nothing_about_the_cluster() {
        let text = Metrics::new(Path::new("/"), None).render_engines(true);
        for line in ["atelier_ready 1", "atelier_steps_total 0", "atelier_images_total 0", "# EOF"]
        {
            assert!(text.lines().any(|it| it == line), "{line} in\n{text}");
        }
        for family in ["atelier_raft", "atelier_queue_depth", "atelier_slots", "atelier_worker"] {
            assert!(!text.contains(family), "{family} in\n{text}");
        }
    }
}
