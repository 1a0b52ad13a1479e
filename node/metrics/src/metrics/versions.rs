//! Metrics of model versions and rollouts.

use super::{Observed, Scrape};
use atelier_cluster::status::{late_rollout_s, mismatch, recent_rollback};
use atelier_state::registry::{RollbackCause, RolloutPhase};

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

pub(super) fn report(scrape: &mut Scrape, &Observed { state, raft, now_ms, .. }: &Observed<'_>) {
    let registry = state.registry();
    if let Some(active) = registry.active_version() {
        // The same digits as the label `version` of `model_info`.
        let digits = active.manifest.label().rsplit('@').next().unwrap_or_default();
        scrape.info_gauge(
            "model_active_info",
            "1 for the cluster's active model version; its name is empty until it is adopted",
            [vec![("version", digits.to_owned()), ("name", active.name.clone())]],
        );
    }

    let mismatch = mismatch::of(state, raft.node);
    let file = mismatch.as_ref().and_then(|it| it.files.first().copied()).unwrap_or_default();
    scrape.gauge_by(
        "model_version_mismatch",
        "1 while this node's model version excludes it from jobs, by first differing file",
        "file",
        [(file, mismatch.is_some())],
    );
    scrape.gauge(
        "model_storage_fault",
        "1 while this node cannot store or fetch a model version",
        registry.nodes.get(&raft.node).is_some_and(|node| node.fault.is_some()),
    );

    let current = registry.rollout.as_ref().map(|rollout| rollout.phase);
    scrape.gauge_by(
        "model_rollout_phase",
        "1 for the phase of the current or last rollout",
        "phase",
        PHASES.map(|(phase, name)| (name, current == Some(phase))),
    );
    scrape.gauge(
        "model_rollout_stalled",
        "1 while the rollout is paused, or its phase is late",
        state.is_rollout_paused() || late_rollout_s(state, now_ms).is_some(),
    );

    let recent = recent_rollback(registry, now_ms).map(|rollback| rollback.cause);
    scrape.gauge_by(
        "model_rolled_back",
        "1 for the cause if the last rollout was rolled back within the past day",
        "cause",
        CAUSES.map(|cause| (cause.code(), recent == Some(cause))),
    );
}
