//! Starts an election as soon as the leader's process has ended, without waiting for its lease.
//!
//! The lease keeps the others from electing while a leader is merely slow. One whose process has ended shows otherwise:
//! its stream of entries breaks, and its machine refuses new connections. Whoever finds both lets the lease end here,
//! and asks for votes; the voters take turns, lest they ask against one another, and whoever is asked looks for itself.
//! A leader that is silent, as one without power or network is, shows neither, and keeps its lease.
//!
//! The finding may be wrong, since a firewall refuses too. Then two nodes lead for a moment, as after any partition, and
//! Raft lets one of them commit. So nothing may be believed of a lease: who reads asks a majority (`read_index`). The
//! lease of a leader that turns out to live stays ended here until the next election, which openraft knows no way to take
//! back: this node would miss it after one election timeout instead of two.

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

/// Nodes are numbered from 1.
const NOBODY: u64 = 0;
/// Looks at a leader that is doubted. It may be about to end: then it still accepts connections and drops them.
const LOOKS_MAX: u32 = 20;
const BETWEEN_LOOKS: Duration = Duration::from_millis(5);
/// For an answer to one look; who is silent keeps its lease.
const ANSWER_MAX: Duration = Duration::from_millis(250);
/// Before the first voter asks: the others are finding out too.
const FIRST_TURN: Duration = Duration::from_millis(10);
/// By which each further voter asks later: the time for a vote to come.
const TURN: Duration = Duration::from_millis(50);
/// Rounds of turns, which outlast the lease where others have not found out. Then openraft's timeouts decide.
const ROUNDS_MAX: u32 = 5;

/// Tells of reasons to doubt that the leader lives.
#[derive(Clone, Debug, Default)]
pub(super) struct Doubts(Arc<Notify>);

/// Raises a doubt when it is dropped.
pub(super) struct AtEnd(Doubts);

impl Doubts {
    /// Somebody else asks for votes.
    pub(super) fn raise(&self) {
        self.0.notify_one();
    }

    /// For a stream of entries, which ends with its leader at the latest.
    pub(super) fn at_end(&self) -> AtEnd {
        AtEnd(self.clone())
    }
}

impl Drop for AtEnd {
    fn drop(&mut self) {
        self.0.raise();
    }
}

/// What finds a leader dead and succeeds it.
pub(super) struct Succession {
    pub(super) raft: Raft,
    pub(super) options: RaftOptions,
    pub(super) dial: Arc<dyn Dial>,
    pub(super) status: watch::Receiver<RaftStatus>,
    pub(super) view: ViewHandle,
    pub(super) doubts: Doubts,
}

impl Succession {
    /// Watches until the node takes no part any more.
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

    /// Whom this node follows, and by which vote; none where it leads, or knows no leader.
    fn followed(&self) -> Option<(Vote, NodeId)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id)?;
        Some((metrics.vote, NodeId(leader)))
    }

    /// How many voters ask before this one; none where it has no vote. Those come last who would hand the lead over.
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

    /// Whether nobody listens any more where a node did.
    async fn has_ended(&self, node: NodeId) -> bool {
        let Some(address) = self.status.borrow().addresses.get(&node).cloned() else {
            return false;
        };
        for _ in 0..LOOKS_MAX {
            // Each look is a new connection.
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

    /// Lets the leader's lease end here, and asks for votes until somebody else leads.
    async fn succeed(&self, vote: Vote, leader: NodeId) {
        let Some(turn) = self.turn(leader) else { return };
        let node = self.options.node.0;
        tracing::info!(
            node,
            leader = leader.0,
            "the leader's process has ended, and its lease with it"
        );
        let end = TransferLeaderRequest::new(vote, NOBODY, None);
        // This and asking fail only where the node takes no part any more, which its status tells.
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
