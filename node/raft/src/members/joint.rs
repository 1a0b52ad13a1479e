//! Finishes every change of the membership, whatever became of the request that began it.
//!
//! A swap of voters takes two entries. The first is a *joint configuration*, which needs a majority
//! of the old voters and one of the new, and so survives fewer failures than either. A timeout or a
//! crash can end the request in between, so each leader appends the second entry itself.

use super::error::{ChangeMembersError, change_error};
use crate::disk_identity::address_of;
use crate::status::is_current;
use crate::types::{LogId, Raft, TypeConfig};
use atelier_state::NodeId;
use atelier_state::mutants::FeatureBug;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Precondition, RaftMetrics, ServerState};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::{Instant, sleep, timeout};

/// How long a change waits for the one before it, or for a new leader's first entry.
const SETTLE_MAX: Duration = Duration::from_secs(5);
/// Between two attempts to finish a joint configuration.
const RETRY: Duration = Duration::from_millis(200);
/// A joint configuration takes one commit. One that is older than this is reported.
const LASTING: Duration = Duration::from_secs(5);

/// Serialises the changes of the membership. Clones share one lock.
#[derive(Clone)]
pub(crate) struct Changes {
    raft: Raft,
    lock: Arc<Mutex<()>>,
    joint_since: watch::Sender<Option<Instant>>,
}

/// The leader's right to check and change a membership that is committed and not joint.
pub(crate) struct Turn<'a> {
    raft: &'a Raft,
    /// The membership that the checks see. A change fails if there is another by then.
    membership: Option<LogId>,
    /// The membership before its first change.
    first: Option<LogId>,
    _lock: MutexGuard<'a, ()>,
}

impl Changes {
    pub(crate) fn new(raft: Raft) -> Changes {
        Changes { raft, lock: Arc::default(), joint_since: watch::Sender::default() }
    }

    /// Waits for the lock, and finishes what an earlier change has left.
    pub(crate) async fn turn(&self) -> Result<Turn<'_>, ChangeMembersError> {
        let lock = self.lock.lock().await;
        let mut turn = Turn { raft: &self.raft, membership: None, first: None, _lock: lock };
        turn.settle().await?;

        let mut sets = self.voter_sets();
        if sets.len() > 1 {
            let new = sets.pop().expect("there are several").iter().map(|node| node.0).collect();
            turn.change(ChangeMembers::ReplaceAllVoters(new)).await?;
            tracing::info!("finished an interrupted change of the voters");
        }
        turn.first = turn.membership;
        Ok(turn)
    }

    /// Finishes each joint configuration while this node leads, until Raft stops.
    pub(crate) async fn finish_interrupted(self) {
        let mut server = self.raft.server_metrics();
        loop {
            let now = server.borrow_and_update().clone();
            let leads = now.state == ServerState::Leader;
            let is_joint = now.membership_config.membership().get_joint_config().len() > 1;
            self.joint_since.send_modify(|since| {
                *since = is_joint.then(|| since.unwrap_or_else(Instant::now));
            });

            if !leads || !is_joint || FeatureBug::JointLeftUnfinished.is_on() {
                if server.changed().await.is_err() {
                    return;
                }
                continue;
            }
            match self.turn().await.map(drop) {
                Ok(()) => {}
                Err(ChangeMembersError::Stopped(_)) => return,
                Err(_) => sleep(RETRY).await,
            }
        }
    }

    /// Returns the voters, or the old and the new ones of a joint configuration.
    pub(crate) fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let sets = membership.membership().get_joint_config().iter();
        sets.map(|voters| voters.iter().copied().map(NodeId).collect()).collect()
    }

    /// Returns the old and the new voters of a joint configuration that should have ended.
    pub(crate) fn lasting_joint(&self) -> Option<[BTreeSet<NodeId>; 2]> {
        self.joint_since.borrow().filter(|since| since.elapsed() > LASTING)?;
        self.voter_sets().try_into().ok()
    }
}

impl Turn<'_> {
    /// Commits a change. A voter that loses its vote stays a learner until it is removed by name.
    pub(crate) async fn change(
        &mut self,
        change: ChangeMembers<u64, String>,
    ) -> Result<(), ChangeMembersError> {
        let last_membership_log_id = self.membership;
        let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id }];
        let changed = self.raft.change_membership_if(change, true, unchanged).await;
        let membership = Some(changed.map_err(|error| self.explain(change_error(error)))?.log_id);

        // The checks of a further step read the metrics, which are published later.
        self.membership = membership;
        self.wait_for(|metrics| *metrics.membership_config.log_id() >= membership).await;
        Ok(())
    }

    /// A failed step is no refusal if an earlier step of this turn has changed the membership.
    fn explain(&self, error: ChangeMembersError) -> ChangeMembersError {
        let now = *self.raft.metrics().borrow_watched().membership_config.log_id();
        match error {
            ChangeMembersError::NotLeader { .. } | ChangeMembersError::Busy(_)
                if now != self.first =>
            {
                ChangeMembersError::Unknown(error.to_string())
            }
            error => error,
        }
    }

    /// Waits until the newest membership is applied here, and the metrics show it.
    async fn settle(&mut self) -> Result<(), ChangeMembersError> {
        // This queues behind the change of a request that has just been dropped.
        let newest =
            self.raft.with_raft_state(|state| *state.membership_state.effective().log_id());
        let newest =
            newest.await.map_err(|fatal| ChangeMembersError::Stopped(fatal.to_string()))?;
        let is_settled = |metrics: &RaftMetrics<TypeConfig>| {
            let shown = *metrics.membership_config.log_id();
            is_current(metrics) && newest <= shown && shown <= metrics.last_applied
        };
        self.wait_for(|metrics| metrics.state != ServerState::Leader || is_settled(metrics)).await;

        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.state != ServerState::Leader {
            let members = metrics.membership_config.membership();
            let locate = |id| Some((NodeId(id), address_of(members.get_node(&id)?).to_owned()));
            return Err(ChangeMembersError::NotLeader {
                leader: metrics.current_leader.and_then(locate),
            });
        }
        if !is_settled(&metrics) {
            let reason = "an earlier entry is not committed yet";
            return Err(ChangeMembersError::Busy(reason.to_owned()));
        }
        self.membership = *metrics.membership_config.log_id();
        Ok(())
    }

    /// Waits for a condition, but no longer than [`SETTLE_MAX`] or than Raft runs.
    async fn wait_for(&self, is_met: impl Fn(&RaftMetrics<TypeConfig>) -> bool) {
        let mut metrics = self.raft.metrics();
        let met = async {
            while !is_met(&metrics.borrow_and_update()) && metrics.changed().await.is_ok() {}
        };
        timeout(SETTLE_MAX, met).await.unwrap_or_default();
    }
}
