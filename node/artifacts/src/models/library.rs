//! This node's `loras/` folder: where it is, what is in it, and the digests of its files.

use super::blocking;
use super::hashing::{Hashed, Reader, STAT_TIMEOUT, hash_file};
use atelier_engine::model_files::{ModelFile, ModelFiles};
use atelier_files::atomic::{self, Durability};
use atelier_ports::Clock;
use atelier_ports::mount::Mount;
use atelier_state::registry::LoraFiles;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

/// How long a listing is reused.
pub(super) const LISTING_KEPT: Duration = Duration::from_secs(3);

/// The LoRAs by name.
pub(super) type Listing = Arc<BTreeMap<String, Entry>>;

/// One LoRA.
pub(super) struct Entry {
    pub(super) weights: LibraryFile,
    pub(super) config: Option<LibraryFile>,
}

/// A file as it was listed.
pub(super) struct LibraryFile {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
}

pub(super) struct Library {
    configured: PathBuf,
    /// Holds `configured`, a zero byte and the root: a pinned node may never load its own model.
    root_file: PathBuf,
    clock: Arc<dyn Clock>,
    /// The folder may be on a network mount.
    mount: Mount,
    cache: Mutex<Cache>,
    /// Held while the folder is listed, so that concurrent requests list it once.
    listing: Arc<tokio::sync::Mutex<()>>,
    /// Bounded by the listing: each new one drops the files that are gone.
    hashed: Mutex<BTreeMap<PathBuf, Hashed>>,
    /// Held while a file is hashed, so that concurrent requests hash it once.
    hashing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Default)]
struct Cache {
    root: Option<PathBuf>,
    listing: Option<(Duration, Listing)>,
}

impl Entry {
    pub(super) fn files(&self) -> impl Iterator<Item = &LibraryFile> {
        std::iter::once(&self.weights).chain(&self.config)
    }
}

impl Library {
    pub(super) fn new(store: &Path, configured: &Path, clock: Arc<dyn Clock>) -> Library {
        let (mount, cache, listing, hashed, hashing) = Default::default();
        let (configured, root_file) = (configured.to_owned(), store.join("lora-root"));
        Library { configured, root_file, clock, mount, cache, listing, hashed, hashing }
    }

    pub(super) fn reader(&self, path: &Path) -> Reader {
        Reader::on(self.mount.clone(), path.to_owned())
    }

    pub(super) fn hung(&self) -> Option<PathBuf> {
        self.mount.hung()
    }

    /// Sets and remembers the folder that contains `loras/`.
    pub(super) async fn set_root(self: &Arc<Self>, root: PathBuf) {
        let (this, guard) = (self.clone(), self.listing.clone().lock_owned().await);
        if root.as_os_str().is_empty() || self.cache.lock().root.as_ref() == Some(&root) {
            return;
        }
        blocking(move || {
            let _guard = guard;
            if let Err(error) = this.save_root(&root) {
                tracing::warn!(%error, "cannot record the location of the LoRA folder");
            }
            *this.cache.lock() = Cache { root: Some(root), listing: None };
        })
        .await;
    }

    fn save_root(&self, root: &Path) -> io::Result<()> {
        self.root_file.parent().map_or(Ok(()), fs::create_dir_all)?;
        let paths = [&self.configured, root].map(|path| path.as_os_str().as_bytes());
        atomic::write(&self.root_file, &paths.join(&0), atomic::ORDINARY, Durability::Unsynced)
    }

    /// Finds the root before an engine has reported it.
    fn find_root(&self) -> Option<PathBuf> {
        let saved = fs::read(&self.root_file).unwrap_or_default();
        let root = saved.strip_prefix(self.configured.as_os_str().as_bytes());
        match root.and_then(|rest| rest.strip_prefix(&[0])) {
            Some(root) => Some(OsStr::from_bytes(root).into()),
            None if self.configured.is_dir() => Some(self.configured.clone()),
            None => std::path::absolute(&self.configured).ok()?.parent().map(Path::to_owned),
        }
    }

    /// Lists the folder. If that takes long, returns the last listing; the new one is still cached.
    pub(super) async fn listing(self: &Arc<Self>, refresh: bool) -> Listing {
        let (this, guard) = (self.clone(), self.listing.clone().lock_owned().await);
        let Cache { root, listing: last } = self.cache.lock().clone();
        match &last {
            Some((at, listing)) if !refresh && self.clock.now() < *at + LISTING_KEPT => {
                return listing.clone();
            }
            _ => {}
        }
        blocking(move || {
            let (_guard, lister) = (guard, this.clone());
            let named = root.clone().unwrap_or_else(|| this.configured.clone());
            let listed = this.mount.run(&named, STAT_TIMEOUT, move |_| Ok(lister.list_now(root)));
            listed.unwrap_or_else(|_| last.map(|(_, listing)| listing).unwrap_or_default())
        })
        .await
    }

    fn list_now(&self, root: Option<PathBuf>) -> Listing {
        let found = root.clone().or_else(|| self.find_root());
        let listing = Arc::new(found.map(|root| list(&root)).unwrap_or_default());
        let paths: BTreeSet<_> =
            listing.values().flat_map(Entry::files).map(|file| &file.path).collect();
        self.hashed.lock().retain(|path, _| paths.contains(path));
        let mut cache = self.cache.lock();
        if cache.root == root {
            cache.listing = Some((self.clock.now(), listing.clone()));
        }
        listing
    }

    /// Returns a file's content, hashing it on first use and after each change.
    pub(super) async fn hash(self: &Arc<Self>, path: &Path) -> io::Result<Hashed> {
        let (this, owned) = (self.clone(), path.to_owned());
        if let Some(hashed) = blocking(move || this.cached_hash(&owned)).await {
            return Ok(hashed);
        }
        let (this, path) = (self.clone(), path.to_owned());
        let guard = self.hashing.clone().lock_owned().await;
        blocking(move || {
            let _guard = guard;
            let hashed =
                this.cached_hash(&path).map_or_else(|| hash_file(&this.reader(&path)), Ok)?;
            this.hashed.lock().insert(path, hashed.clone());
            Ok(hashed)
        })
        .await
    }

    /// Returns a LoRA's files if they are unchanged since they were hashed. It blocks.
    pub(super) fn hashed_files(&self, entry: &Entry) -> Option<LoraFiles> {
        let blobs = entry.files().map(|file| Some(self.cached_hash(&file.path)?.blob));
        let blobs: Vec<_> = blobs.collect::<Option<_>>()?;
        Some(LoraFiles { weights: blobs[0], config: blobs.get(1).copied() })
    }

    fn cached_hash(&self, path: &Path) -> Option<Hashed> {
        let hashed = self.hashed.lock().get(path).cloned()?;
        (self.reader(path).stamp().ok()? == hashed.stamp).then_some(hashed)
    }

    pub(super) fn forget_hash(&self, path: &Path) {
        self.hashed.lock().remove(path);
    }
}

fn list(root: &Path) -> BTreeMap<String, Entry> {
    let library = ModelFiles::library(root);
    let file = |it: &ModelFile| LibraryFile { path: root.join(&it.path), bytes: it.stamp.bytes };
    let entry = |weights: &ModelFile| Entry {
        weights: file(weights),
        config: library.adapter_config(weights).map(file),
    };
    library.loras().map(|(name, weights)| (name.to_owned(), entry(weights))).collect()
}
