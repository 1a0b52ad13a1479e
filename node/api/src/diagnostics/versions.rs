//! The checks of a node's model version, its stored versions, and the rollout.

use super::NAMED_MAX;
use crate::models::name_of;
use atelier_cluster::status::mismatch::{self, Mismatch};
use atelier_cluster::status::{late_rollout_s, recent_rollback};
use atelier_health::{Message, failure, passed, text, warning};
use atelier_ports::RaftStatus;
use atelier_proto::client::v1 as wire;
use atelier_state::registry::{
    Registry, Rollback, RollbackCause, RolloutPhase, StorageFaultKind, VersionId,
};
use atelier_state::{NodeId, State};

/// Runs the checks. Only the leader reports the rollout, so that it appears once.
pub(super) fn check(state: &State, raft: &RaftStatus, now_ms: u64) -> Vec<wire::Finding> {
    let rollout = rollout(state, now_ms).filter(|_| raft.is_leader);
    let version = version(state, raft.node).or_else(|| served_model(state, raft.node));
    let findings = [version, storage(state.registry(), raft.node), rollout];
    findings.into_iter().flatten().collect()
}

fn version(state: &State, node: NodeId) -> Option<wire::Finding> {
    let (check, registry) = (text::check_model_version(), state.registry());
    if let Some(Mismatch { loaded, active, files, .. }) = mismatch::of(state, node) {
        let mut found = vec![text::version_mismatch(loaded, name_of(active))];
        found.extend(files.iter().take(NAMED_MAX).map(text::file_differs));
        if files.len() > NAMED_MAX {
            found.push(text::more_files(files.len() - NAMED_MAX));
        }
        return Some(match registry.pinned {
            true => warning(check, found, text::fix_version_pinned()),
            false => failure(check, found, text::fix_version_mismatch()),
        });
    }
    let active = registry.active_version().filter(|_| registry.nodes.contains_key(&node))?;
    let found = match (state.allows_mixed_versions(), registry.pinned) {
        (true, _) => text::versions_mixed(),
        (false, true) => text::version_pinned(name_of(active), active.manifest.label()),
        (false, false) => text::version_not_adopted(active.manifest.label()),
    };
    Some(passed(check, found))
}

/// Reports a worker whose upstream has another model than its served name stands for.
fn served_model(state: &State, id: NodeId) -> Option<wire::Finding> {
    let node = state.node(id).filter(|node| state.has_other_served_model(node))?;
    // A pool's servers are compared in the findings of the cluster.
    let served = node.serves.as_deref().filter(|name| state.pool(name).is_none())?;
    let reference = state.reference_model(served)?;
    let found = text::served_model_differs(&node.model, served, reference);
    Some(warning(text::check_model_version(), found, text::fix_served_model()))
}

fn storage(registry: &Registry, node: NodeId) -> Option<wire::Finding> {
    let fault = registry.nodes.get(&node)?.fault.as_ref()?;
    let found = text::version_not_stored(name(registry, fault.version), &fault.detail);
    let fix = match fault.kind {
        StorageFaultKind::Disk => text::fix_model_disk(),
        StorageFaultKind::Unavailable => text::fix_model_source(),
    };
    Some(match registry.active == Some(fault.version) {
        true => failure(text::check_model_storage(), found, fix),
        false => warning(text::check_model_storage(), found, fix),
    })
}

fn rollout(state: &State, now_ms: u64) -> Option<wire::Finding> {
    let registry = state.registry();
    let (check, rollout) = (text::check_rollout(), registry.rollout.as_ref()?);
    let version = name(registry, rollout.plan.to);
    if state.is_rollout_paused() {
        return Some(warning(check, text::rollout_paused(version), text::fix_rollout_paused()));
    }
    let found = match rollout.phase {
        RolloutPhase::Fetching => text::rollout_fetching(version),
        RolloutPhase::Probing => text::rollout_probing(version),
        RolloutPhase::Canary if rollout.plan.manual => text::rollout_awaits_promotion(version),
        RolloutPhase::Canary => text::rollout_canary(version, rollout.plan.share_percent),
        RolloutPhase::Switching => text::rollout_switching(version),
        RolloutPhase::Succeeded => return None,
        RolloutPhase::RolledBack => {
            let Rollback { cause, detail, .. } = recent_rollback(registry, now_ms)?;
            let mut found = vec![text::rollout_was_rolled_back(version), describe(*cause)];
            found.extend((!detail.is_empty()).then(|| text::rollback_detail(detail)));
            return Some(match cause {
                RollbackCause::Requested => passed(check, found),
                _ => warning(check, found, text::fix_rollback()),
            });
        }
    };
    Some(match late_rollout_s(state, now_ms) {
        Some(left_s) => {
            let found = vec![found, text::rollout_overdue(left_s.div_ceil(60))];
            warning(check, found, text::fix_rollout_overdue())
        }
        None => passed(check, found),
    })
}

fn describe(cause: RollbackCause) -> Message {
    match cause {
        RollbackCause::Requested => text::rollback_requested(),
        RollbackCause::DiskFull => text::rollback_disk_full(),
        RollbackCause::LoadFailed => text::rollback_load_failed(),
        RollbackCause::ProbeFailed => text::rollback_probe_failed(),
        RollbackCause::Slower => text::rollback_slower(),
        RollbackCause::JobsFailed => text::rollback_jobs_failed(),
        RollbackCause::CanariesLost => text::rollback_canaries_lost(),
        RollbackCause::TimedOut => text::rollback_timed_out(),
        other => text::rollback_detail(other.code()),
    }
}

/// Returns a version's name, or the start of its id if it has been removed.
fn name(registry: &Registry, id: VersionId) -> String {
    registry.version(id).map_or_else(|| format!("{id:.12}"), |it| name_of(it).to_owned())
}
