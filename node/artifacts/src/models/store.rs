//! The store's directory: its paths, and how work on it is serialised.

use super::hashing::Reader;
use super::locks::Locks;
use super::partial::Partial;
use super::{blocking, disk_error};
use atelier_ports::Clock;
use atelier_ports::model_store::ModelStoreError;
use atelier_ports::mount::Mount;
use atelier_state::job::Digest;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

pub(super) const BLOBS: &str = "blobs";
pub(super) const RECORDS: &str = "records";
pub(super) const PARTIAL: &str = "partial";
pub(super) const VERSIONS: &str = "versions";

/// Its synchronous methods block. Those that change a digest's files run in [`Store::locked`].
pub(super) struct Store {
    /// Absolute.
    pub(super) directory: PathBuf,
    pub(super) partials: Mutex<BTreeMap<Digest, Arc<Partial>>>,
    /// Files of uploads that have begun and are not registered yet. A release does not delete them.
    uploading: Mutex<BTreeSet<Digest>>,
    /// Held while `versions/` is changed.
    pub(super) versions: Mutex<()>,
    /// The file system of the configured model, which may be a network mount.
    pub(super) borrowed: Mount,
    locks: Locks,
    clock: Arc<dyn Clock>,
}

impl Store {
    pub(super) fn new(directory: PathBuf, clock: Arc<dyn Clock>) -> Store {
        let (partials, uploading, versions, borrowed, locks) = Default::default();
        Store { directory, partials, uploading, versions, borrowed, locks, clock }
    }

    pub(super) fn uploading(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.uploading.lock()
    }

    /// Returns a reader of a complete file, which does not hang with a borrowed one.
    pub(super) fn reader(&self, digest: Digest) -> Reader {
        let path = self.blob_path(digest);
        match fs::read_link(&path) {
            Ok(target) => Reader::on(self.borrowed.clone(), target),
            Err(_) => Reader::local(path),
        }
    }

    /// Runs blocking work off the runtime.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> T {
        let store = self.clone();
        blocking(move || work(&store)).await
    }

    /// Runs blocking work under a digest's lock, which the work keeps if the caller is dropped.
    pub(super) async fn locked<T: Send + 'static>(
        self: &Arc<Self>,
        digest: Digest,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> T {
        let guard = self.locks.acquire(digest).await;
        self.run(move |store| {
            let _guard = guard;
            work(store)
        })
        .await
    }

    pub(super) fn blob_path(&self, digest: Digest) -> PathBuf {
        self.directory.join(BLOBS).join(digest.to_string())
    }

    pub(super) fn record_path(&self, digest: Digest) -> PathBuf {
        self.directory.join(RECORDS).join(digest.to_string())
    }

    pub(super) fn partial_path(&self, digest: Digest) -> PathBuf {
        self.directory.join(PARTIAL).join(digest.to_string())
    }

    pub(super) fn create_folders(&self) -> io::Result<()> {
        let create = |folder| fs::create_dir_all(self.directory.join(folder));
        [BLOBS, RECORDS, PARTIAL].into_iter().try_for_each(create)
    }

    /// Returns this machine's time, which modification times are compared with.
    pub(super) fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.clock.own_wall_ms())
    }

    pub(super) fn write_error(&self, error: &io::Error) -> ModelStoreError {
        disk_error(format!(
            "cannot write to {}: {error}; check the disk's free space and permissions",
            self.directory.display()
        ))
    }
}

/// Removes a file or a link, never a link's target. A missing one is no error.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
