//! Keeps images out of the disk space that the log needs, and off witnesses.
//!
//! A node whose log cannot be written loses its vote, which is worse than one copy fewer.

use super::{Artifacts, CacheUsage};
use atelier_ports::blob_store::ShelfError;
use atelier_state::job::Digest;
use atelier_state::mutants::FeatureBug;
use atelier_state::space::{SCARCE_BYTES, Space};
use atelier_state::{NodeId, State};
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

    /// Measures the space for further results. A witness reports none.
    pub async fn space(&self) -> Space {
        if self.stores_none() {
            return Space::default();
        }

        let free_bytes = self.spare_bytes().await.map(|spare| spare.saturating_sub(IMAGE_BYTES));
        let store = self.usage();
        Space::new(
            free_bytes.filter(|free_bytes| is_scarce(*free_bytes, store)),
            store.filter(|store| store.is_full).map(|store| store.bytes_max),
        )
    }

    pub(crate) fn stores_none(&self) -> bool {
        let node = self.parts.status.borrow().node;
        stores_no_images(&self.state(), node)
    }

    /// Stores an artifact on this node, unless it stores none or lacks the space.
    pub(crate) async fn store(&self, digest: Digest, bytes: Bytes) -> Result<(), ShelfError> {
        let shelf = &self.parts.shelf;
        let error = if self.stores_none() {
            "it is a witness, and no other node has taken the image"
        } else if self.spare_bytes().await.is_some_and(|spare| spare < bytes.len() as u64)
            && shelf.length(digest).await?.is_none()
        {
            "the rest of its disk is reserved for the log"
        } else {
            return shelf.put(digest, bytes).await;
        };
        let what = format!("node {} cannot store an image", self.parts.status.borrow().node);
        Err(ShelfError::Medium { what, error: error.to_owned() })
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

/// Whether results may soon fill the disk. They cannot while a store keeps to a limit that fits.
fn is_scarce(free_bytes: u64, store: Option<CacheUsage>) -> bool {
    let fits = |store: CacheUsage| free_bytes > store.bytes_max.saturating_sub(store.bytes);
    let is_bounded = store.is_some_and(|store| !store.is_full && fits(store));
    free_bytes <= SCARCE_BYTES && !is_bounded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_disk_is_not_scarce_while_its_store_evicts() {
        let store = |bytes, is_full| Some(CacheUsage { bytes, bytes_max: 300, is_full });

        assert!(is_scarce(100, None));
        assert!(!is_scarce(100, store(250, false)));
        assert!(is_scarce(100, store(150, false)), "the disk is full before the store is");
        assert!(is_scarce(100, store(300, true)), "accepted jobs go beyond the limit");
        assert!(is_scarce(0, store(300, false)));
    }
}
