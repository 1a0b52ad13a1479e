//! Keeps checkpoints of running jobs on their worker and on one peer, so that losing a worker costs
//! only a few steps.
//!
//! ```text
//!   worker: engine ─► attempt ─► put ─┬─► held here
//!                                     └─► send ─► one other peer ─► held there
//!   next worker: newest ─► held here, and every other peer at once ─► checked ─► engine
//! ```
//!
//! Owns what is held ([`held`]), who is sent to and who is asked. It must not know engines or
//! attempts. Nothing of it is logged, and all of it may be lost: the job is then drawn from the
//! beginning, to the same bytes.

mod held;
#[cfg(test)]
mod invariants;
mod message;
mod wire;

pub use atelier_net::channel_pool::MESSAGE_BYTES_MAX;
pub use message::CheckpointError;

use super::peers::{Candidate, PeerHealth};
use atelier_engine::port::Point;
use atelier_net::channel_pool::Lines;
use atelier_ports::view::{View, ViewHandle};
use atelier_ports::{Clock, RaftStatus};
use atelier_state::job::{ArtifactRef, Digest, JobId};
use atelier_state::lease::FencingToken;
use atelier_state::mutants::{self, Mutant};
use atelier_state::roster::NodeId;
use futures_util::stream::{FuturesUnordered, StreamExt};
use held::Held;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Where an attempt stood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The job.
    pub job: JobId,
    /// Of the lease under which it was made.
    pub token: FencingToken,
    /// Determinism class of the engine that made it.
    pub class: String,
    /// What was drawn, by which model: see [`order_digest`].
    pub order: Digest,
    /// The place.
    pub point: Point,
    /// The finished images before it, in order.
    pub pictures: Vec<ArtifactRef>,
}

impl Checkpoint {
    /// Orders the checkpoints of one job: of the newest lease, the one that has come furthest.
    pub fn progress(&self) -> (FencingToken, u32, u32) {
        (self.token, self.point.image, self.point.step)
    }
}

/// Names what is drawn and by which model; equal digests and classes give equal latents.
pub fn order_digest(kind: &str, parameters: &[u8], model: &str) -> Digest {
    let mut hasher = blake3::Hasher::new();
    for part in [kind.as_bytes(), parameters, model.as_bytes()] {
        hasher.update(&u64::try_from(part.len()).expect("a usize fits").to_le_bytes());
        hasher.update(part);
    }
    Digest(*hasher.finalize().as_bytes())
}

/// How checkpoints are carried.
#[derive(Clone, Debug)]
pub struct CheckpointSettings {
    /// Name of the cluster; peers of another one refuse.
    pub cluster: String,
    /// For one checkpoint to reach one peer, beside the time that its bytes take at
    /// `bytes_per_second`. Default 2 s.
    pub call: Duration,
    /// The slowest link that is waited for. Default 2 MiB a second.
    pub bytes_per_second: u64,
    /// For all peers to answer who is asked for a checkpoint. Default 2 s.
    pub ask: Duration,
    /// For the others, once one has answered with a checkpoint or only unresponsive ones are left.
    /// Default 0.3 s.
    pub grace: Duration,
    /// A peer that failed is sent to last for this long. Default 10 s.
    pub shy: Duration,
    /// Between two looks for checkpoints that nobody needs any more. Default 1 s.
    pub collect_every: Duration,
}

impl CheckpointSettings {
    /// Makes the defaults for a cluster.
    pub fn new(cluster: impl Into<String>) -> CheckpointSettings {
        CheckpointSettings {
            cluster: cluster.into(),
            call: Duration::from_secs(2),
            bytes_per_second: 2 * 1024 * 1024,
            ask: Duration::from_secs(2),
            grace: Duration::from_millis(300),
            shy: Duration::from_secs(10),
            collect_every: Duration::from_secs(1),
        }
    }
}

/// What checkpoints work with.
#[derive(Clone)]
pub struct CheckpointParts {
    /// The way to other peers.
    pub lines: Arc<Lines>,
    /// Who the other peers are.
    pub status: watch::Receiver<RaftStatus>,
    /// Which jobs have ended.
    pub view: watch::Receiver<View>,
    /// For deadlines.
    pub clock: Arc<dyn Clock>,
}

/// Peers that one checkpoint is offered to before it is given up: the next one is not far.
const OFFERS_MAX: usize = 2;

/// The checkpoints of one peer.
pub struct Checkpoints {
    parts: CheckpointParts,
    view: ViewHandle,
    settings: CheckpointSettings,
    held: Mutex<Held>,
    peers: PeerHealth,
}

impl Checkpoints {
    /// Makes the checkpoints of one peer, of which there are none yet.
    pub fn new(parts: CheckpointParts, settings: CheckpointSettings) -> Checkpoints {
        let peers = PeerHealth::new(settings.shy);
        Checkpoints {
            view: parts.view.clone().into(),
            parts,
            settings,
            held: Mutex::default(),
            peers,
        }
    }

    /// Records which members the leader does not hear from. They are not waited for.
    pub fn set_unresponsive(&self, nodes: &BTreeSet<NodeId>) {
        self.peers.report(self.parts.clock.now(), nodes);
    }

    /// Holds a checkpoint here, unless a newer one of the job is held or the job has ended.
    pub fn put(&self, checkpoint: Checkpoint) {
        if !is_needed(&self.view.get(), checkpoint.job, checkpoint.token) {
            return;
        }
        self.held.lock().put(checkpoint);
    }

    /// Returns the newest checkpoint of a job that is held here.
    pub fn here(&self, job: JobId) -> Option<Checkpoint> {
        self.held.lock().get(job).cloned()
    }

    /// Sends a checkpoint to one other peer, and says to whom. Without one that takes it, it is
    /// lost: the next one is sent all the same.
    pub async fn send(&self, checkpoint: &Checkpoint) -> Option<NodeId> {
        let message = self.message(checkpoint).await;
        let mut candidates = self.candidates();
        // The leader's report may be out of date, so it never leaves a checkpoint without a target.
        if candidates.iter().any(|it| !it.is_unresponsive) {
            candidates.retain(|it| !it.is_unresponsive);
        }
        if candidates.iter().any(|it| !it.is_witness) {
            candidates.retain(|it| !it.is_witness);
        }
        for Candidate { node, address, .. } in candidates.into_iter().take(OFFERS_MAX) {
            match self.offer(&address, message.clone()).await {
                Ok(()) => return Some(node),
                Err(error) => {
                    tracing::debug!(peer = %node, %error, "a checkpoint was not taken");
                    self.peers.note_failure(self.parts.clock.now(), node);
                }
            }
        }
        None
    }

    /// Lists the other members: this region's first, then voters before learners, each from this node's
    /// successor on, so that every worker has another one. Those that may not respond are last.
    fn candidates(&self) -> Vec<Candidate> {
        let status = self.parts.status.borrow().clone();
        let state = self.view.state();
        let mut nodes: Vec<NodeId> = Vec::new();
        for group in [&status.voters, &status.learners] {
            nodes.extend(group.iter().filter(|node| **node > status.node));
            nodes.extend(group.iter().filter(|node| **node < status.node));
        }
        nodes.sort_by_key(|node| state.region_of(*node) != state.region_of(status.node));
        self.peers.rank(self.parts.clock.now(), (&status, &state), nodes)
    }

    /// Returns the newest checkpoint of a job from which an engine of a class may go on with an
    /// order: held here, or by a peer that answers in time.
    pub async fn newest(&self, job: JobId, class: &str, order: Digest) -> Option<Checkpoint> {
        let of_class =
            |found: &Checkpoint| found.class == class || mutants::is(Mutant::ForeignCheckpoint);
        self.newest_where(job, |found| of_class(found) && found.order == order).await
    }

    /// Whether a checkpoint of a job, here or on a peer, names an image as finished.
    pub async fn names_image(&self, job: JobId, image: Digest) -> bool {
        let names = |found: &Checkpoint| found.pictures.iter().any(|it| it.digest == image);
        self.here(job).as_ref().is_some_and(names) || self.newest_where(job, names).await.is_some()
    }

    async fn newest_where(
        &self,
        job: JobId,
        is_wanted: impl Fn(&Checkpoint) -> bool,
    ) -> Option<Checkpoint> {
        let usable = |found: &Checkpoint| found.job == job && is_wanted(found);
        let mut newest = self.here(job).filter(usable);
        let peers = self.candidates();
        let mut answers: FuturesUnordered<_> = peers
            .iter()
            .map(|peer| async move { (peer, self.ask(peer.node, &peer.address, job).await) })
            .collect();
        let mut awaited = peers.iter().filter(|peer| !peer.is_unresponsive).count();
        let wait = if awaited == 0 { self.settings.grace } else { self.settings.ask };
        let mut late = self.parts.clock.sleep(wait);
        loop {
            let answer = tokio::select! {
                biased;
                answer = answers.next() => answer,
                () = &mut late => return newest,
            };
            let Some((peer, found)) = answer else { return newest };
            let found = found.filter(usable);
            awaited -= usize::from(!peer.is_unresponsive);
            if found.is_some() || awaited == 0 {
                // Those who are slower than this may be gone for good.
                late = self.parts.clock.sleep(self.settings.grace);
            }
            if found.as_ref().map(Checkpoint::progress) > newest.as_ref().map(Checkpoint::progress)
            {
                newest = found;
            }
        }
    }

    /// Returns the pictures that the worker of a running job has finished; none where it does not answer in time.
    pub async fn finished(&self, job: JobId, worker: NodeId) -> Vec<ArtifactRef> {
        let peers = self.candidates();
        let is_ephemeral = self.view.state().is_ephemeral(worker);
        let found = match peers.iter().find(|peer| peer.node == worker) {
            Some(Candidate { node, address, .. }) => {
                let request = self.ask(*node, address, job);
                self.parts.clock.timeout(self.settings.ask, request).await.flatten()
            }
            // Any node that it has been attached to may hold its checkpoint.
            None if is_ephemeral => self.newest_where(job, |_| true).await,
            None => self.here(job),
        };
        found.map_or_else(Vec::new, |found| found.pictures)
    }

    async fn ask(&self, node: NodeId, address: &str, job: JobId) -> Option<Checkpoint> {
        match self.fetch(address, job).await {
            Ok(found) => found,
            Err(error) => {
                tracing::debug!(peer = %node, %job, %error, "cannot fetch a peer's checkpoint");
                None
            }
        }
    }

    /// Drops what nobody needs any more; returns how many.
    pub fn collect(&self) -> usize {
        let view = self.view.get();
        self.held.lock().retain(|checkpoint| is_needed(&view, checkpoint.job, checkpoint.token))
    }

    /// Collects after changes of the view until `shutdown`.
    pub async fn run_collector(self: Arc<Self>, shutdown: CancellationToken) {
        let mut view = self.view.clone();
        let collect = async {
            while view.changed().await.is_ok() {
                self.collect();
                self.parts.clock.sleep(self.settings.collect_every).await;
            }
        };
        shutdown.run_until_cancelled(collect).await;
    }
}

/// Says whether a job may still go on. One that this view does not know may be newer than the view.
fn is_needed(view: &View, job: JobId, token: FencingToken) -> bool {
    match view.state.job(job) {
        Some(job) => !job.phase.is_terminal(),
        None => token.0 > view.applied.0,
    }
}
