//! Keeps images out of the disk space that the log needs, and off witnesses.
//!
//! A node whose log cannot be written loses its vote, which is worse than one copy fewer.

use super::owners::Transfer;
use super::{Artifacts, CacheUsage};
use atelier_ports::blob_store::ShelfError;
use atelier_state::mutants::FeatureBug;
use atelier_state::space::{SCARCE_BYTES, Space};
use atelier_state::{NodeId, State, features};
use bytes::Bytes;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Left free for the log, besides the space for snapshots; a quarter of the disk if that is less.
const RESERVE_BYTES_MAX: u64 = 512 << 20;
/// Less than this holds no image of a real model.
const IMAGE_BYTES: u64 = 4 << 20;
/// Between two looks at the free space.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Whether a node is a witness.
pub(crate) fn stores_no_images(state: &State, node: NodeId) -> bool {
    let is_witness = state.node(node).is_some_and(|node| node.witness);
    is_witness && !FeatureBug::WitnessStoresImages.is_on()
}

impl Artifacts {
    /// Whether the disk has no space for images beyond the log's reserve. Reads no disk.
    pub fn is_at_reserve(&self) -> bool {
        self.is_at_reserve.load(Ordering::Relaxed) && !self.stores_none()
    }

    /// Measures the space for further results, including what is reserved. A witness reports none.
    pub async fn space(&self) -> Space {
        if self.stores_none() {
            return Space::default();
        }

        let spare = self.spare_bytes().await;
        let (state, store) = (self.state(), self.usage());
        let in_use = self.lease_files.reserved_bytes(&state);
        let free_bytes = spare.map(|spare| (spare + in_use).saturating_sub(IMAGE_BYTES));

        let reserved = state.all_reserved_bytes();
        let scarce = free_bytes.filter(|free| free.saturating_sub(reserved) <= SCARCE_BYTES);
        let mut space = Space::new(scarce, store.filter(|it| it.is_full).map(|it| it.bytes_max));
        if !scarce.is_some_and(|free_bytes| is_bounded(free_bytes, store)) {
            return space;
        }
        if state.features() < features::RECORDED_FACTS {
            return Space::default();
        }

        // The store makes room for a large result by itself.
        if state.has_space_claims() {
            self.recount_uploads().await;
            space.free_bytes = scarce.map(|free_bytes| free_bytes + self.uploads.evictable_bytes());
        }
        space.is_bounded = true;
        space
    }

    pub(crate) fn stores_none(&self) -> bool {
        let node = self.parts.status.borrow().node;
        stores_no_images(&self.state(), node)
    }

    /// Stores an artifact on this node, unless it stores none or lacks the space.
    pub(crate) async fn store(&self, transfer: &Transfer, bytes: Bytes) -> Result<(), ShelfError> {
        let error = if self.stores_none() {
            "it is a witness, and no other node has taken the image"
        } else if self.spare_bytes().await.is_some_and(|spare| spare < bytes.len() as u64)
            && self.parts.shelf.length(transfer.digest).await?.is_none()
        {
            "the rest of its disk is reserved for the log"
        } else {
            return self.write(transfer, bytes).await;
        };
        Err(self.not_stored(error))
    }

    pub(crate) fn not_stored(&self, reason: &str) -> ShelfError {
        let what = format!("node {} cannot store an image", self.parts.status.borrow().node);
        ShelfError::Medium { what, error: reason.to_owned() }
    }

    /// Whether another member has more than so many bytes free, and its store is not full.
    pub fn has_space_elsewhere(&self, bytes: u64) -> bool {
        let (state, own) = (self.state(), self.parts.status.borrow().node);
        let has_space = |space: Space| {
            space.full_store_bytes.is_none() && space.free_bytes.is_none_or(|free| free > bytes)
        };
        // Below this level, no member reports its space.
        state.features() >= features::RESILIENCE
            && state.spaces().any(|(node, space)| node != own && has_space(space))
    }

    /// Keeps [`Artifacts::is_at_reserve`] up to date. Never returns.
    pub(crate) async fn watch_space(&self) {
        while let Some(spare) = self.spare_bytes().await {
            self.is_at_reserve.store(spare < IMAGE_BYTES, Ordering::Relaxed);
            self.parts.clock.sleep(CHECK_EVERY).await;
        }
        self.is_at_reserve.store(false, Ordering::Relaxed);
        std::future::pending().await
    }

    pub(crate) async fn spare_bytes(&self) -> Option<u64> {
        let (free, total) = self.parts.shelf.space().await?;
        let state = self.state();
        // A new snapshot is written before the old one is deleted.
        let snapshots = 2 * (state.unfinished_bytes() + state.ended_bytes());
        Some(free.saturating_sub(RESERVE_BYTES_MAX.min(total / 4) + snapshots))
    }
}

/// Whether a store keeps to a limit that fits the disk.
fn is_bounded(free_bytes: u64, store: Option<CacheUsage>) -> bool {
    store.is_some_and(|it| !it.is_full && free_bytes > it.bytes_max.saturating_sub(it.bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_bounded_while_it_evicts_before_its_disk_is_full() {
        let store = |bytes, is_full| Some(CacheUsage { bytes, bytes_max: 300, is_full });

        assert!(!is_bounded(100, None));
        assert!(is_bounded(100, store(250, false)));
        assert!(!is_bounded(100, store(150, false)), "the disk is full before the store is");
        assert!(!is_bounded(100, store(300, true)), "accepted jobs go beyond the limit");
        assert!(!is_bounded(0, store(300, false)));
    }
}
