//! Fetches missing files from peers, or else from the backups in object storage. An ephemeral worker
//! fetches them from its origin.

use super::hashing::is_outline;
use super::partial::{Partial, PieceError};
use super::peers::{Peer, stalled};
use super::service::blob_to_wire;
use super::{Models, Origin, blocking, bucket, disk_error, unavailable};
use crate::stall::{STALL_MAX, time_at_floor};
use crate::wire::CHUNK_BYTES;
use atelier_ports::model_store::ModelStoreError;
use atelier_proto::peer::v1::{GetOutlineRequest, GetPieceRequest};
use atelier_proto::pieces;
use atelier_state::registry::{Blob, StorageFaultKind};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tonic::{Code, Status};

/// Pieces that a node has requested and not yet written, over all its fetches; others wait.
pub(super) const PIECES_IN_FLIGHT: usize = 4;
/// For an outline, besides the time to hash a file.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest disk that is waited for while a peer computes an outline.
const HASHED_BYTES_PER_S_MIN: u64 = 10_000_000;
/// Library files of the right length that are hashed before peers are asked. LoRAs of one trainer
/// often have the same length, and hashing them all would take longer than the transfer.
const LIKELY_COPIES_MAX: usize = 4;

/// Where a file is requested.
#[derive(Clone, Copy)]
enum Source<'a> {
    Peer(&'a Peer),
    Origin(&'a dyn Origin),
}

/// Why a file was not fetched from one source.
enum Failure {
    /// Another peer may do better.
    Source(Status),
    Disk(io::Error),
}

impl Models {
    pub(super) async fn fetch_missing(&self, blobs: BTreeSet<Blob>) -> Result<(), ModelStoreError> {
        if let Some(cache) = self.cache.get() {
            cache.evict(self.store.lacking_bytes(blobs.clone()).await, &blobs).await;
        }

        let missing = self.store.prepare(blobs).await?;
        let _tracked = self.progress.track(&missing);
        let mut result = Ok(());
        for blob in &missing {
            match self.fetch_file(*blob).await {
                Ok(()) => self.progress.set(*blob, blob.bytes),
                Err(error) if error.kind == StorageFaultKind::Disk => return Err(error),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }

    async fn fetch_file(&self, blob: Blob) -> Result<(), ModelStoreError> {
        let _fetching = self.fetching.acquire(blob.digest).await;
        if self.store.holds(blob).await || self.copy_from_library(blob, LIKELY_COPIES_MAX).await? {
            return Ok(());
        }
        let mut last_failure = String::new();
        if let Some(origin) = self.origin.get() {
            match self.fetch_from(Source::Origin(&**origin), blob).await {
                Ok(()) => return Ok(()),
                Err(Failure::Disk(error)) => return Err(self.store.write_error(&error)),
                Err(Failure::Source(status)) if status.code() == Code::NotFound => {}
                Err(Failure::Source(status)) => last_failure = format!(" ({})", status.message()),
            }
        }
        for peer in self.peers() {
            match self.fetch_from(Source::Peer(&peer), blob).await {
                Ok(()) => return Ok(()),
                Err(Failure::Disk(error)) => return Err(self.store.write_error(&error)),
                Err(Failure::Source(status)) if status.code() == Code::NotFound => {}
                Err(Failure::Source(status)) => {
                    let (digest, error) = (blob.digest, status.message());
                    tracing::debug!(peer = %peer.node, %digest, error, "cannot fetch a model file");
                    last_failure = format!(" (node {}: {error})", peer.node);
                }
            }
        }
        if self.copy_from_library(blob, usize::MAX).await? {
            return Ok(());
        }
        if let Some(store) = self.bucket.get() {
            let progress = |bytes| self.progress.set(blob, bytes);
            match bucket::download_file(&**store, &self.store, blob, progress).await {
                Ok(()) => return Ok(()),
                Err(bucket::BucketError::Local(why)) => return Err(disk_error(why)),
                // The text reaches clients, and must not name the storage.
                Err(error) => tracing::debug!(%error, "cannot download a model file"),
            }
            last_failure.push_str(", nor can it be read from the object storage");
        }
        Err(unavailable(format!(
            "no reachable node has the file {:.12} of {} bytes{last_failure}; start a node that \
             has it, or add the model or LoRA again",
            blob.digest, blob.bytes
        )))
    }

    async fn fetch_from(&self, source: Source<'_>, blob: Blob) -> Result<(), Failure> {
        let outline = self.request_outline(source, blob).await.map_err(Failure::Source)?;
        let outline = blocking(move || is_outline(blob, &outline).then_some(outline)).await;
        let outline = outline.ok_or_else(|| damaged("the outline"))?;
        let partial = self.store.begin(blob, outline).await.map_err(Failure::Disk)?;
        self.progress.set(blob, partial.bytes());
        stream::iter(partial.missing())
            .map(|piece| self.fetch_piece(source, &partial, piece))
            .buffer_unordered(PIECES_IN_FLIGHT)
            .try_collect()
            .await
    }

    async fn fetch_piece(
        &self,
        source: Source<'_>,
        partial: &Arc<Partial>,
        piece: u32,
    ) -> Result<(), Failure> {
        let blob = partial.blob;
        let range = pieces::range(blob.bytes, piece);
        let _permit = self.pieces_in_flight.acquire().await.expect("it is never closed");
        for verify in [false, true] {
            let (peer, rate) = match source {
                Source::Peer(peer) => {
                    (Some(peer.node.0), self.view.state().settings().models_transfer_mb_per_s())
                }
                Source::Origin(origin) => (None, origin.mb_per_s()),
            };
            self.pace.admit(&*self.parts.clock, range.end - range.start, rate).await;
            let data = self.request_piece(source, blob, piece, verify).await;
            match self.store.put(partial, piece, data.map_err(Failure::Source)?).await {
                Ok(()) => {
                    self.progress.set(blob, partial.bytes());
                    return Ok(());
                }
                Err(PieceError::Damaged) => {
                    let digest = blob.digest;
                    tracing::warn!(peer, %digest, piece, "received a damaged piece");
                }
                Err(PieceError::Abandoned) => {
                    return Err(Failure::Source(Status::aborted("the transfer was interrupted")));
                }
                Err(PieceError::Disk(error)) => return Err(Failure::Disk(error)),
            }
        }
        Err(damaged("a piece"))
    }

    async fn request_outline(&self, source: Source<'_>, blob: Blob) -> Result<Bytes, Status> {
        let peer = match source {
            Source::Peer(peer) => peer,
            Source::Origin(origin) => return origin.outline(blob).await,
        };
        let (cluster, file) = (self.parts.cluster.clone(), Some(blob_to_wire(blob)));
        let timeout = REQUEST_TIMEOUT + Duration::from_secs(blob.bytes / HASHED_BYTES_PER_S_MIN);
        let request = GetOutlineRequest { cluster, file };
        Ok(self
            .call(&peer.address, timeout, peer.files.clone().get_outline(request))
            .await?
            .outline)
    }

    async fn request_piece(
        &self,
        source: Source<'_>,
        blob: Blob,
        piece: u32,
        verify: bool,
    ) -> Result<Bytes, Status> {
        let peer = match source {
            Source::Peer(peer) => peer,
            Source::Origin(origin) => return origin.piece(blob, piece, verify).await,
        };
        let (cluster, file) = (self.parts.cluster.clone(), Some(blob_to_wire(blob)));
        let request = GetPieceRequest { cluster, file, piece, verify };

        let received = Arc::new(AtomicUsize::new(0));
        let files = self.parts.lines.metered_files(&peer.address, received.clone());
        let mut files = files.map_err(|error| Status::unavailable(error.to_string()))?;
        let timeout = time_at_floor(pieces::PIECE_BYTES);
        tokio::select! {
            biased;
            reply = self.call(&peer.address, timeout, files.get_piece(request)) => Ok(reply?.data),
            () = self.until_piece_stalls(&received) => Err(stalled()),
        }
    }

    async fn until_piece_stalls(&self, received: &AtomicUsize) {
        loop {
            self.parts.clock.sleep(STALL_MAX).await;
            if received.swap(0, Ordering::Relaxed) < CHUNK_BYTES {
                return;
            }
        }
    }
}

fn damaged(what: &str) -> Failure {
    Failure::Source(Status::data_loss(format!("{what} arrived damaged")))
}
