//! Receipts, which prove to every node that some nodes have got an image from a worker.
//!
//! Without one, a worker could name another tenant's image as its result, or one that nobody holds.

use super::{LeaseKey, access};
use atelier_state::{ArtifactRef, FencingToken, JobId, LogIndex, NodeId, State};
use bytes::Bytes;
use tonic::Status;

/// The only type of image that engines produce. Clients are sent an image with the type it names.
pub(super) const MEDIA_TYPE: &str = "image/png";

/// Signs and checks the receipts of one worker.
pub(super) struct Receipts([u8; 32]);

/// Returns what stands for the lease of a rollout's probe images. No job has the id 0.
pub(super) fn probe_lease(rollout: LogIndex) -> LeaseKey {
    (JobId(0), FencingToken::of(rollout))
}

impl Receipts {
    pub(super) fn of(state: &State, worker: NodeId) -> Result<Receipts, Status> {
        let admission = state.admission(worker).ok_or_else(|| access::removed(worker))?;
        Ok(Receipts(admission.receipt_key))
    }

    pub(super) fn sign(&self, (job, token): LeaseKey, image: &ArtifactRef) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&job.to_bytes()).update(&token.0.to_le_bytes());
        hasher.update(&image.digest.0).update(&image.bytes.to_le_bytes());
        for holder in &image.holders {
            hasher.update(&holder.0.to_le_bytes());
        }
        hasher.finalize()
    }

    /// Checks that each image has the allowed type and its receipt.
    pub(super) fn check<'a>(
        &self,
        lease: LeaseKey,
        images: impl ExactSizeIterator<Item = &'a ArtifactRef>,
        receipts: &[Bytes],
    ) -> Result<(), String> {
        if images.len() != receipts.len() {
            return Err(format!("receipts: expected {}, got {}", images.len(), receipts.len()));
        }
        for (number, (image, receipt)) in images.zip(receipts).enumerate() {
            if image.media_type != MEDIA_TYPE {
                return Err(format!("media_type: expected {MEDIA_TYPE}, got another"));
            }
            // A hash compares in constant time.
            if self.sign(lease, image) != receipt[..] {
                return Err(format!("receipts: image {number} was not stored so under this lease"));
            }
        }
        Ok(())
    }
}
