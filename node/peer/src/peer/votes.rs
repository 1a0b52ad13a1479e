//! The leader's loop that keeps votes on live nodes and leadership in the active region.
//!
//! [`keeper`] decides; this module observes Raft and carries the decisions out.

mod keeper;

use super::{Shared, Stage};
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::proposer::Proposer;
use atelier_ports::{Clock, Log};
use atelier_raft::RaftNode;
use atelier_state::{Author, Command, NodeId, NoteAct, State};
use keeper::{Action, Keeper, Observation};
use std::sync::Arc;
use std::time::Duration;

/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a vote move, and of its audit record.
const MOVE_MAX: Duration = Duration::from_secs(10);

struct Votes {
    raft: RaftNode,
    liveness: Arc<LivenessTable>,
    proposer: Proposer,
    clock: Arc<dyn Clock>,
}

impl Shared {
    pub(super) fn start_vote_keeper(&self) {
        let votes = Votes {
            raft: self.raft.clone(),
            liveness: self.liveness.clone(),
            proposer: self.proposer.clone(),
            clock: self.outside.clock.clone(),
        };

        // A node that is shutting down still answers Raft, and counts as alive for one more lease
        // time. It must not get leadership back.
        let keeper = Keeper::new(self.config.witness, self.liveness.lease() + CHECK_INTERVAL);
        self.tasks.spawn_loop(Stage::Loops, "vote keeper", votes.run(keeper));
    }
}

impl Votes {
    async fn run(self, mut keeper: Keeper) {
        loop {
            self.clock.sleep(CHECK_INTERVAL).await;
            let seen = self.observe();
            match keeper.decide(&seen) {
                Some(Action::Transfer(to)) => match self.raft.transfer_leader(to).await {
                    Ok(()) => tracing::info!(leader = to.0, "transferred leadership"),
                    Err(error) => tracing::debug!(%error, "leadership was not transferred"),
                },
                Some(Action::MoveVote { from, to }) => self.move_vote(&seen.state, from, to).await,
                None => {}
            }
        }
    }

    fn observe(&self) -> Observation {
        let (now, status) = (self.clock.now(), self.raft.status().borrow().clone());
        let state = self.raft.view_handle().state();
        let alive = self.liveness.get().alive(now, &state);
        Observation { now, status, state, silent: self.raft.silent(), alive }
    }

    async fn move_vote(&self, state: &State, from: NodeId, to: NodeId) {
        match tokio::time::timeout(MOVE_MAX, self.raft.move_vote(from, to)).await {
            Ok(Ok(())) => tracing::info!(from = from.0, to = to.0, "moved a vote"),
            Ok(Err(error)) => return tracing::warn!(%from, %to, %error, "a vote was not moved"),
            Err(_) => return tracing::warn!(%from, %to, "moving a vote timed out"),
        }
        let region = state.region_of(to).unwrap_or_default();
        let act = format!("move the vote of node {from} to node {to} in region {region}");
        let who = format!("node {}", self.raft.status().borrow().node);
        let why = format!("node {from} is unresponsive");
        let author = Author { who, why, at_ms: self.clock.wall_ms() };
        let note = Command::NoteAct(NoteAct { act, author });
        if let Err(error) = self.proposer.propose_within(note, MOVE_MAX).await {
            tracing::warn!(%error, "the audit log lacks a vote move");
        }
    }
}
