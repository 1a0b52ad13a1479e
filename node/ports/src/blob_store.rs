//! The port that stores artifacts on one node.
//!
//! Owns the port and its in-memory implementation; `artifacts` holds the one on a disk. It must not
//! know jobs or peers. The contract, kept by both: bytes are returned only when they have the
//! digest that was asked for, and `put` returns only when the bytes would survive power loss (in
//! memory: at once).

use super::Clock;
use atelier_state::job::Digest;
use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Keeps artifacts by digest.
pub trait Shelf: Send + Sync + 'static {
    /// Keeps bytes under their digest; a repeat only makes them young again.
    ///
    /// # Errors
    /// Where the medium fails; nothing is kept then.
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>>;

    /// Notes that bytes which were just put have this digest. A read may then compare with them
    /// instead of hashing again.
    fn note_hashed(&self, _digest: Digest, _bytes: Bytes) {}

    /// Returns what lies there, verified.
    ///
    /// # Errors
    /// [`ShelfError::Corrupt`] when bytes lie there that have another digest; they were set aside.
    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>>;

    /// Says how many bytes lie there, unverified.
    ///
    /// # Errors
    /// Where the medium fails.
    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>>;

    /// Says for each digest whether it is stored, unverified. Says nothing if the medium fails.
    fn has(&self, digests: Vec<Digest>) -> BoxFuture<'_, Vec<bool>> {
        Box::pin(async move {
            let mut stored = Vec::new();
            for digest in digests {
                let Ok(length) = self.length(digest).await else { return Vec::new() };
                stored.push(length.is_some());
            }
            stored
        })
    }

    /// Lists everything, with the time since it was last put.
    ///
    /// # Errors
    /// Where the medium fails.
    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>>;

    /// Lists the artifacts of which a corrupt copy has been set aside.
    ///
    /// # Errors
    /// If the medium fails.
    fn list_corrupt(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ShelfError>> {
        Box::pin(ready(Ok(BTreeSet::new())))
    }

    /// Deletes an artifact, its corrupt copy and its owners. A missing one is no error.
    ///
    /// # Errors
    /// Where the medium fails.
    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>>;

    /// Makes all deletions so far survive a power loss.
    ///
    /// # Errors
    /// If the medium fails.
    fn flush_deletions(&self) -> BoxFuture<'_, Result<(), ShelfError>> {
        Box::pin(ready(Ok(())))
    }

    /// Returns the records of an artifact's owners. A store that cannot keep any returns none.
    ///
    /// # Errors
    /// If the medium fails.
    fn owners(&self, _digest: Digest) -> BoxFuture<'_, Result<BTreeSet<String>, ShelfError>> {
        Box::pin(ready(Ok(BTreeSet::new())))
    }

    /// Replaces the records of an artifact's owners, also before it is stored. Each is a valid file
    /// name.
    ///
    /// # Errors
    /// If the medium fails.
    fn set_owners(
        &self,
        _digest: Digest,
        _owners: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<(), ShelfError>> {
        Box::pin(ready(Ok(())))
    }

    /// Returns the free and the total bytes of the disk; `None` where they are unknown.
    fn space(&self) -> BoxFuture<'_, Option<(u64, u64)>> {
        Box::pin(ready(None))
    }
}

/// Why a shelf failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShelfError {
    /// The bytes that lie there have another digest. They were set aside and are never served.
    #[error("artifact is corrupt on this disk; it was set aside as {0}")]
    Corrupt(String),
    /// The medium failed.
    #[error("{what}: {error}")]
    Medium {
        /// What was tried.
        what: String,
        /// What the system said.
        error: String,
    },
}

/// A shelf in memory, for tests and for simulated peers. It ages by the clock that it is given.
#[derive(Clone)]
pub struct MemoryShelf {
    clock: Arc<dyn Clock>,
    artifacts: Arc<Mutex<BTreeMap<Digest, (Bytes, Duration)>>>,
    owners: Arc<Mutex<BTreeMap<Digest, BTreeSet<String>>>>,
}

impl MemoryShelf {
    /// Makes an empty shelf. Clones share what lies there, as processes share a disk.
    pub fn new(clock: Arc<dyn Clock>) -> MemoryShelf {
        MemoryShelf { clock, artifacts: Arc::default(), owners: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, (Bytes, Duration)>> {
        self.artifacts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_owners(&self) -> MutexGuard<'_, BTreeMap<Digest, BTreeSet<String>>> {
        self.owners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shelf for MemoryShelf {
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.lock().insert(digest, (bytes, self.clock.now()));
        Box::pin(ready(Ok(())))
    }

    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>> {
        let found = self.lock().get(&digest).map(|(bytes, _)| bytes.clone());
        Box::pin(ready(Ok(found)))
    }

    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>> {
        let found = self.lock().get(&digest).map(|(bytes, _)| bytes.len() as u64);
        Box::pin(ready(Ok(found)))
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>> {
        let now = self.clock.now();
        let artifacts = self.lock();
        let aged = artifacts.iter().map(|(digest, (_, at))| (*digest, now.saturating_sub(*at)));
        let all = aged.collect();
        Box::pin(ready(Ok(all)))
    }

    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.lock().remove(&digest);
        self.lock_owners().remove(&digest);
        Box::pin(ready(Ok(())))
    }

    fn owners(&self, digest: Digest) -> BoxFuture<'_, Result<BTreeSet<String>, ShelfError>> {
        Box::pin(ready(Ok(self.lock_owners().get(&digest).cloned().unwrap_or_default())))
    }

    fn set_owners(
        &self,
        digest: Digest,
        owners: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.lock_owners().insert(digest, owners);
        Box::pin(ready(Ok(())))
    }
}
