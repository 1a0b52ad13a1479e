//! Metrics of model versions and rollouts.

use super::Observed;
use atelier_cluster::status::{late_rollout_s, mismatch, recent_rollback};
use atelier_state::registry::{RollbackCause, RolloutPhase};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labelled<const LABELS: usize> = Family<[(&'static str, String); LABELS], Gauge>;

const PHASES: [(RolloutPhase, &str); 6] = [
    (RolloutPhase::Fetching, "fetching"),
    (RolloutPhase::Probing, "probing"),
    (RolloutPhase::Canary, "canary"),
    (RolloutPhase::Switching, "switching"),
    (RolloutPhase::Succeeded, "succeeded"),
    (RolloutPhase::RolledBack, "rolled_back"),
];
const CAUSES: [RollbackCause; 8] = [
    RollbackCause::Requested,
    RollbackCause::DiskFull,
    RollbackCause::LoadFailed,
    RollbackCause::ProbeFailed,
    RollbackCause::Slower,
    RollbackCause::JobsFailed,
    RollbackCause::CanariesLost,
    RollbackCause::TimedOut,
];

/// What is set at each scrape.
#[derive(Default)]
pub(super) struct Versions {
    active: Labelled<2>,
    mismatch: Labelled<1>,
    phase: Labelled<1>,
    rolled_back: Labelled<1>,
    stalled: Gauge,
    storage_fault: Gauge,
}

impl Versions {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help =
            "1 for the cluster's active model version; its name is empty until it is adopted";
        registry.register("model_active_info", help, self.active.clone());
        let help =
            "1 while this node's model version excludes it from jobs, by first differing file";
        registry.register("model_version_mismatch", help, self.mismatch.clone());
        let help = "1 for the phase of the current or last rollout";
        registry.register("model_rollout_phase", help, self.phase.clone());
        let help = "1 for the cause if the last rollout was rolled back within the past day";
        registry.register("model_rolled_back", help, self.rolled_back.clone());
        let help = "1 while the rollout is paused, or its phase is late";
        registry.register("model_rollout_stalled", help, self.stalled.clone());
        let help = "1 while this node cannot store or fetch a model version";
        registry.register("model_storage_fault", help, self.storage_fault.clone());
    }

    pub(super) fn scrape(&self, &Observed { state, raft, now_ms, .. }: &Observed<'_>) {
        let registry = state.registry();
        self.active.clear();
        if let Some(active) = registry.active_version() {
            // The same digits as the label `version` of `model_info`.
            let digits = active.manifest.label().rsplit('@').next().unwrap_or_default();
            let labels = [("version", digits.to_owned()), ("name", active.name.clone())];
            self.active.get_or_create(&labels).set(1);
        }
        let mismatch = mismatch::of(state, raft.node);
        let file = mismatch.as_ref().and_then(|it| it.files.first().copied()).unwrap_or_default();
        self.mismatch.clear();
        let labels = [("file", file.to_owned())];
        self.mismatch.get_or_create(&labels).set(mismatch.is_some().into());
        let current = registry.rollout.as_ref().map(|rollout| rollout.phase);
        for (phase, name) in PHASES {
            let labels = [("phase", name.to_owned())];
            self.phase.get_or_create(&labels).set((current == Some(phase)).into());
        }
        let recent = recent_rollback(registry, now_ms).map(|rollback| rollback.cause);
        for cause in CAUSES {
            let labels = [("cause", cause.code().to_owned())];
            self.rolled_back.get_or_create(&labels).set((recent == Some(cause)).into());
        }
        self.stalled
            .set((state.is_rollout_paused() || late_rollout_s(state, now_ms).is_some()).into());
        let has_fault = registry.nodes.get(&raft.node).is_some_and(|node| node.fault.is_some());
        self.storage_fault.set(has_fault.into());
    }
}
