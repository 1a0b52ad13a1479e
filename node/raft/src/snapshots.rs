//! The current snapshot. It is kept on disk, because a copy in memory would add half the size of
//! the state.

use super::codec;
use super::types::{LogId, Snapshot, SnapshotMeta};
use atelier_ports::tasks;
use atelier_ports::{Store, StoreError, Tree};
use atelier_state::{State, features};
use atelier_storage::LoadError;
use atelier_storage::snapshots::{Put, Snapshots, Stored};
use bytes::{BufMut, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;

/// Bytes of a snapshot that are read, and sent, at a time.
const PART_BYTES: usize = 256 * 1024;
/// Parts that are read ahead. Filled by a disk that is quicker than the network; then the disk waits.
const PARTS_AHEAD_MAX: usize = 1;

/// Where the current snapshot lies.
#[derive(Clone)]
pub(super) struct Shelf {
    pub(super) store: Arc<dyn Store>,
    // Held while a snapshot is written or read, by a thread that may block.
    disk: Arc<Mutex<Snapshots>>,
    // Held for a moment.
    current: Arc<Mutex<Current>>,
}

struct Current {
    taken: Option<(SnapshotMeta, Stored)>,
    // Why it could not be read again. The node must not go on.
    damage: Option<String>,
}

/// What openraft hands from one part of a node to another as a snapshot.
pub(super) enum SnapshotData {
    /// On the shelf; read when a peer must be sent it.
    Shelved(Shelf, Stored),
    /// From a peer, and found whole.
    Received(Box<Received>),
}

/// A snapshot from a peer.
pub(super) struct Received {
    meta: SnapshotMeta,
    state: State,
    bytes: Bytes,
}

impl Received {
    /// Decodes what a peer has sent. Blocks.
    ///
    /// # Errors
    /// When it is damaged.
    pub(super) fn decode(bytes: Bytes) -> Result<Received, codec::DecodeError> {
        let (meta, state) = codec::decode_snapshot(vec![bytes.clone()])?;
        Ok(Received { meta, state, bytes })
    }
}

impl Shelf {
    /// Reads the current snapshot and the state that it holds. Blocks.
    ///
    /// # Errors
    /// When it is damaged; nothing is changed then.
    pub(super) fn open(store: &Arc<dyn Store>) -> Result<(Shelf, SnapshotMeta, State), LoadError> {
        let mut disk = Snapshots::open(store.as_ref())?;
        let stored = disk.stored();
        let chunks = stored.read(store.as_ref())?;
        let shelf = |taken| Shelf {
            store: store.clone(),
            disk: Arc::new(Mutex::new(disk)),
            current: Arc::new(Mutex::new(Current { taken, damage: None })),
        };
        if chunks.is_empty() {
            return Ok((shelf(None), SnapshotMeta::default(), State::new()));
        }
        let (meta, state) = codec::decode_snapshot(chunks).map_err(|error| LoadError::Corrupt {
            place: store.place(Tree::State),
            at: error.what.to_owned(),
            reason: error.reason,
        })?;
        Ok((shelf(Some((meta.clone(), stored))), meta, state))
    }

    /// Returns the current snapshot.
    ///
    /// # Errors
    /// When it could not be read the last time; the node must not go on.
    pub(super) fn current(&self) -> io::Result<Option<Snapshot>> {
        let current = lock(&self.current);
        if let Some(damage) = &current.damage {
            return Err(io::Error::new(io::ErrorKind::InvalidData, damage.clone()));
        }
        Ok(current.taken.clone().map(|(meta, stored)| self.snapshot(meta, stored)))
    }

    /// Makes a snapshot of a state, and makes it the current one unless that is newer.
    ///
    /// # Errors
    /// When it cannot be written; the node must not go on.
    ///
    /// # Cancel safety
    /// Dropping the future does not stop the work.
    pub(super) async fn build(&self, meta: SnapshotMeta, state: State) -> io::Result<Snapshot> {
        let shelf = self.clone();
        blocking(move || {
            let stored =
                shelf.put(&meta, &state, |put| codec::encode_snapshot(&meta, &state, put))?;
            Ok(shelf.snapshot(meta, stored))
        })
        .await
    }

    /// Makes a snapshot that was received the current one, and returns its state.
    ///
    /// # Errors
    /// When it is not the one that was announced, or cannot be written.
    ///
    /// # Cancel safety
    /// Dropping the future does not stop the work.
    pub(super) async fn install(
        &self,
        announced: SnapshotMeta,
        data: SnapshotData,
    ) -> io::Result<State> {
        let shelf = self.clone();
        blocking(move || {
            let Received { meta, state, bytes } = data.received()?;
            if meta != announced {
                let reason = format!("snapshot {meta} came where {announced} was announced");
                return Err(io::Error::other(reason));
            }
            shelf.put(&meta, &state, |put| put(&bytes))?;
            Ok(state)
        })
        .await
    }

    /// Leaves only the current snapshot in the store's files.
    ///
    /// # Errors
    /// While a peer is being sent an earlier one, or when the store fails.
    pub(super) async fn scrub(&self) -> io::Result<()> {
        let shelf = self.clone();
        blocking(move || {
            let (mut disk, store) = (lock(&shelf.disk), shelf.store.as_ref());
            if disk.holds_earlier() {
                return Err(io::Error::other("a follower is still being sent an earlier snapshot"));
            }
            disk.remove_others(store)
                .and_then(|()| store.scrub(Tree::State))
                .map_err(io::Error::other)
        })
        .await
    }

    fn put(
        &self,
        meta: &SnapshotMeta,
        state: &State,
        parts: impl FnOnce(&mut Put<'_>) -> Result<(), StoreError>,
    ) -> io::Result<Stored> {
        let (mut disk, store) = (lock(&self.disk), self.store.as_ref());
        if self.last_log_id() <= meta.last_log_id {
            // Until every node is upgraded, this one can return to its earlier release.
            let saved = match state.features() >= features::RECORDED_FACTS {
                true => disk.save_segments(store, parts),
                false => disk.save_parts(store, parts),
            };
            saved.map_err(io::Error::other)?;
            let stored = disk.stored();
            lock(&self.current).taken = Some((meta.clone(), stored));
            // Only now: until here the shelf itself held the one before.
            disk.remove_others(store).map_err(io::Error::other)?;
        }
        Ok(disk.stored())
    }

    fn snapshot(&self, meta: SnapshotMeta, stored: Stored) -> Snapshot {
        Snapshot { meta, snapshot: SnapshotData::Shelved(self.clone(), stored) }
    }

    /// Reads some of a snapshot's chunks. Blocks.
    fn read(&self, stored: &Stored, chunks: Range<u32>) -> io::Result<Bytes> {
        let mut bytes = BytesMut::new();
        for number in chunks {
            let chunk = stored.chunk(self.store.as_ref(), number).map_err(|error| {
                tracing::error!(%error, "the snapshot could not be read for a peer");
                lock(&self.current).damage = Some(error.to_string());
                io::Error::other(error)
            })?;
            bytes.put(chunk);
        }
        Ok(bytes.freeze())
    }

    pub(super) fn last_log_id(&self) -> Option<LogId> {
        lock(&self.current).taken.as_ref().and_then(|(meta, _)| meta.last_log_id)
    }
}

impl SnapshotData {
    /// Returns how many bytes there are.
    pub(super) fn len(&self) -> u64 {
        match self {
            SnapshotData::Shelved(_, stored) => stored.bytes(),
            SnapshotData::Received(received) => received.bytes.len() as u64,
        }
    }

    /// Gives the bytes in parts, read as they are taken. Where one cannot be read they end too early, and the
    /// shelf tells whoever asks next.
    pub(super) fn parts(self) -> BoxStream<'static, Bytes> {
        match self {
            SnapshotData::Shelved(shelf, stored) => {
                let (sender, mut parts) = mpsc::channel(PARTS_AHEAD_MAX);
                // By a task of the node's own: the one that sends them is the connection's.
                drop(tasks::spawn(async move {
                    let count = (PART_BYTES / stored.chunk_bytes_max()).max(1);
                    for from in (0..stored.chunks()).step_by(count) {
                        let (shelf, stored) = (shelf.clone(), stored.clone());
                        let chunks = from..stored.chunks().min(from + count as u32);
                        let read = blocking(move || shelf.read(&stored, chunks)).await;
                        let Ok(part) = read else { return };
                        if sender.send(part).await.is_err() {
                            return;
                        }
                    }
                }));
                stream::poll_fn(move |context| parts.poll_recv(context)).boxed()
            }
            SnapshotData::Received(received) => {
                let bytes = received.bytes;
                let parts = (0..bytes.len()).step_by(PART_BYTES);
                let part = move |at| bytes.slice(at..bytes.len().min(at + PART_BYTES));
                stream::iter(parts.map(part)).boxed()
            }
        }
    }

    fn received(self) -> io::Result<Received> {
        match self {
            SnapshotData::Shelved(shelf, stored) => {
                let bytes = shelf.read(&stored, 0..stored.chunks())?;
                Received::decode(bytes).map_err(io::Error::other)
            }
            SnapshotData::Received(received) => Ok(*received),
        }
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tasks::blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
