//! Starts an election as soon as the leader's process has ended, without waiting for its lease.
//!
//! The lease prevents elections while a leader is merely slow. A leader whose process has exited
//! shows two signs: its append stream breaks, and its host refuses connections. A follower that
//! sees both expires the lease locally and campaigns. Voters campaign in turn to avoid split votes,
//! and a pre-vote request makes its receiver probe the leader too. A leader that lost power or its
//! network shows neither sign, and keeps its lease.
//!
//! The detection can be wrong, since a firewall also refuses connections. Two nodes then lead
//! briefly, as after any partition, and Raft lets only one commit. So reads never rely on the
//! lease; they confirm with a quorum (`Log::read_index`). openraft cannot restore an expired lease:
//! if the leader is alive, this node times out after one election timeout instead of two, until the
//! next election.

use super::disk_identity;
use super::network::refused;
use super::options::RaftOptions;
use super::types::{Raft, Vote};
use atelier_ports::view::ViewHandle;
use atelier_ports::{Dial, RaftStatus};
use atelier_state::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tonic::Code;

/// Not a valid node id: those start at 1.
const NOBODY: u64 = 0;
/// Probes of a suspected leader. An exiting process still accepts connections, then drops them.
const LOOKS_MAX: u32 = 20;
const BETWEEN_LOOKS: Duration = Duration::from_millis(5);
/// The timeout of one probe. An unresponsive leader keeps its lease.
const ANSWER_MAX: Duration = Duration::from_millis(250);
/// The delay before the first voter campaigns, so that the others detect the exit too.
const FIRST_TURN: Duration = Duration::from_millis(10);
/// The extra delay of each further voter: enough for one vote request.
const TURN: Duration = Duration::from_millis(50);
/// Campaign rounds, enough to outlast other voters' leases. Then openraft's timeouts take over.
const ROUNDS_MAX: u32 = 5;

/// Signals that the leader may have exited.
#[derive(Clone, Debug, Default)]
pub(super) struct Doubts(Arc<Notify>);

/// Raises the signal when dropped.
pub(super) struct AtEnd(Doubts);

impl Doubts {
    /// Triggers a probe of the leader, for example on a pre-vote request.
    pub(super) fn raise(&self) {
        self.0.notify_one();
    }

    /// Returns a guard for an append stream, which ends at the latest when its leader exits.
    pub(super) fn at_end(&self) -> AtEnd {
        AtEnd(self.clone())
    }
}

impl Drop for AtEnd {
    fn drop(&mut self) {
        self.0.raise();
    }
}

/// Detects that the leader has exited, and campaigns to replace it.
pub(super) struct Succession {
    pub(super) raft: Raft,
    pub(super) options: RaftOptions,
    pub(super) dial: Arc<dyn Dial>,
    pub(super) status: watch::Receiver<RaftStatus>,
    pub(super) view: ViewHandle,
    pub(super) doubts: Doubts,
}

impl Succession {
    /// Runs until the node stops participating.
    pub(super) async fn watch(self) {
        let mut status = self.status.clone();
        loop {
            tokio::select! {
                biased;
                _ = status.wait_for(|status| status.stopped.is_some()) => return,
                () = self.doubts.0.notified() => {}
            }

            let Some((vote, leader)) = self.followed() else { continue };
            if self.has_ended(leader).await {
                self.succeed(vote, leader).await;
            }
        }
    }

    /// Returns this node's vote and its leader; `None` if it leads or knows no leader.
    fn followed(&self) -> Option<(Vote, NodeId)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id)?;
        Some((metrics.vote, NodeId(leader)))
    }

    /// Returns how many voters campaign before this one; `None` for a non-voter. Nodes that would
    /// transfer leadership away come last.
    fn turn(&self, leader: NodeId) -> Option<u32> {
        let view = self.view.get();
        let status = self.status.borrow();
        let order = |node: &NodeId| {
            let unfit = view.state.node(*node).is_some_and(|it| it.witness || it.draining);
            (unfit, !view.state.is_in_active_region(*node), *node)
        };

        let others = status.voters.iter().filter(|node| **node != leader);
        let before = others.filter(|node| order(node) < order(&status.node)).count() as u32;
        status.voters.contains(&status.node).then_some(before)
    }

    /// Returns whether the node's address refuses connections.
    async fn has_ended(&self, node: NodeId) -> bool {
        let Some(address) = self.status.borrow().addresses.get(&node).cloned() else {
            return false;
        };

        for _ in 0..LOOKS_MAX {
            // Each probe opens a new connection.
            let look =
                disk_identity::ask(self.dial.as_ref(), &self.options.cluster, node.0, &address);
            match tokio::time::timeout(ANSWER_MAX, look).await {
                Ok(Err(status)) if refused(&status) => return true,
                Ok(Err(status)) if status.code() != Code::FailedPrecondition => {}
                _ => return false,
            }
            tokio::time::sleep(BETWEEN_LOOKS).await;
        }
        false
    }

    /// Expires the leader's lease locally, and campaigns until the vote or the leader changes.
    async fn succeed(&self, vote: Vote, leader: NodeId) {
        let Some(turn) = self.turn(leader) else { return };
        let node = self.options.node.0;
        tracing::info!(
            node,
            leader = leader.0,
            "the leader's process has ended, and its lease with it"
        );

        let end = TransferLeaderRequest::new(vote, NOBODY, None);
        // This and `elect` fail only if the node has stopped, which its status reports.
        let _ = self.raft.handle_transfer_leader(end).await;

        let voters = self.status.borrow().voters.len() as u32;
        tokio::time::sleep(FIRST_TURN + TURN * turn).await;
        for _ in 0..ROUNDS_MAX {
            if self.followed() != Some((vote, leader)) {
                return;
            }
            let _ = self.raft.trigger().elect(true).await;
            tokio::time::sleep(TURN * voters).await;
        }
    }
}
