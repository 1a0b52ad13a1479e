//! Reports how far a node's fetches are.

use super::Models;
use super::peers::QUERY_TIMEOUT;
use atelier_proto::peer::v1::GetTransferRequest;
use atelier_state::registry::Blob;
use atelier_state::roster::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// The files of all fetches in progress.
#[derive(Default)]
pub(super) struct Progress(Mutex<BTreeMap<Blob, FileProgress>>);

#[derive(Default)]
struct FileProgress {
    fetches: usize,
    bytes: u64,
}

/// Counts a fetch's files until it is dropped.
pub(super) struct Tracked<'a> {
    progress: &'a Progress,
    blobs: &'a BTreeSet<Blob>,
}

impl Models {
    /// Returns the fetched and the total bytes of a node's transfer; zeros if it has none, or does
    /// not respond in 500 ms.
    pub async fn transfer_of(&self, node: NodeId) -> (u64, u64) {
        if node == self.own_id() {
            return self.progress.totals();
        }
        let Some(mut peer) = self.peers().into_iter().find(|peer| peer.node == node) else {
            return (0, 0);
        };
        let request = GetTransferRequest { cluster: self.parts.cluster.clone() };
        let reply = self.call(&peer.address, QUERY_TIMEOUT, peer.files.get_transfer(request)).await;
        reply.map_or((0, 0), |reply| (reply.bytes, reply.total_bytes))
    }
}

impl Progress {
    pub(super) fn track<'a>(&'a self, blobs: &'a BTreeSet<Blob>) -> Tracked<'a> {
        let mut files = self.0.lock();
        blobs.iter().for_each(|blob| files.entry(*blob).or_default().fetches += 1);
        Tracked { progress: self, blobs }
    }

    pub(super) fn set(&self, blob: Blob, bytes: u64) {
        self.0.lock().entry(blob).and_modify(|file| file.bytes = bytes);
    }

    pub(super) fn totals(&self) -> (u64, u64) {
        self.0.lock().iter().fold((0, 0), |(bytes, total), (blob, file)| {
            (bytes.saturating_add(file.bytes), total.saturating_add(blob.bytes))
        })
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        self.progress.0.lock().retain(|blob, file| {
            file.fetches -= usize::from(self.blobs.contains(blob));
            file.fetches > 0
        });
    }
}
