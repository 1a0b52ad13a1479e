//! Copies new files to a peer, in another region if there is one, so that losing this node or its
//! site does not lose them.

use super::peers::{Peer, stalled};
use super::service::blob_to_wire;
use super::{Models, unavailable};
use crate::copies::Goal;
use crate::peers::Candidate;
use crate::stall::{STALL_MAX, time_at_floor};
use atelier_ports::model_store::ModelStoreError;
use atelier_ports::tasks;
use atelier_proto::peer::v1::{GetTransferRequest, ReplicateRequest};
use atelier_proto::pieces::PIECE_BYTES;
use atelier_state::registry::Blob;
use atelier_state::roster::NodeId;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Status;

/// This node's copy and one more.
const COPIES: usize = 2;
/// How long the caller waits for the copies.
const WAIT: Duration = Duration::from_secs(10);
/// How long a copy that succeeded is not repeated: each job with a library LoRA asks.
const REMEMBERED: Duration = Duration::from_secs(60);

impl Models {
    /// Fetches files to this node, then has other members fetch them. Members that do not respond
    /// are left out; they fetch what jobs need when they return.
    ///
    /// # Errors
    /// The files cannot be fetched to this node, or are still being copied after 10 s.
    ///
    /// # Cancel safety
    /// The work continues if the caller is dropped.
    pub async fn replicate(&self, blobs: BTreeSet<Blob>) -> Result<(), ModelStoreError> {
        let stopping = || unavailable("the node is shutting down; use another node".to_owned());
        let this = self.this.upgrade().ok_or_else(stopping)?;
        let (done, result) = oneshot::channel();
        tasks::spawn(async move { this.fetch_and_copy(blobs, done).await });
        result.await.map_err(|_| stopping())?
    }

    async fn fetch_and_copy(
        &self,
        blobs: BTreeSet<Blob>,
        done: oneshot::Sender<Result<(), ModelStoreError>>,
    ) {
        let fetched = self.fetch_missing(blobs.clone()).await;
        if fetched.is_err() || self.were_replicated(&blobs) {
            let _ = done.send(fetched);
            return;
        }
        let mut copy = pin!(async {
            let begun = self.parts.clock.now();
            let (is_safe, now) = (self.copy_new(&blobs).await, self.parts.clock.now());
            // A missing copy is tried again soon. A slow failure lets the waiting callers pass first.
            let until = now + if is_safe { REMEMBERED } else { WAIT.min(now - begun) };
            self.replicated.lock().extend(blobs.iter().map(|blob| (*blob, until)));
        });
        if self.parts.clock.timeout(WAIT, &mut copy).await.is_some() {
            let _ = done.send(Ok(()));
        } else {
            let text = "the files are still being copied to another node; retry";
            let _ = done.send(Err(unavailable(text.to_owned())));
            copy.await;
        }
    }

    fn were_replicated(&self, blobs: &BTreeSet<Blob>) -> bool {
        let (now, mut replicated) = (self.parts.clock.now(), self.replicated.lock());
        replicated.retain(|_, until| now < *until);
        blobs.iter().all(|blob| replicated.contains_key(blob))
    }

    /// Returns whether the files have all the copies that they need.
    async fn copy_new(&self, blobs: &BTreeSet<Blob>) -> bool {
        let status = self.parts.status.borrow().clone();
        let state = self.view.state();
        let mut goal = Goal::new(COPIES, &status, &state);
        if atelier_state::mutants::FeatureBug::LoraCopyInSameRegion.is_on() {
            goal.regions.clear();
        }
        drop(state);
        let mut holders = vec![status.node];
        self.copy_to_peers(blobs, &goal, &mut holders).await;
        goal.is_met(&holders)
    }

    /// Has peers fetch files until `holders` meet the goal. Returns the last failure.
    pub(crate) async fn copy_to_peers(
        &self,
        blobs: &BTreeSet<Blob>,
        goal: &Goal,
        holders: &mut Vec<NodeId>,
    ) -> Option<String> {
        // Two statements: `peers` borrows the view too, and nested borrows can deadlock.
        let state = self.view.state();
        let mut peers = self.peers();
        peers.retain(|peer| {
            !goal.excluded.contains(&peer.node)
                && !state.regions().unresponsive.contains(&peer.node)
        });
        // A node with an engine fetches the files anyway.
        peers.sort_by_key(|peer| !state.registry().nodes.contains_key(&peer.node));
        drop(state);
        let mut candidates: Vec<_> =
            peers.iter().map(|it| Candidate::responsive(it.node)).collect();
        let mut failure = None;
        while let Some(next) = goal.next(holders, &candidates) {
            let (peer, _) = (peers.remove(next), candidates.remove(next));
            match self.copy_to(&peer, blobs).await {
                Ok(()) => holders.push(peer.node),
                Err(status) => {
                    let error = status.message();
                    tracing::warn!(peer = %peer.node, error, "cannot copy model files to a peer");
                    failure = Some(format!("node {}: {error}", peer.node));
                }
            }
        }
        failure
    }

    /// Has one peer fetch files, and waits while it makes progress.
    async fn copy_to(&self, peer: &Peer, blobs: &BTreeSet<Blob>) -> Result<(), Status> {
        let files = blobs.iter().copied().map(blob_to_wire).collect();
        let request = ReplicateRequest { cluster: self.parts.cluster.clone(), files };
        let bytes: u64 = blobs.iter().map(|blob| blob.bytes).sum();

        let mut client = peer.files.clone();
        let copy = self.call(&peer.address, time_at_floor(bytes), client.replicate(request));
        tokio::select! {
            biased;
            copied = copy => copied.map(drop),
            () = self.until_peer_stalls(peer) => Err(stalled()),
        }
    }

    /// Returns when a peer's fetches stand still, as on a disk that hangs. The peer itself notices a
    /// stalled link much sooner.
    async fn until_peer_stalls(&self, peer: &Peer) {
        let mut client = peer.files.clone();
        let mut before = None;
        loop {
            self.parts.clock.sleep(time_at_floor(PIECE_BYTES)).await;
            let request = GetTransferRequest { cluster: self.parts.cluster.clone() };
            let progress =
                self.call(&peer.address, STALL_MAX, client.get_transfer(request)).await.ok();
            if progress == before {
                return;
            }
            before = progress;
        }
    }
}
