//! Stores model files and LoRAs by digest, and transfers them between nodes.
//!
//! ```text
//!   blobs/DIGEST     a complete file, or a link to a borrowed one
//!   records/DIGEST   its length and modification time when it was hashed, and its outline
//!   partial/DIGEST   a file that is being uploaded, fetched or copied
//!   versions/ID/     a version's paths, as links into blobs/
//!   lora-root        the folder that contains this node's loras/
//! ```
//!
//! It must not know what is in the files, or which of them the cluster needs. A file enters
//! `blobs/` only after all of it has been hashed. Nothing outside the store is written or deleted.

mod blobs;
pub mod bucket;
mod collect;
mod excerpt;
mod fetch;
mod hashing;
mod import;
mod incoming;
mod library;
mod locks;
mod offers;
mod origin;
mod pace;
mod partial;
mod peers;
mod progress;
mod replicate;
pub(crate) mod service;
mod space;
mod store;
mod upload;
mod versions;

pub use excerpt::LoraLocation;
pub use incoming::Incoming;
pub use origin::Origin;
pub use service::FilesService;
pub use upload::UploadError;

use atelier_engine::text_to_image::loras_of;
use atelier_net::channel_pool::Lines;
use atelier_ports::blobs::BlobStore;
use atelier_ports::model_store::{LocalModel, ModelStore, ModelStoreError};
use atelier_ports::view::{View, ViewHandle};
use atelier_ports::{Clock, RaftStatus, tasks};
use atelier_state::registry::{Blob, Manifest, StorageFaultKind};
use atelier_state::{NodeId, State};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// What [`Models`] depends on.
#[derive(Clone)]
pub struct ModelParts {
    /// The cluster's name; requests of another cluster are refused.
    pub cluster: String,
    /// The store, `models` in the data directory.
    pub directory: PathBuf,
    /// The model of the node's configuration; may be empty.
    pub configured: PathBuf,
    /// Connections to peers.
    pub lines: Arc<Lines>,
    /// The members and their addresses.
    pub status: watch::Receiver<RaftStatus>,
    /// The nodes' labels, and the rate limit.
    pub view: watch::Receiver<View>,
    /// For timeouts, pacing and the age of files.
    pub clock: Arc<dyn Clock>,
}

/// The model files and LoRAs of one node.
pub struct Models {
    this: Weak<Models>,
    parts: ModelParts,
    view: ViewHandle,
    store: Arc<store::Store>,
    library: Arc<library::Library>,
    /// The last listing of all members' libraries, with its time.
    libraries: tokio::sync::Mutex<Option<(Duration, import::Libraries)>>,
    /// The folders of the workers that are attached to this node.
    offers: Mutex<BTreeMap<NodeId, offers::Offer>>,
    /// Held while a file is fetched, so that concurrent fetches share the work.
    fetching: locks::Locks,
    pieces_in_flight: Semaphore,
    pace: pace::Pace,
    progress: progress::Progress,
    /// Until when no peer is asked again to copy each file. Old entries are dropped at each look.
    replicated: Mutex<BTreeMap<Blob, Duration>>,
    bucket: OnceLock<Arc<dyn BlobStore>>,
    /// Only an ephemeral worker has one.
    origin: OnceLock<Arc<dyn Origin>>,
    /// The store whose files may be deleted when this one needs space.
    cache: OnceLock<Arc<store::Store>>,
}

impl Models {
    /// Creates the store without touching the disk; directories are made on the first write.
    pub fn new(parts: ModelParts) -> Arc<Models> {
        let directory =
            std::path::absolute(&parts.directory).unwrap_or_else(|_| parts.directory.clone());
        let library = library::Library::new(&directory, &parts.configured, parts.clock.clone());
        Arc::new_cyclic(|this| Models {
            this: this.clone(),
            store: Arc::new(store::Store::new(directory, parts.clock.clone())),
            library: Arc::new(library),
            libraries: tokio::sync::Mutex::default(),
            offers: Mutex::default(),
            fetching: locks::Locks::default(),
            pieces_in_flight: Semaphore::new(fetch::PIECES_IN_FLIGHT),
            pace: pace::Pace::default(),
            progress: progress::Progress::default(),
            replicated: Mutex::default(),
            bucket: OnceLock::new(),
            origin: OnceLock::new(),
            cache: OnceLock::new(),
            view: parts.view.clone().into(),
            parts,
        })
    }

    /// Sets the object storage from which files are fetched that no node has. Only the first call counts.
    pub fn set_bucket(&self, bucket: Arc<dyn BlobStore>) {
        self.bucket.get_or_init(|| bucket);
    }

    /// Returns a path of the configured model or of `loras/` whose file system does not respond.
    pub fn hung_path(&self) -> Option<PathBuf> {
        self.store.borrowed.hung().or_else(|| self.library.hung())
    }

    /// Says for each file whether it is here and unmodified since it was hashed.
    pub(crate) async fn has(&self, files: Vec<Blob>) -> Vec<bool> {
        self.store.run(|store| files.into_iter().map(|it| store.is_unmodified(it)).collect()).await
    }

    /// Reads the start of a stored file, such as a safetensors header.
    ///
    /// # Errors
    /// The file is not here, or cannot be read.
    pub async fn read_head(&self, blob: Blob, bytes_max: usize) -> io::Result<Vec<u8>> {
        let range = 0..blob.bytes.min(bytes_max as u64);
        self.store.run(move |store| store.read(blob.digest, range)).await
    }
}

impl ModelStore for Models {
    fn borrow(&self, model: LocalModel) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for (blob, path, modified) in model.files {
                let target = path.clone();
                let link = move |store: &store::Store| store.link(blob, &target, modified);
                if let Err(error) = self.store.locked(blob.digest, link).await {
                    tracing::warn!(path = %path.display(), %error, "cannot link a model file");
                }
            }
            self.library.set_root(model.root).await;
        })
    }

    fn holds(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.store.missing(blobs).await.is_empty() })
    }

    fn verify(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut is_intact = true;
            for blob in blobs {
                is_intact &= self.store.locked(blob.digest, move |store| store.rehash(blob)).await;
            }
            is_intact
        })
    }

    fn fetch(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, Result<(), ModelStoreError>> {
        Box::pin(self.fetch_missing(blobs))
    }

    fn copy_to_permanent_nodes(
        &self,
        blobs: BTreeSet<Blob>,
    ) -> BoxFuture<'_, Result<(), ModelStoreError>> {
        match self.origin.get() {
            Some(origin) => Box::pin(self.push(&**origin, blobs)),
            None => Box::pin(self.replicate(blobs)),
        }
    }

    fn path(&self, blob: Blob) -> PathBuf {
        self.store.blob_path(blob.digest)
    }

    fn directory(&self, manifest: Manifest) -> BoxFuture<'_, Result<PathBuf, ModelStoreError>> {
        Box::pin(self.store.run(move |store| {
            store.link_version(&manifest).map_err(|error| store.write_error(&error))
        }))
    }

    fn collect(&self, wanted: BTreeSet<Blob>, released: BTreeSet<Blob>) -> BoxFuture<'_, ()> {
        Box::pin(self.store.collect(wanted, self.origin.get().is_none().then_some(released)))
    }
}

/// Lists the files of the LoRAs that unfinished jobs use. Its cost grows with the number of jobs.
pub fn loras_of_unfinished_jobs(state: &State) -> BTreeSet<Blob> {
    let ids = state.delayed().map(|(id, _)| id).chain(state.leases().map(|(id, _)| id));
    let jobs = state.queued().map(|(_, job)| job).chain(ids.filter_map(|id| state.job(id)));
    let loras = jobs.flat_map(|job| loras_of(&job.submit.kind, &job.submit.parameters));
    loras.flat_map(|files| files.blobs()).collect()
}

fn disk_error(detail: String) -> ModelStoreError {
    ModelStoreError { kind: StorageFaultKind::Disk, detail }
}

fn unavailable(detail: String) -> ModelStoreError {
    ModelStoreError { kind: StorageFaultKind::Unavailable, detail }
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tasks::blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops this task next.
        Err(_) => std::future::pending().await,
    }
}
