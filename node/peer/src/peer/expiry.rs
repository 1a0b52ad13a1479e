//! The leader's loop that removes the ephemeral workers that have vanished.
//!
//! The times are those of one leadership. A new leader starts them again, which delays a removal and
//! never hastens one.

use super::{Outside, Shared, Task};
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::proposer::Proposer;
use atelier_ports::{Clock, Log};
use atelier_raft::RaftNode;
use atelier_state::mutants::FeatureBug;
use atelier_state::{Author, Command, NodeId, RemoveNode, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of each step of a removal.
const REMOVE_MAX: Duration = Duration::from_secs(5);

struct Expiry {
    raft: RaftNode,
    liveness: Arc<LivenessTable>,
    proposer: Proposer,
    clock: Arc<dyn Clock>,
}

/// Since when each ephemeral worker has been unresponsive.
#[derive(Debug, Default)]
struct Absences(BTreeMap<NodeId, Duration>);

impl Shared {
    pub(super) fn start_expiry(
        &self,
        outside: &Outside,
        raft: &RaftNode,
        proposer: Proposer,
    ) -> Task {
        let (liveness, clock) = (self.liveness.clone(), outside.clock.clone());
        let expiry = Expiry { raft: raft.clone(), liveness, proposer, clock };
        Task::spawn("worker expiry", |stop| async move {
            stop.run_until_cancelled(expiry.run()).await;
        })
    }
}

impl Expiry {
    async fn run(self) {
        let (mut absences, mut term) = (Absences::default(), 0);
        loop {
            self.clock.sleep(CHECK_INTERVAL).await;
            let status = self.raft.status().borrow().clone();
            let state = self.raft.view().borrow().state.clone();
            if !(status.is_leader && status.quorum_acked) || status.term != term {
                (absences, term) = (Absences::default(), status.term);
                continue;
            }
            let (now, silent, liveness) =
                (self.clock.now(), self.raft.silent(), self.liveness.get());
            // A new worker sends heartbeats only once it has the log, which can take long.
            let has_stopped = |node: NodeId| {
                state.node(node).is_some_and(|it| it.is_registered())
                    && !liveness.is_alive(now, node)
            };
            let workers = status.learners.iter().copied().filter(|node| state.is_ephemeral(*node));
            let absent = workers.filter(|node| silent.contains(node) || has_stopped(*node));
            let due = absences.due(now, &state, &absent.collect());
            drop(state);
            for node in due.into_iter().filter(|_| !FeatureBug::EphemeralNeverExpires.is_on()) {
                if let Err(error) = self.remove(node).await {
                    tracing::debug!(%node, error, "cannot remove an ephemeral worker yet");
                    break;
                }
            }
        }
    }

    /// Changes the membership first: a learner without its record would count as permanent.
    async fn remove(&self, node: NodeId) -> Result<(), String> {
        let removed = tokio::time::timeout(REMOVE_MAX, self.raft.remove(node)).await;
        removed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        tracing::info!(%node, "removed an unresponsive ephemeral worker");
        let remove = Command::RemoveNode(RemoveNode { node, author: Author::default() });
        let proposed = self.proposer.propose_within(remove, REMOVE_MAX).await;
        proposed.map(drop).map_err(|error| error.to_string())
    }
}

impl Absences {
    /// Returns the absent workers whose time is up, or whose address a newer member has. A worker that
    /// crashes again and again would otherwise fill the cluster with its old ids.
    fn due(&mut self, now: Duration, state: &State, absent: &BTreeSet<NodeId>) -> Vec<NodeId> {
        self.0 = absent.iter().map(|node| (*node, *self.0.get(node).unwrap_or(&now))).collect();
        let ttl = Duration::from_secs(state.settings().members_ephemeral_ttl_s());
        let is_replaced = |id: NodeId| {
            let address = state.node(id).map(|node| &node.address);
            state.nodes().any(|(other, node)| other > id && Some(&node.address) == address)
        };
        let due = self.0.iter().filter(|(node, since)| now - **since >= ttl || is_replaced(**node));
        due.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::fleet::FleetChange;
    use atelier_state::{LogIndex, RaiseFeatures, features};

    #[test]
    fn a_worker_is_due_after_an_unbroken_absence_or_once_its_address_is_reused() {
        let mut state = State::new();
        state.apply(LogIndex(1), &Command::RaiseFeatures(RaiseFeatures { level: features::FLEET }));
        for (nonce, host) in [(2, "a"), (3, "b"), (4, "b")] {
            let (address, region) = (format!("http://{host}:1"), String::new());
            state.apply(
                LogIndex(nonce),
                &Command::ChangeFleet(FleetChange::Join { address, region, nonce }),
            );
        }
        let mut absences = Absences::default();
        let mut due = |second, absent: &[u64]| -> Vec<u64> {
            let absent = absent.iter().copied().map(NodeId).collect();
            absences
                .due(Duration::from_secs(second), &state, &absent)
                .iter()
                .map(|it| it.0)
                .collect()
        };
        assert_eq!(due(0, &[2, 3, 4]), [3]);
        assert_eq!(due(30, &[2]), [0; 0]);
        assert_eq!(due(59, &[2, 4]), [0; 0]);
        assert_eq!(due(60, &[2, 4]), [2]);
    }
}
