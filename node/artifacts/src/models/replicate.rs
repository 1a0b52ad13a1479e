//! Puts a second copy of new files on a peer, so that losing this node does not lose them.

use super::service::blob_to_wire;
use super::{Models, lock, unavailable};
use atelier_ports::model_store::ModelStoreError;
use atelier_ports::tasks;
use atelier_proto::peer::v1::ReplicateRequest;
use atelier_state::registry::Blob;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long the caller waits for the second copy.
const WAIT: Duration = Duration::from_secs(10);
/// How long an attempt is not repeated, whatever its result: each job with a library LoRA asks.
const REMEMBERED: Duration = Duration::from_secs(60);
/// For one peer to fetch the files.
const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

impl Models {
    /// Fetches files to this node, then has one other member fetch them. The second copy is best
    /// effort, and is awaited for 10 s at most.
    ///
    /// # Errors
    /// The files cannot be fetched to this node.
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
        let mut copy = pin!(self.copy_to_a_peer(&blobs));
        let is_late = tokio::select! {
            biased;
            () = &mut copy => false,
            () = self.parts.clock.sleep(WAIT) => true,
        };
        let now = self.parts.clock.now();
        lock(&self.replicated).extend(blobs.iter().map(|blob| (*blob, now)));
        let _ = done.send(Ok(()));
        if is_late {
            copy.await;
        }
    }

    fn were_replicated(&self, blobs: &BTreeSet<Blob>) -> bool {
        let (now, mut replicated) = (self.parts.clock.now(), lock(&self.replicated));
        replicated.retain(|_, at| now.saturating_sub(*at) < REMEMBERED);
        blobs.iter().all(|blob| replicated.contains_key(blob))
    }

    async fn copy_to_a_peer(&self, blobs: &BTreeSet<Blob>) {
        let files = blobs.iter().copied().map(blob_to_wire).collect();
        let request = ReplicateRequest { cluster: self.parts.cluster.clone(), files };
        for mut peer in self.peers() {
            let reply = self.call(COPY_TIMEOUT, peer.files.replicate(request.clone())).await;
            let Err(status) = reply else { return };
            let error = status.message();
            tracing::warn!(peer = %peer.node, error, "cannot copy model files to a peer");
        }
    }
}
