//! Reads the catalogs of a pool's workers, and caches their union.

use super::cache::Cache;
use super::union::{Merger, Union};
use crate::beside;
use crate::gateway::Common;
use crate::replica::Replica;
use atelier_artifacts::Artifacts;
use atelier_engine::pool::CATALOG_BYTES_MAX;
use atelier_ports::Clock;
use atelier_state::Digest;
use atelier_state::pools::Pool;
use bytes::Bytes;
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::Status;

/// Different catalogs that are united; those of the fewest workers are left out.
const CATALOGS_MAX: usize = 16;
/// How long a union is used that lacks a catalog which could not be fetched.
const PARTIAL_MAX: Duration = Duration::from_secs(10);

/// The node classes, choices and models that at least one server of a pool has.
pub struct Catalog {
    union: Arc<Union>,
    is_complete: bool,
}

/// The unions that this node has made, by their catalogs.
#[derive(Default)]
pub(super) struct Catalogs {
    cache: Cache<Vec<Digest>, Cached, { 4 * CATALOG_BYTES_MAX }>,
    /// Held while one is made, so that concurrent requests share the work.
    merging: Mutex<()>,
}

#[derive(Clone)]
struct Cached {
    union: Arc<Union>,
    /// The catalogs that it contains.
    merged: BTreeSet<Digest>,
    expires: Option<Duration>,
}

impl Catalog {
    /// Whether a server has a node class.
    pub fn has_class(&self, class: &str) -> bool {
        self.union.classes.contains_key(class)
    }

    /// Whether the pool has workers, and the catalog of each, and of each awaited one, is in this one.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the JSON of `/object_info`.
    pub fn object_info(&self) -> Bytes {
        self.union.object_info.clone()
    }

    /// Returns the JSON that describes a node class.
    pub fn class(&self, class: &str) -> Option<Bytes> {
        self.union.classes.get(class).cloned()
    }

    pub(crate) fn description(&self, class: &str) -> Option<serde_json::Value> {
        crate::json::parse_up_to(self.class(class)?, super::union::VALUES_MAX).ok()
    }

    /// Lists the folders of models.
    pub fn folders(&self) -> Vec<&str> {
        self.union.models.0.iter().map(|(folder, _)| &**folder).collect()
    }

    /// Returns the JSON list of the models in a folder.
    pub fn models(&self, folder: &str) -> Option<&RawValue> {
        self.union.models.get(folder).map(|names| &**names)
    }

    /// Returns `/system_stats` of the commonest kind of server; `None` until one has reported.
    pub fn system_stats(&self) -> Option<&RawValue> {
        self.union.system_stats.as_deref()
    }
}

/// Merges the catalogs of each pool's servers.
#[non_exhaustive]
pub struct PoolCatalogs {
    replica: Arc<Replica>,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
    cached: Catalogs,
}

impl PoolCatalogs {
    pub(crate) fn new(common: &Common) -> Arc<PoolCatalogs> {
        Arc::new(PoolCatalogs {
            replica: common.replica.clone(),
            artifacts: common.parts.artifacts.clone(),
            clock: common.parts.clock.clone(),
            cached: Default::default(),
        })
    }

    /// Returns the union of a pool's catalogs, as the local view lists them. One that cannot be
    /// read is left out. The caller has checked that its tenant may use the pool.
    pub async fn pool_catalog(&self, pool: &str) -> Result<Arc<Catalog>, Status> {
        let state = self.replica.state();
        let record = state.pool(pool);
        let mut digests = record.map(Pool::distinct_catalogs).unwrap_or_default();
        digests.truncate(CATALOGS_MAX);
        let Cached { union, merged, .. } = self.union_of(digests).await?;
        let mut workers = state.nodes_of(Some(pool)).map(|(node, _)| node).peekable();
        let is_merged = |node| {
            record.and_then(|it| it.catalogs.get(&node)).is_some_and(|it| merged.contains(it))
        };
        let awaited = record.into_iter().flat_map(|it| it.awaited.keys().copied());
        let is_complete = workers.peek().is_some() && workers.chain(awaited).all(is_merged);
        Ok(Arc::new(Catalog { union, is_complete }))
    }

    async fn union_of(&self, digests: Vec<Digest>) -> Result<Cached, Status> {
        let (Catalogs { cache, merging }, clock) = (&self.cached, &self.clock);
        let cached =
            || cache.get(&digests).filter(|it| it.expires.is_none_or(|at| clock.now() < at));
        if let Some(cached) = cached() {
            return Ok(cached);
        }
        let _merging = merging.lock().await;
        if let Some(cached) = cached() {
            return Ok(cached);
        }
        let (mut merger, mut merged, mut is_partial) = (Merger::default(), BTreeSet::new(), false);
        for digest in digests.iter().copied() {
            let Ok(json) = self.artifacts.fetch(digest).await else {
                is_partial = true;
                continue;
            };
            let added;
            (added, merger) = beside(move || (merger.add(&json), merger)).await?;
            match added {
                Ok(()) => merged.extend([digest]),
                Err(error) => tracing::warn!(%digest, %error, "a worker's catalog is left out"),
            }
        }
        let union = Arc::new(beside(move || merger.finish()).await?);
        let (bytes, expires) = (union.bytes, is_partial.then(|| clock.now() + PARTIAL_MAX));
        let made = Cached { union, merged, expires };
        cache.insert(digests, made.clone(), bytes);
        Ok(made)
    }
}
