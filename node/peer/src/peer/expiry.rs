//! The leader's loop that removes the ephemeral workers of 0.2.0, which were learners.
//!
//! They hold every prompt and the cluster token, and hold back the feature level. Their jobs return
//! to the queue.

use super::{Shared, Stage};
use atelier_cluster::proposer::Proposer;
use atelier_ports::{Clock, Log, RaftStatus};
use atelier_raft::RaftNode;
use atelier_state::{Author, Command, NodeId, RemoveNode, State};
use std::sync::Arc;
use std::time::Duration;

/// The time between two checks. A node that is not upgraded yet may admit such a worker again.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of each step of a removal.
const REMOVE_MAX: Duration = Duration::from_secs(5);

struct Expiry {
    raft: RaftNode,
    proposer: Proposer,
    clock: Arc<dyn Clock>,
}

impl Shared {
    pub(super) fn start_expiry(&self) {
        let expiry = Expiry {
            raft: self.raft.clone(),
            proposer: self.proposer.clone(),
            clock: self.outside.clock.clone(),
        };
        self.tasks.spawn_loop(Stage::Loops, "old worker removal", expiry.run());
    }
}

impl Expiry {
    async fn run(self) {
        loop {
            self.clock.sleep(CHECK_INTERVAL).await;
            let status = self.raft.status().borrow().clone();
            let due = old_workers(&status, &self.raft.view_handle().state());
            for node in due {
                if let Err(error) = self.remove(node).await {
                    tracing::debug!(%node, error, "cannot remove an old ephemeral worker yet");
                    break;
                }
            }
        }
    }

    /// Changes the membership first: a learner without its record would count as permanent. If the
    /// second step fails, the leader's sweeper removes the record.
    async fn remove(&self, node: NodeId) -> Result<(), String> {
        let removed = tokio::time::timeout(REMOVE_MAX, self.raft.remove(node)).await;
        removed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        tracing::warn!(%node, "removed an ephemeral worker of an older version; upgrade it");
        let remove = Command::RemoveNode(RemoveNode { node, author: Author::default() });
        let proposed = self.proposer.propose_within(remove, REMOVE_MAX).await;
        proposed.map(drop).map_err(|error| error.to_string())
    }
}

/// Lists the learners that this node should remove; none unless it leads with a quorum.
fn old_workers(status: &RaftStatus, state: &State) -> Vec<NodeId> {
    let leads = status.is_leader && status.quorum_acked;
    let is_old = |node: &NodeId| state.is_ephemeral(*node) && state.admission(*node).is_none();
    status.learners.iter().copied().filter(|node| leads && is_old(node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::fleet::FleetChange;
    use atelier_state::{LogIndex, RaiseFeatures, features};

    #[test]
    fn a_leader_with_a_quorum_removes_the_ephemeral_learners_and_no_others() {
        let mut state = State::new();
        state.apply(LogIndex(1), &Command::RaiseFeatures(RaiseFeatures { level: features::FLEET }));
        let (address, region) = ("http://a:1".to_owned(), String::new());
        let join = FleetChange::Join { address, region, nonce: 1 };
        state.apply(LogIndex(7), &Command::ChangeFleet(join));
        let learners = [NodeId(4), NodeId(7)].into();
        let mut status = RaftStatus { is_leader: true, learners, ..RaftStatus::default() };
        assert_eq!(old_workers(&status, &state), []);
        status.quorum_acked = true;
        assert_eq!(old_workers(&status, &state), [NodeId(7)]);
    }
}
