//! Figures that follow from the state, which operations and metrics both report.

pub mod mismatch;
pub mod scaling;
pub mod standby;

use atelier_proto::client::v1 as wire;
use atelier_state::State;
use atelier_state::registry::{Registry, Rollback};

/// Returns why the last rollout was rolled back, if that was within the past day and its candidate
/// is still registered.
pub fn recent_rollback(registry: &Registry, now_ms: u64) -> Option<&Rollback> {
    let rollout = registry.rollout.as_ref()?;
    let is_recent = now_ms.saturating_sub(rollout.phase_ms) < ROLLBACK_REPORTED_MS;
    rollout.rollback.as_ref().filter(|_| is_recent && registry.version(rollout.plan.to).is_some())
}

/// Returns the seconds until a rollout's phase times out, once it has used a quarter of the time that
/// it may take beyond its plan.
pub fn late_rollout_s(state: &State, now_ms: u64) -> Option<u64> {
    let (planned_s, deadline_s) = state.rollout_phase_limits_s()?;
    let elapsed_s = now_ms.saturating_sub(state.registry().rollout.as_ref()?.phase_ms) / 1_000;
    (elapsed_s >= planned_s + (deadline_s - planned_s) / 4)
        .then(|| deadline_s.saturating_sub(elapsed_s))
}

/// How long diagnostics and metrics report a rollback: one day.
const ROLLBACK_REPORTED_MS: u64 = 24 * 60 * 60 * 1_000;

/// Returns the time since the oldest job of the backlog succeeded; 0 if there is none.
pub fn backlog_age_s(state: &State, now_ms: u64) -> u64 {
    state.archive_backlog().next().map_or(0, |job| now_ms.saturating_sub(job.finished_ms) / 1_000)
}

/// Describes the queue of each served model.
pub fn served_queues(state: &State) -> Vec<wire::ServedQueue> {
    let queue = |model: &str| {
        let (counts, nodes) = (state.queue_counts(Some(model)), || state.nodes_of(Some(model)));
        wire::ServedQueue {
            model: model.to_owned(),
            queued: counts.queued as u64,
            delayed: counts.delayed as u64,
            leased: counts.leased as u64,
            oldest_ms: counts.oldest_ms,
            jobs_max: state.queue_jobs_max(Some(model)) as u64,
            slots: nodes().filter(|(_, it)| it.is_open()).map(|(_, it)| it.slots).sum(),
            nodes: nodes().map(|(id, _)| id.0).collect(),
        }
    };
    state.served_queues().into_iter().map(queue).collect()
}
