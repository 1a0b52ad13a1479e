//! A member's periodic checks: a learner requests promotion, and a removed node stops.

use super::bootstrap::{goes_on, greet, others_of, remember};
use super::{Shared, Stage};
use crate::config::Config;
use atelier_api::Leader as WayToLeader;
use atelier_http::NodeOrigins;
use atelier_net::channel_pool::Lines;
use atelier_ports::members::Change;
use atelier_ports::{Clock, Log, RaftStatus, Store};
use atelier_proto::peer::v1::GreetReply;
use atelier_raft::RaftNode;
use atelier_state::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Between two looks.
const PAUSE: Duration = Duration::from_secs(1);
/// Looks between two questions whether the cluster goes on without this peer.
const LINEAGE_LOOKS: u32 = 5;
/// For a vote to be given.
const PROMOTE_MAX: Duration = Duration::from_secs(10);

/// What the task looks at.
struct Standing {
    raft: RaftNode,
    leader: WayToLeader,
    lines: Arc<Lines>,
    clock: Arc<dyn Clock>,
    store: Arc<dyn Store>,
    config: Config,
    /// Where the others of its configuration are dialled.
    others: Vec<String>,
    /// Gets what the members say about their HTTP ports.
    origins: NodeOrigins,
    /// Cancelled once each member was asked, and none has said that this peer must end. Nothing is proposed before.
    admitted: CancellationToken,
    /// Told why this peer must end.
    given_up: watch::Sender<Option<String>>,
}

impl Shared {
    /// Returns a receiver that gets the reason if this node must stop.
    pub(super) fn start_self_check(&self) -> watch::Receiver<Option<String>> {
        let Shared { config, outside, .. } = self;
        let (given_up, reason) = watch::channel(None);
        let standing = Standing {
            raft: self.raft.clone(),
            leader: self.way_to_leader(),
            lines: self.lines.clone(),
            clock: outside.clock.clone(),
            config: config.clone(),
            others: others_of(config),
            origins: self.origins.clone(),
            store: outside.store.clone(),
            admitted: self.admitted.clone(),
            given_up,
        };

        self.tasks.spawn_loop(Stage::Loops, "standing", standing.run());
        reason
    }
}

impl Standing {
    async fn run(self) {
        let mut looks = 0;
        // Unless it had a vote: an operator who took it must not find it back after a restart.
        let (mut asks, mut told) = (self.config.promote, false);
        if self.may_go_on(&self.unasked().await).await {
            self.admitted.cancel();
        }
        loop {
            self.clock.sleep(PAUSE).await;
            if asks {
                asks = !self.has_a_vote(&mut told).await;
            }
            if looks % LINEAGE_LOOKS == 0 {
                self.look_whether_it_goes_on(looks > 0).await;
            }
            looks = looks.wrapping_add(1);
        }
    }

    /// Asks for a vote, and says whether it is there, or was. The leader refuses until this peer has caught up. Beside
    /// a single voter it waits until another newcomer wants a vote as well, so that there will be three, which is `told` once.
    async fn has_a_vote(&self, told: &mut bool) -> bool {
        let status = self.raft.status().borrow().clone();
        if status.has_voted || !status.learners.contains(&status.node) {
            return status.has_voted;
        }
        // Of two voters both are needed, so two are worse than one.
        if status.voters.len() < 2 && !self.another_wants_a_vote(&status).await {
            if !std::mem::replace(told, true) {
                tracing::info!(
                    "waiting for a third node before becoming a voter; start one more with \
                     --promote"
                );
            }
            return false;
        }
        match self.leader.change(&Change::Promote(status.node), false, PROMOTE_MAX).await {
            Ok(()) => {
                tracing::info!(node = status.node.0, "has a vote");
                true
            }
            Err(status) => {
                tracing::debug!(reason = status.message(), "has no vote yet");
                false
            }
        }
    }

    /// A learner may be meant to stay one, or be gone, so each is asked.
    async fn another_wants_a_vote(&self, status: &RaftStatus) -> bool {
        let others = status.learners.iter().filter(|node| **node != status.node);
        let others: Vec<_> =
            others.filter_map(|node| status.addresses.get(node)).cloned().collect();
        let greeted = greet(&self.lines, &self.config.cluster, status.node.0, &others).await;
        greeted.iter().any(|reply| reply.wants_vote && reply.node != status.node.0)
    }

    /// A cluster forms within moments. A peer that has `waited` for longer and knows no member yet may wait for one
    /// that was restored or recovered without it, so it asks those of its configuration.
    async fn look_whether_it_goes_on(&self, waited: bool) {
        let status = self.raft.status().borrow().clone();
        let mut others = other_members(&status);
        if waited && status.addresses.is_empty() {
            others.clone_from(&self.others);
        }
        self.may_go_on(&others).await;
    }

    /// The members that the log names and the configuration does not: those of the configuration were asked before Raft started.
    async fn unasked(&self) -> Vec<String> {
        let mut status = self.raft.status();
        if self.raft.is_initialized().await {
            // One that has only voted so far knows no members.
            let told = status.wait_for(|status| !status.addresses.is_empty());
            drop(tokio::time::timeout(PAUSE, told).await);
        }
        let others = other_members(&status.borrow());
        others.into_iter().filter(|it| !self.others.contains(it)).collect()
    }

    /// Asks these, and ends the peer where one of them says that it must.
    async fn may_go_on(&self, others: &[String]) -> bool {
        let NodeId(node) = self.raft.status().borrow().node;
        let error = match goes_on(&self.lines, &self.config.cluster, node, others).await {
            Ok(replies) => {
                self.note_origins(replies);
                return true;
            }
            Err(error) => error,
        };
        let why = error.to_string();
        tracing::error!(error = why, "this node must stop");
        remember(self.store.clone(), &error).await;
        self.given_up.send_replace(Some(why));
        false
    }

    /// A member that is down keeps its origin, because the pages that it has served need it.
    fn note_origins(&self, replies: Vec<GreetReply>) {
        let status = self.raft.status().borrow().clone();
        let ours = replies.into_iter().filter(|reply| reply.cluster == self.config.cluster);
        let is_other = |node| node != status.node.0 && status.addresses.contains_key(&NodeId(node));
        self.origins.update(ours.map(|reply| (reply.node, reply.http_origin)), is_other);
    }
}

fn other_members(status: &RaftStatus) -> Vec<String> {
    let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
    others.map(|(_, address)| address.clone()).collect()
}
