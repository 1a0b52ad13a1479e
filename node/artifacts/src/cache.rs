//! Keeps the local store below its size limit.
//!
//! The size is counted in memory as artifacts come and go, so a submission reads no disk. Writes
//! are never refused: accepted jobs finish, and the store may exceed its limit by their results.

use super::Artifacts;
use super::inventory::Care;
use atelier_ports::blob_store::{Shelf, ShelfError};
use atelier_ports::tasks;
use atelier_state::job::Digest;
use atelier_state::mutants::FeatureBug;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// An eviction frees this fraction of the limit, so that the store is not listed for every image.
const FREED_DIVISOR: u64 = 10;
/// The shortest pause after an eviction that could not free enough.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(2);
/// That pause is at least this many times as long as the eviction, which lists the whole store.
const RETRY_PAUSE_FACTOR: u32 = 10;

/// The size of a store that has a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheUsage {
    /// The size of all artifacts on this node.
    pub bytes: u64,
    /// The limit.
    pub bytes_max: u64,
    /// Whether the limit is reached and nothing can be evicted. New jobs must be refused then.
    pub is_full: bool,
}

/// A shelf that counts its bytes.
pub(crate) struct Cache {
    inner: Arc<dyn Shelf>,
    bytes_max: u64,
    sizes: Mutex<Sizes>,
    at_limit: Notify,
}

#[derive(Default)]
struct Sizes {
    by_digest: BTreeMap<Digest, u64>,
    total: u64,
    /// The last eviction ended at or above the limit, and the total has stayed there.
    is_full: bool,
}

impl Artifacts {
    /// Returns the store's size without reading the disk; `None` if it has no limit.
    pub fn usage(&self) -> Option<CacheUsage> {
        self.cache.as_deref().map(Cache::usage)
    }

    /// At the limit, deletes archived images, oldest first, until a tenth of the limit is free.
    /// Returns how many it deleted. Input images of jobs stay.
    ///
    /// # Errors
    /// When the local store fails.
    pub async fn evict(&self) -> Result<usize, ShelfError> {
        let Some(cache) = self.cache.as_deref() else { return Ok(0) };
        let mut stored = cache.measure().await?;
        let mut evicted = 0;
        // Without a bucket, this node could not serve what it evicts.
        if cache.is_at_limit() && self.bucket.is_some() {
            let (state, takes_any) = (self.state(), FeatureBug::UnarchivedImageEvicted.is_on());
            let select = move || {
                stored.retain(|(digest, _)| takes_any || state.is_archived(digest));
                stored.sort_by_key(|(_, age)| Reverse(*age));
                stored
            };
            let stored = tasks::blocking(select).await.expect("a walk does not panic");
            let mut evictable = stored.iter().map(|it| it.0).collect();
            if !takes_any {
                evictable = self.without_needed(evictable, Care::Held).await;
            }
            for (digest, _) in stored.iter().filter(|(digest, _)| evictable.contains(digest)) {
                if cache.usage().bytes <= cache.bytes_max - cache.bytes_max / FREED_DIVISOR {
                    break;
                }
                cache.remove(*digest).await?;
                evicted += 1;
            }
        }
        let mut sizes = cache.sizes.lock();
        sizes.is_full = evicted == 0 && sizes.total >= cache.bytes_max;
        Ok(evicted)
    }

    /// Measures the store, and then frees space whenever it reaches its limit. Never returns.
    pub(crate) async fn run_evictions(&self) {
        let Some(cache) = self.cache.as_deref() else { return std::future::pending().await };
        loop {
            let (begun, was_full) = (self.parts.clock.now(), cache.usage().is_full);
            let evicted = self.free_space(cache).await;
            if let Err(error) = &evicted {
                tracing::warn!(%error, "cannot evict images");
            }
            let CacheUsage { bytes, bytes_max, is_full } = cache.usage();
            if is_full && !was_full {
                tracing::warn!(bytes, bytes_max, "the image store is full; new jobs are refused");
            }
            if is_full || evicted.is_err() {
                let took = self.parts.clock.now().saturating_sub(begun);
                self.parts.clock.sleep(RETRY_PAUSE_MIN.max(took * RETRY_PAUSE_FACTOR)).await;
            }
            while evicted.is_ok() && !cache.is_at_limit() {
                cache.at_limit.notified().await;
            }
        }
    }

    async fn free_space(&self, cache: &Cache) -> Result<usize, ShelfError> {
        if cache.is_at_limit() && self.has_stable_leader() {
            self.collect().await?;
        }
        self.evict().await
    }
}

impl Cache {
    pub(crate) fn new(inner: Arc<dyn Shelf>, bytes_max: u64) -> Cache {
        Cache { inner, bytes_max, sizes: Mutex::default(), at_limit: Notify::new() }
    }

    fn usage(&self) -> CacheUsage {
        let sizes = self.sizes.lock();
        CacheUsage { bytes: sizes.total, bytes_max: self.bytes_max, is_full: sizes.is_full }
    }

    fn is_at_limit(&self) -> bool {
        self.sizes.lock().total >= self.bytes_max
    }

    /// Lists the store and corrects the count, which lacks what was there at the start and what
    /// was deleted by hand.
    async fn measure(&self) -> Result<Vec<(Digest, Duration)>, ShelfError> {
        // Read before the listing, so that an artifact which is stored meanwhile stays counted.
        let mut counted = self.sizes.lock().by_digest.clone();
        let stored = self.inner.list().await?;
        for (digest, _) in &stored {
            tokio::task::coop::consume_budget().await;
            if counted.remove(digest).is_none() {
                self.record(*digest, self.inner.length(*digest).await?);
            }
        }
        counted.into_keys().for_each(|digest| self.record(digest, None));
        Ok(stored)
    }

    /// Records an artifact's size, or that it is gone.
    fn record(&self, digest: Digest, bytes: Option<u64>) {
        let mut sizes = self.sizes.lock();
        let before = match bytes {
            Some(bytes) => sizes.by_digest.insert(digest, bytes),
            None => sizes.by_digest.remove(&digest),
        };
        sizes.total = sizes.total - before.unwrap_or(0) + bytes.unwrap_or(0);
        if sizes.total >= self.bytes_max {
            self.at_limit.notify_one();
        } else {
            sizes.is_full = false;
        }
    }
}

impl Shelf for Cache {
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>> {
        Box::pin(async move {
            let length = bytes.len() as u64;
            self.inner.put(digest, bytes).await.map(|()| self.record(digest, Some(length)))
        })
    }

    fn note_hashed(&self, digest: Digest, bytes: Bytes) {
        self.inner.note_hashed(digest, bytes);
    }

    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>> {
        self.inner.get(digest)
    }

    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>> {
        self.inner.length(digest)
    }

    fn has(&self, digests: Vec<Digest>) -> BoxFuture<'_, Vec<bool>> {
        self.inner.has(digests)
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>> {
        self.inner.list()
    }

    fn list_corrupt(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ShelfError>> {
        self.inner.list_corrupt()
    }

    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>> {
        Box::pin(async move { self.inner.remove(digest).await.map(|()| self.record(digest, None)) })
    }

    fn flush_deletions(&self) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.inner.flush_deletions()
    }

    fn owners(&self, digest: Digest) -> BoxFuture<'_, Result<BTreeSet<String>, ShelfError>> {
        self.inner.owners(digest)
    }

    fn set_owners(
        &self,
        digest: Digest,
        owners: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.inner.set_owners(digest, owners)
    }

    fn space(&self) -> BoxFuture<'_, Option<(u64, u64)>> {
        self.inner.space()
    }
}
