//! The port to storage outside the cluster: a bucket or a directory.
//!
//! It has no conditional writes, so that every S3-compatible service fits. Each name therefore has one
//! writer, or is derived from its content. Objects are small enough to hold in memory.

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Large files are stored in pieces of this size.
pub const BLOB_PIECE_BYTES: usize = 16 * 1024 * 1024;

/// Stores objects by name. A name is segments of printable ASCII, separated by `/`.
///
/// Every call ends within a bounded time, with a [`BlobError`] if the service fails.
pub trait BlobStore: Send + Sync + 'static {
    /// Stores an object durably, completely or not at all, and replaces an earlier one.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>>;

    /// As [`BlobStore::put`]. A store that serves objects over HTTP also records the media type.
    fn put_as<'a>(
        &'a self,
        name: &'a str,
        bytes: Bytes,
        _media_type: Option<&'static str>,
    ) -> BoxFuture<'a, Result<(), BlobError>> {
        self.put(name, bytes)
    }

    /// Reads an object; `None` if it does not exist.
    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>>;

    /// Lists the objects at any depth below `directory`, which consists of whole segments, by name.
    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>>;

    /// Lists the first `limit` names of [`BlobStore::list`] that sort after the whole name `after`,
    /// which need not exist. Fewer mean that none follows. A store that overrides this takes no
    /// longer for a directory that holds many objects.
    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        Box::pin(async move {
            let names = self.list(directory).await?.into_iter().map(|it| it.name);
            Ok(names.filter(|name| name.as_str() > after).take(limit).collect())
        })
    }

    /// Lists the folders directly below `directory`, by their last segment. A store that overrides
    /// this takes no longer for folders that hold many objects.
    fn folders<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        Box::pin(async move {
            let start = directory.len() + usize::from(!directory.is_empty());
            let folder = |it: Listed| Some(it.name.get(start..)?.split_once('/')?.0.to_owned());
            let folders: BTreeSet<_> =
                self.list(directory).await?.into_iter().filter_map(folder).collect();
            Ok(folders.into_iter().collect())
        })
    }

    /// As [`BlobStore::list`], with a tag for each name. A tag is the object's size and whatever else
    /// shows, without a read, that its content was changed.
    fn list_tags<'a>(
        &'a self,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, BlobError>> {
        Box::pin(async move {
            let listed = self.list(directory).await?;
            Ok(listed.into_iter().map(|it| (it.name, it.bytes.to_string())).collect())
        })
    }

    /// Copies an object durably to a new name, without transferring its content. A later put or
    /// delete of either name leaves the other unchanged.
    ///
    /// # Errors
    /// Also where the store cannot copy, so the caller must be able to put the object instead.
    fn copy<'a>(&'a self, _from: &'a str, to: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        let detail = "it cannot copy objects".to_owned();
        Box::pin(ready(Err(BlobError { object: to.to_owned(), cause: BlobFault::Other, detail })))
    }

    /// Whether objects that are deleted below `directory` stay as versions that never expire, as far
    /// as this store's writes have shown.
    fn keeps_deleted<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, bool> {
        let _ = directory;
        Box::pin(ready(false))
    }

    /// Whether a deleted object stays as an old version, at least for some time.
    fn has_versions(&self) -> BoxFuture<'_, bool> {
        Box::pin(ready(false))
    }

    /// Whether this could be a mount point whose file system is absent.
    fn may_be_unmounted(&self) -> BoxFuture<'_, bool> {
        Box::pin(ready(false))
    }

    /// Returns the URL of the cluster's marker, if this store is not used because it lacks that.
    fn missing_marker(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(ready(None))
    }

    /// Reads the cluster's marker now, if this store needs one, and fails without it.
    fn verify_marker(&self) -> BoxFuture<'_, Result<(), BlobError>> {
        Box::pin(ready(Ok(())))
    }

    /// Deletes an object. A missing one is no error.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>>;

    /// Returns the store's URL, without credentials, for messages.
    fn location(&self) -> &str;
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its whole name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// A call that failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{object}: {cause} ({detail})")]
pub struct BlobError {
    /// The URL of the object or directory.
    pub object: String,
    /// The kind of failure.
    pub cause: BlobFault,
    /// What the service or the system reported.
    pub detail: String,
}

/// Why a call failed, with the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlobFault {
    /// No connection, or no response in time.
    #[error("the storage does not respond; check storage.endpoint and the network")]
    Unreachable,
    /// The credentials are wrong or lack a permission.
    #[error("access is denied; check the storage credentials and their permissions")]
    Denied,
    /// The bucket or the directory is missing.
    #[error("the bucket or directory does not exist; create it, or correct storage.url")]
    Missing,
    /// A quota or the disk is exhausted.
    #[error("the storage is full; free space or raise its quota")]
    Full,
    /// Anything else.
    #[error("the storage failed")]
    Other,
}

/// A store in memory, for unit tests and the simulation. Clones share their objects.
#[derive(Clone, Debug, Default)]
pub struct MemoryBlobs {
    objects: Arc<Mutex<BTreeMap<String, Bytes>>>,
}

impl MemoryBlobs {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BlobStore for MemoryBlobs {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        self.lock().insert(name.to_owned(), bytes);
        Box::pin(ready(Ok(())))
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        Box::pin(ready(Ok(self.lock().get(name).cloned())))
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let objects = self.lock();
        let below = objects.iter().filter(|(name, _)| name.starts_with(&prefix));
        let listed =
            below.map(|(name, bytes)| Listed { name: name.clone(), bytes: bytes.len() as u64 });
        Box::pin(ready(Ok(listed.collect())))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        self.lock().remove(name);
        Box::pin(ready(Ok(())))
    }

    fn location(&self) -> &str {
        "memory:"
    }
}
