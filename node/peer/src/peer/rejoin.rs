//! Lets a node that has joined with an empty disk take the place of a lost member.
//!
//! `atelier deploy install` allows that once, with a file in the data directory. A key in the
//! configuration would outlast its purpose, and replace a member whose disk is only not mounted.

use super::{Shared, Stage};
use atelier_api::Gateway;
use atelier_ports::{Log, tasks};
use atelier_raft::RaftNode;
use atelier_state::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// Holds the id of the lost member.
const FILE: &str = "replaces";
/// Between two tries. The first ones fail while the node catches up, or data is being copied.
const RETRY: Duration = Duration::from_secs(1);
/// The tries between two warnings.
const WARN_EVERY: u32 = 10;

impl Shared {
    pub(super) fn start_rejoin(&self, gateway: Arc<Gateway>) {
        if !self.config.rejoin {
            return;
        }

        let (path, raft) = (self.config.data.join(FILE), self.raft.clone());
        self.tasks.spawn_loop(Stage::Loops, "rejoin", async move {
            let file = path.clone();
            let read =
                tasks::blocking(move || std::fs::read_to_string(file).ok()?.trim().parse().ok());
            if let Ok(Some(member)) = read.await {
                replace(NodeId(member), &raft, &gateway).await;
                drop(tasks::blocking(move || std::fs::remove_file(path)).await);
            }
            std::future::pending().await
        });
    }
}

/// Returns when the member is replaced, or need not be.
async fn replace(member: NodeId, raft: &RaftNode, gateway: &Gateway) {
    let mut status = raft.status();
    drop(status.wait_for(|status| status.addresses.contains_key(&status.node)).await);

    for round in 1.. {
        let status = status.borrow().clone();
        let is_half_done = raft.unfinished_vote_move() == Some((member, status.node));
        // Then this disk is that of another voter, and the bundle was for the wrong member.
        let both_vote = status.voters.contains(&member) && status.voters.contains(&status.node);
        // A replacement joins later, and so has a higher id. A renewed node finds its own here.
        let is_older = member < status.node;
        if !is_older || !status.addresses.contains_key(&member) || (both_vote && !is_half_done) {
            return;
        }

        match gateway.members.take_place_of_lost(member).await {
            Ok(true) => return,
            Ok(false) => {
                return tracing::warn!(%member, "the member is alive, so this node does not replace it");
            }
            Err(refusal) if round % WARN_EVERY == 0 => {
                let reason = refusal.message();
                tracing::warn!(%member, reason, "this node has not replaced the member yet");
            }
            Err(_) => {}
        }
        gateway.clock().sleep(RETRY).await;
    }
}
