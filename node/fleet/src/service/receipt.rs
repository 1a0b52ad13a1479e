//! Receipts, which prove to every node that some nodes have got an image from a worker.
//!
//! Without one, a worker could name another tenant's image as its result, or one that nobody holds.
//! A receipt also proves what the node has found in the bytes: their media type and, in a second
//! half, how many files a manifest lists.

use super::{LeaseKey, access};
use atelier_state::{ArtifactRef, FencingToken, JobId, LogIndex, NodeId, State};
use blake3::{Hash, OUT_LEN};
use bytes::Bytes;
use tonic::Status;

/// Stands for the lease of a catalog. No job has the id 0, and no rollout the number 0.
pub(super) const CATALOG_LEASE: LeaseKey = (JobId(0), FencingToken(0));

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

    /// Returns a file's receipt. `listed` counts the files that it lists, if it is a manifest.
    pub(super) fn issue(
        &self,
        lease: LeaseKey,
        file: &ArtifactRef,
        listed: Option<usize>,
    ) -> Bytes {
        let mut receipt = self.sign(lease, file, None).as_bytes().to_vec();
        if listed.is_some() {
            receipt.extend(self.sign(lease, file, listed).as_bytes());
        }
        receipt.into()
    }

    /// Checks that each file has its receipt.
    pub(super) fn check<'a>(
        &self,
        lease: LeaseKey,
        files: impl ExactSizeIterator<Item = &'a ArtifactRef>,
        receipts: &[Bytes],
    ) -> Result<(), String> {
        if files.len() != receipts.len() {
            return Err(format!("receipts: expected {}, got {}", files.len(), receipts.len()));
        }
        for (number, (file, receipt)) in files.zip(receipts).enumerate() {
            // A hash compares in constant time.
            if self.sign(lease, file, None) != *receipt.get(..OUT_LEN).unwrap_or_default() {
                return Err(format!(
                    "receipts: file {number} was not stored under this lease with this size and \
                     media type"
                ));
            }
        }
        Ok(())
    }

    /// Checks that a result ends with a manifest that lists as many files as precede it.
    pub(super) fn check_manifest(
        &self,
        lease: LeaseKey,
        result: &[ArtifactRef],
        receipts: &[Bytes],
    ) -> Result<(), String> {
        let files = result.len().saturating_sub(1);
        let claim = receipts.last().and_then(|receipt| receipt.get(OUT_LEN..));
        match result.last().zip(claim) {
            Some((last, claim)) if self.sign(lease, last, Some(files)) == *claim => Ok(()),
            _ => Err(format!("artifacts: expected a manifest of {files} files last, got another")),
        }
    }

    fn sign(&self, (job, token): LeaseKey, file: &ArtifactRef, listed: Option<usize>) -> Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&job.to_bytes()).update(&token.0.to_le_bytes());
        hasher.update(&file.digest.0).update(&file.bytes.to_le_bytes());
        hasher.update(blake3::hash(file.media_type.as_bytes()).as_bytes());
        hasher.update(&listed.map_or(u64::MAX, |files| files as u64).to_le_bytes());
        for holder in &file.holders {
            hasher.update(&holder.0.to_le_bytes());
        }
        hasher.finalize()
    }
}
