//! Shuts a node down gracefully, so that the cluster and its clients lose nothing.

use super::consensus::transfer_leadership;
use super::{Peer, Stage};
use atelier_ports::{Clock, Log};
use atelier_raft::RaftNode;
use std::time::Duration;
use tokio::sync::watch;

/// Between two looks at the calls that are still held.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// For the remaining requests of served models to notice the shutdown and report it to their clients.
const RELAYS_END_MAX: Duration = Duration::from_secs(2);
/// The shortest pause in a cluster with served models. Their requests keep the port open, and HAProxy
/// passes each 503 on until its health check has failed, which takes up to 1.2 s.
const SERVED_PAUSE_MS_MIN: u64 = 2_000;

/// The phases of a shutdown, which become true in this order.
#[derive(Default)]
pub(super) struct Phases {
    /// The node is not ready, but still serves.
    pub(super) draining: watch::Sender<bool>,
    /// It refuses new requests.
    pub(super) leaving: watch::Sender<bool>,
    /// It ends the open requests.
    pub(super) closing: watch::Sender<bool>,
}

impl Peer {
    /// Leaves in good order: not ready any more, then no new calls and no leader, then no leases, then no calls at all.
    pub async fn stop(self) {
        self.phases.draining.send_replace(true);
        tracing::info!("shutting down");
        // It serves as ever meanwhile: a balancer needs a while to look away.
        let has_served_models = !self.servers.front.gateway.models.served_models().is_empty();
        let pause_ms_min = if has_served_models { SERVED_PAUSE_MS_MIN } else { 0 };
        self.clock.sleep(Duration::from_millis(self.shutdown.pause_ms.max(pause_ms_min))).await;

        self.phases.leaving.send_replace(true);
        self.hand_over().await;

        // The supervisor gives its leases back through the proposer, which goes through Raft; so
        // whoever is needed ends later.
        let (clock, front) = (self.clock.as_ref(), &self.servers.front);
        let hold = Duration::from_millis(self.shutdown.hold_ms);
        let begun = clock.now();
        self.tasks.stop_with_grace(Stage::Worker, hold).await;

        // ComfyUI's clients do not reconnect. Once their prompts end, they still need the hold to
        // read the history and the files.
        let mut deadline = begun + hold;
        let awaits_prompts = || {
            let can_finish = || others_draw(&self.raft) && others_serve(&self.raft);
            front.gateway.jobs.has_followed_prompts() && can_finish()
        };
        if awaits_prompts() {
            tracing::info!("waiting up to shutdown.sockets_ms for the prompts of open WebSockets");
            let limit = begun + Duration::from_millis(self.shutdown_sockets_ms);
            stay(clock, limit, awaits_prompts).await;
            deadline = clock.now() + hold;
        }

        // Our own clients go on at another peer at once. Those of the dialects know one address, and repeat no stream.
        let is_relaying = || !front.gateway.served.relays().is_empty();
        let awaits_images = || self.awaited.has_calls() && others_draw(&self.raft);
        stay(clock, deadline, || awaits_images() || is_relaying()).await;

        self.phases.closing.send_replace(true);
        let is_ending_relays = || is_relaying() || front.gateway.served.has_open_meters();
        stay(clock, clock.now() + RELAYS_END_MAX, is_ending_relays).await;

        // Every call has its answer now, and a large one takes a while to be read.
        stay(clock, deadline, || front.open_calls() > 0 || front.is_linked()).await;
        if let calls @ 1.. = front.open_calls() {
            tracing::warn!(calls, "aborting requests still open after shutdown.hold_ms");
        }

        self.tasks.stop(Stage::Loops).await;
        self.tasks.stop(Stage::Proposer).await;
        // While calls under way end, the log still follows; what came to a stopped Raft would only
        // be an error in two logs.
        self.tasks.stop(Stage::Servers).await;
        self.raft.shutdown().await;
        tracing::info!("shutdown complete");
    }

    /// Ends at once, since the cluster goes on without this peer: whatever it accepted now, nobody would keep.
    pub async fn abandon(self) {
        for flag in [&self.phases.draining, &self.phases.leaving, &self.phases.closing] {
            flag.send_replace(true);
        }
        // Its leases are nobody's any more, so it has nothing to give back.
        self.tasks.abort(Stage::Worker);
        self.tasks.stop(Stage::Proposer).await;
        self.tasks.stop(Stage::Servers).await;
        self.tasks.stop(Stage::Loops).await;
        self.raft.shutdown().await;
    }

    /// Hands the lead to the voter that has come furthest; without one the others elect by
    /// themselves.
    async fn hand_over(&self) {
        let status = self.raft.status().borrow().clone();
        if !status.is_leader || !status.quorum_acked {
            return;
        }

        let now = self.clock.now();
        let liveness = self.liveness.get();
        let unresponsive = status.voters.into_iter().filter(|node| !liveness.is_alive(now, *node));
        transfer_leadership(&self.raft, &*self.clock, unresponsive).await;
    }
}

/// Waits for as long as somebody needs this peer, until a deadline at most.
async fn stay(clock: &dyn Clock, deadline: Duration, is_needed: impl Fn() -> bool) {
    while is_needed() && clock.now() < deadline {
        clock.sleep(LOOK_AGAIN).await;
    }
}

fn others_draw(raft: &RaftNode) -> bool {
    let own = raft.status().borrow().node;
    let state = raft.view_handle().state();
    state.nodes().any(|(id, node)| id != own && node.is_open() && node.slots > 0)
}

/// Returns whether workers have another node to use, since this one now refuses them.
fn others_serve(raft: &RaftNode) -> bool {
    let own = raft.status().borrow().node;
    let state = raft.view_handle().state();
    state.nodes().any(|(id, node)| id != own && !node.witness && !state.is_ephemeral(id))
}
