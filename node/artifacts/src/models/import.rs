//! Lists the `loras/` folders of members and workers, and copies LoRAs from them into the store.
//!
//! They are copied, not borrowed, so that a job keeps its LoRA when the file is replaced.

use super::hashing::{Hashed, changed_while_read};
use super::library::{Entry, LISTING_KEPT};
use super::partial::PieceError;
use super::peers::{Peer, QUERY_TIMEOUT};
use super::service::lora_from_wire;
use super::{Models, blocking, unavailable};
use atelier_ports::model_store::ModelStoreError;
use atelier_proto::peer::v1::{
    ImportLoraRequest, LibraryEntry, ListLibraryReply, ListLibraryRequest,
};
use atelier_proto::pieces;
use atelier_state::registry::{Blob, LoraFiles, StorageFaultKind};
use atelier_state::roster::NodeId;
use futures_util::future::{join, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// For a peer to list its folder again.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// For a peer to hash and copy a LoRA.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(300);

/// Each LoRA's length, and the members or else the workers that have a LoRA of that name.
pub(super) type Libraries = BTreeMap<String, (u64, BTreeSet<NodeId>)>;

impl Models {
    /// Lists the LoRAs in `loras/` of all members that respond in time, each with its length and
    /// the members that have it, and those that only workers offer. Cached for a few seconds, unless
    /// `refresh` is set.
    pub async fn library(&self, refresh: bool) -> BTreeMap<String, (u64, BTreeSet<NodeId>)> {
        // A refresh may take seconds, during which others use the cache.
        let refreshed = if refresh { Some(self.list_libraries(true).await) } else { None };
        let mut cache = self.libraries.lock().await;
        let libraries = match (refreshed, &*cache) {
            (Some(libraries), _) => libraries,
            (None, Some((at, cached))) if self.parts.clock.now() < *at + LISTING_KEPT => {
                return cached.clone();
            }
            (None, _) => self.list_libraries(false).await,
        };
        *cache = Some((self.parts.clock.now(), libraries.clone()));
        libraries
    }

    async fn list_libraries(&self, refresh: bool) -> Libraries {
        let timeout = if refresh { REFRESH_TIMEOUT } else { QUERY_TIMEOUT };
        let ask = |mut peer: Peer| async move {
            let request = ListLibraryRequest { cluster: self.parts.cluster.clone(), refresh };
            let reply = self.call(&peer.address, timeout, peer.files.list_library(request)).await;
            (peer.node, reply.unwrap_or_default())
        };
        let others = join_all(self.peers().into_iter().map(ask));
        let (own, others) = join(self.own_listing(refresh), others).await;
        let (mut libraries, mut offered) = (Libraries::new(), Vec::new());
        for (node, listing) in std::iter::once((self.own_id(), own)).chain(others) {
            for LibraryEntry { name, bytes } in listing.loras {
                libraries.entry(name).or_insert((bytes, BTreeSet::new())).1.insert(node);
            }
            offered.extend(listing.offered);
        }

        // A job may name a LoRA by the end of its name, in any case. A worker must neither change
        // what such a name means, nor make it ambiguous.
        let state = self.view.state();
        let registered = state.registry().named_loras().map(|(name, _)| name);
        let taken: BTreeSet<_> =
            libraries.keys().map(String::as_str).chain(registered).map(short_name).collect();
        for lora in offered.into_iter().filter(|lora| !taken.contains(&short_name(&lora.name))) {
            let (_, workers) = libraries.entry(lora.name).or_insert((lora.bytes, BTreeSet::new()));
            workers.insert(NodeId(lora.worker));
        }
        libraries
    }

    pub(super) async fn own_listing(&self, refresh: bool) -> ListLibraryReply {
        let listing = self.library.listing(refresh).await;
        let entries = listing.iter().map(|(name, entry)| (name.clone(), entry.weights.bytes));
        let loras = entries.map(|(name, bytes)| LibraryEntry { name, bytes }).collect();
        ListLibraryReply { loras, offered: self.offered() }
    }

    /// Lists the names in this node's `loras/`, without asking peers. Cached for a few seconds.
    pub async fn own_library(&self) -> Vec<String> {
        self.library.listing(false).await.keys().cloned().collect()
    }

    /// Stores and [replicates](Models::replicate) the LoRA with exactly this name: from this
    /// node's `loras/`, or else from a member or a worker that has it.
    ///
    /// # Errors
    /// The disk fails or is too full, or no member can provide the LoRA.
    pub async fn import_lora(&self, name: &str) -> Result<LoraFiles, ModelStoreError> {
        let files = match self.import_own(name).await {
            Err(error) if error.kind == StorageFaultKind::Unavailable => {
                self.import_on_a_peer(name, error).await?
            }
            imported => imported?,
        };
        self.replicate(files.blobs().collect()).await?;
        Ok(files)
    }

    async fn import_on_a_peer(
        &self,
        name: &str,
        mut error: ModelStoreError,
    ) -> Result<LoraFiles, ModelStoreError> {
        let (_, holders) = self.library(false).await.remove(name).unwrap_or_default();
        let worker = holders.first().copied().filter(|node| self.view.state().is_ephemeral(*node));
        if let Some(worker) = worker.filter(|worker| self.offers.lock().contains_key(worker)) {
            return self.import_offered(worker, name).await;
        }

        // A worker may be attached to any peer.
        let may_have_it = |peer: &Peer| worker.is_some() || holders.contains(&peer.node);
        for mut peer in self.peers().into_iter().filter(may_have_it) {
            let (cluster, name) = (self.parts.cluster.clone(), name.to_owned());
            let worker = worker.map(|worker| worker.0);
            let request = peer.files.import_lora(ImportLoraRequest { cluster, name, worker });
            match self.call(&peer.address, IMPORT_TIMEOUT, request).await.and_then(lora_from_wire) {
                Ok(files) => return Ok(files),
                Err(status) => {
                    error = unavailable(format!("node {}: {}", peer.node, status.message()));
                }
            }
        }
        Err(error)
    }

    pub(super) async fn import_own(&self, name: &str) -> Result<LoraFiles, ModelStoreError> {
        let listing = self.library.listing(false).await;
        let Some(entry) = listing.get(name) else {
            return Err(unavailable(format!(
                "the LoRA {name:?} is not in loras/; see `atelier lora list --refresh`"
            )));
        };
        let weights = self.import_file(&entry.weights.path).await?;
        let config = match &entry.config {
            Some(config) => Some(self.import_file(&config.path).await?),
            None => None,
        };
        Ok(LoraFiles { weights, config })
    }

    async fn import_file(&self, path: &Path) -> Result<Blob, ModelStoreError> {
        let hashed = self.library.hash(path).await.map_err(|error| read_error(path, &error))?;
        let blob = hashed.blob;
        if !self.store.prepare(BTreeSet::from([blob])).await?.is_empty() {
            let _fetching = self.fetching.acquire(blob.digest).await;
            self.copy_file(path, hashed).await?;
        }
        Ok(blob)
    }

    /// Copies a file from `loras/` if it is there. Does not look if more than `candidates_max`
    /// files have its length.
    pub(super) async fn copy_from_library(
        &self,
        blob: Blob,
        candidates_max: usize,
    ) -> Result<bool, ModelStoreError> {
        let candidates = files_of_length(&*self.library.listing(false).await, blob.bytes);
        if candidates.len() > candidates_max {
            return Ok(false);
        }
        for path in candidates {
            let hashed = self.library.hash(&path).await;
            let Some(hashed) = hashed.ok().filter(|hashed| hashed.blob == blob) else { continue };
            match self.copy_file(&path, hashed).await {
                Err(error) if error.kind == StorageFaultKind::Unavailable => {}
                copied => return copied.map(|()| true),
            }
        }
        Ok(false)
    }

    async fn copy_file(&self, path: &Path, hashed: Hashed) -> Result<(), ModelStoreError> {
        let partial = self.store.begin(hashed.blob, hashed.outline).await;
        let partial = partial.map_err(|error| self.store.write_error(&error))?;
        for piece in partial.missing() {
            let (source, range) =
                (self.library.reader(path), pieces::range(partial.blob.bytes, piece));
            let data = blocking(move || source.read(range, Vec::new()));
            let data = data.await.map_err(|error| read_error(path, &error))?;
            self.store.put(&partial, piece, data.into()).await.map_err(|error| match error {
                PieceError::Damaged => {
                    self.library.forget_hash(path);
                    read_error(path, &changed_while_read())
                }
                PieceError::Abandoned => read_error(path, &io::ErrorKind::Interrupted.into()),
                PieceError::Disk(error) => self.store.write_error(&error),
            })?;
        }
        Ok(())
    }
}

fn short_name(name: &str) -> String {
    name.rsplit('/').next().unwrap_or(name).to_lowercase()
}

fn files_of_length(listing: &BTreeMap<String, Entry>, bytes: u64) -> Vec<PathBuf> {
    let files = listing.values().flat_map(Entry::files);
    files.filter(|file| file.bytes == bytes).map(|file| file.path.clone()).collect()
}

fn read_error(path: &Path, error: &io::Error) -> ModelStoreError {
    unavailable(format!("cannot read {}: {error}; check the file and retry", path.display()))
}
