//! What the leader's loop writes to the node's log and traces.

use super::reaper;
use crate::liveness::Liveness;
use atelier_ports::RaftStatus;
use atelier_state::ending::Ending;
use atelier_state::{Command, Job, NodeId, Reply, State};
use std::collections::BTreeSet;
use std::time::Duration;

/// Logs when a member becomes unresponsive and when it recovers, once for each change.
pub(super) struct MemberLog {
    unresponsive: BTreeSet<NodeId>,
    check_at: Duration,
}

impl MemberLog {
    pub(super) fn starting_at(check_at: Duration) -> MemberLog {
        MemberLog { unresponsive: BTreeSet::new(), check_at }
    }

    pub(super) fn update(&mut self, now: Duration, status: &RaftStatus, liveness: &Liveness) {
        if now <= self.check_at {
            return;
        }
        self.check_at = now + liveness.lease() / 8;

        let others = status.voters.union(&status.learners).filter(|node| **node != status.node);
        let unresponsive = others.copied().filter(|node| !liveness.is_alive(now, *node)).collect();
        for node in self.unresponsive.symmetric_difference(&unresponsive) {
            if unresponsive.contains(node) {
                tracing::warn!(%node, "a member does not answer");
            } else {
                tracing::info!(%node, "a member answers again");
            }
        }
        self.unresponsive = unresponsive;
    }
}

/// Logs applied commands. Proposals are not logged: without a quorum, every round repeats them.
pub(super) fn log_decisions(commands: &[Command], replies: &[Reply]) {
    for (command, reply) in commands.iter().zip(replies) {
        if let Reply::Refused(refusal) = reply {
            tracing::debug!(%refusal, ?command, "a suggestion was refused");
            continue;
        }
        if let Some(ending) = command.ending() {
            log_ending(&ending);
            continue;
        }
        match command {
            Command::Assign(assign) => {
                let (job, worker) = (assign.job, assign.node);
                tracing::debug!(%job, %worker, "assigns");
            }
            Command::Forget(forget) => tracing::debug!(jobs = forget.jobs.len(), "forgets"),
            Command::Release(release) => tracing::debug!(jobs = release.jobs.len(), "releases"),
            Command::Expire(expire) => tracing::info!(job = %expire.job, "the deadline passed"),
            Command::RemoveNode(remove) => {
                tracing::info!(node = %remove.node, "removes an expired worker or a former member");
            }
            Command::RaiseFeatures(raise) => {
                tracing::info!(features = raise.level, "raises the feature level");
            }
            Command::ChangeRegistry(command) => {
                tracing::info!(change = ?command.change, "changes the model registry");
            }
            Command::ChangeRegions(command) => {
                tracing::info!(change = ?command.change, "acts on its health checks");
            }
            other => tracing::debug!(?other, "proposes"),
        }
    }
}

fn log_ending(ending: &Ending) {
    let (job, token) = ending.lease();
    if let Ending::Revoked(revoke) = ending {
        tracing::warn!(%job, %token, reason = ?revoke.reason, "revokes a lease");
    } else if let Some((fail, _)) = ending.failure() {
        tracing::warn!(%job, %token, error = fail.error, "ends an attempt");
    }
}

/// Returns the jobs whose leases the commands revoke, with the timeouts of their holders.
pub(super) fn revoked(
    commands: &[Command],
    state: &State,
    liveness: &Liveness,
) -> Vec<(Job, Duration)> {
    let timeout = |node| reaper::timeout(state, liveness, node);
    let mut revoked = Vec::new();
    for command in commands {
        if let Some(Ending::Revoked(revoke)) = command.ending()
            && let Some(job) = state.job(revoke.job)
        {
            revoked.push((job.clone(), job.last_node.map_or(liveness.lease(), timeout)));
        }
    }
    revoked
}
