//! The port that stores model files on one node and fetches missing ones from its peers.

use atelier_state::registry::{Blob, Manifest, StorageFaultKind};
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::SystemTime;

/// Stores model files and LoRAs by digest.
pub trait ModelStore: Send + Sync + 'static {
    /// Uses the files of the node's configured model where they are. They are never written to.
    fn borrow(&self, model: LocalModel) -> BoxFuture<'_, ()>;

    /// Whether every file is here. Hashes only files that were modified, and discards damaged ones.
    fn holds(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, bool>;

    /// As [`ModelStore::holds`], but hashes every file.
    fn verify(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, bool>;

    /// Fetches the files that are missing, after checking the free disk space.
    ///
    /// # Errors
    /// The disk fails or is too full, or no peer provides a file.
    ///
    /// # Cancel safety
    /// Safe: the next call resumes.
    fn fetch(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, Result<(), ModelStoreError>>;

    /// Has permanent nodes fetch files that are here, in two regions if it can.
    ///
    /// # Errors
    /// The copies are not complete yet. They continue, so call it again.
    fn copy_to_permanent_nodes(
        &self,
        _blobs: BTreeSet<Blob>,
    ) -> BoxFuture<'_, Result<(), ModelStoreError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the absolute path that a file has once it is here.
    fn path(&self, blob: Blob) -> PathBuf;

    /// Links a version's files into a directory that an engine can load, and returns its absolute path.
    ///
    /// # Errors
    /// The disk fails.
    fn directory(&self, manifest: Manifest) -> BoxFuture<'_, Result<PathBuf, ModelStoreError>>;

    /// Deletes the files outside `wanted`: at once if they are in `released`, else once they have
    /// been unused for a day, because an upload may not be registered yet.
    fn collect(&self, wanted: BTreeSet<Blob>, released: BTreeSet<Blob>) -> BoxFuture<'_, ()>;
}

/// A model that an engine loaded from the node's own configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalModel {
    /// The folder whose `loras/` holds the node's LoRAs.
    pub root: PathBuf,
    /// Each file's content, absolute path, and modification time when it was hashed.
    pub files: Vec<(Blob, PathBuf, SystemTime)>,
}

/// Why files are not here.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct ModelStoreError {
    /// The kind of reason.
    pub kind: StorageFaultKind,
    /// The cause and the remedy.
    pub detail: String,
}
