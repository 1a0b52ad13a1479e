//! Copies new files to a peer, in another region if there is one, so that losing this node or its
//! site does not lose them.

use super::service::blob_to_wire;
use super::{Models, unavailable};
use crate::copies::Goal;
use crate::peers::Candidate;
use atelier_ports::model_store::ModelStoreError;
use atelier_ports::tasks;
use atelier_proto::peer::v1::ReplicateRequest;
use atelier_state::registry::Blob;
use atelier_state::roster::NodeId;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;

/// This node's copy and one more.
const COPIES: usize = 2;
/// How long the caller waits for the copies.
const WAIT: Duration = Duration::from_secs(10);
/// How long a copy that succeeded is not repeated: each job with a library LoRA asks.
const REMEMBERED: Duration = Duration::from_secs(60);
/// For one peer to fetch the files, besides their transfer at [`BYTES_PER_S_MIN`].
const COPY_TIMEOUT: Duration = Duration::from_secs(30);
const BYTES_PER_S_MIN: u64 = 500_000;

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
        let files = blobs.iter().copied().map(blob_to_wire).collect();
        let request = ReplicateRequest { cluster: self.parts.cluster.clone(), files };
        let bytes: u64 = blobs.iter().map(|blob| blob.bytes).sum();
        let timeout = COPY_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_S_MIN);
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
            let (mut peer, _) = (peers.remove(next), candidates.remove(next));
            match self.call(timeout, peer.files.replicate(request.clone())).await {
                Ok(_) => holders.push(peer.node),
                Err(status) => {
                    let error = status.message();
                    tracing::warn!(peer = %peer.node, error, "cannot copy model files to a peer");
                    failure = Some(format!("node {}: {error}", peer.node));
                }
            }
        }
        failure
    }
}
