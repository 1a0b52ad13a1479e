//! Stores artifacts as files in a directory, named by digest.
//!
//! Owns the directory. A file is written under a temporary name, flushed, renamed, and then the
//! directory is flushed: after power loss it is there whole or not at all. What is read is hashed
//! again, unless it equals what was just hashed. A file whose bytes have another digest is renamed
//! to `….corrupt`, kept for inspection until the artifact is deleted, and never served. Blocking
//! calls run on tokio's blocking threads.
//!
//! A file's owners are empty files in `<directory>.owners/<digest>/`. They are created before it, and
//! are not flushed by themselves: a journaling file system commits them no later than the file.

use atelier_files::atomic::{self, Durability, UNFINISHED};
use atelier_ports::blob_store::{Shelf, ShelfError};
use atelier_ports::tasks;
use atelier_state::job::Digest;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The newest files stay in memory until their first read, which usually follows at once.
const UNREAD_FILES_MAX: usize = 8;
/// A larger file does not stay.
const UNREAD_FILE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A directory of artifacts. It belongs to one process.
#[derive(Clone)]
pub struct DirectoryShelf {
    directory: Arc<Path>,
    /// The oldest first.
    unread: Arc<Mutex<VecDeque<(Digest, Bytes)>>>,
}

impl fmt::Debug for DirectoryShelf {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("DirectoryShelf").field("directory", &self.directory).finish()
    }
}

impl DirectoryShelf {
    /// Opens the directory, makes it where it is missing, and drops what unfinished writes left.
    ///
    /// # Errors
    /// When it cannot be made or read.
    pub fn open(directory: impl Into<PathBuf>) -> Result<DirectoryShelf, ShelfError> {
        let directory = directory.into();
        fs::create_dir_all(&directory).map_err(|error| medium("make", &directory, &error))?;
        let shelf = DirectoryShelf { directory: directory.into(), unread: Arc::default() };
        for entry in shelf.entries()? {
            if entry.extension().is_some_and(|extension| extension == UNFINISHED) {
                fs::remove_file(&entry).map_err(|error| medium("drop", &entry, &error))?;
            }
        }
        Ok(shelf)
    }

    fn path(&self, digest: Digest) -> PathBuf {
        self.directory.join(digest.to_string())
    }

    fn owners_path(&self, digest: Digest) -> PathBuf {
        self.directory.with_added_extension(OWNERS).join(digest.to_string())
    }

    fn read_owners(&self, digest: Digest) -> io::Result<BTreeSet<String>> {
        let entries = match fs::read_dir(self.owners_path(digest)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
            entries => entries?,
        };
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn write_owners(&self, digest: Digest, owners: &BTreeSet<String>) -> io::Result<()> {
        let (folder, before) = (self.owners_path(digest), self.read_owners(digest)?);
        for added in owners.difference(&before) {
            fs::create_dir_all(&folder)?;
            File::create(folder.join(added))?;
        }
        for removed in before.difference(owners) {
            fs::remove_file(folder.join(removed))?;
        }

        // It is missing if the file never had an owner.
        if owners.is_empty() {
            let _ = fs::remove_dir(folder);
        }
        Ok(())
    }

    fn entries(&self) -> Result<Vec<PathBuf>, ShelfError> {
        let read = || -> io::Result<Vec<PathBuf>> {
            fs::read_dir(&self.directory)?.map(|entry| Ok(entry?.path())).collect()
        };
        read().map_err(|error| medium("list", &self.directory, &error))
    }

    fn write(&self, digest: Digest, bytes: &[u8]) -> Result<(), ShelfError> {
        let path = self.path(digest);
        // A repeat makes it young again, so that it is not collected between this and Complete. Its
        // bytes are read, since a copy that has rotted is no copy.
        if self.read(digest).is_ok_and(|found| found.is_some()) {
            return touch(&path).map_err(|error| medium("touch", &path, &error));
        }

        atomic::write(&path, bytes, atomic::ORDINARY, Durability::Full)
            .map_err(|error| medium("write", &path, &error))
    }

    fn take_unread(&self, digest: Digest) -> Option<Bytes> {
        let mut unread = self.unread.lock();
        let index = unread.iter().position(|(known, _)| *known == digest)?;
        unread.remove(index).map(|(_, bytes)| bytes)
    }

    fn read(&self, digest: Digest) -> Result<Option<Bytes>, ShelfError> {
        let path = self.path(digest);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(medium("read", &path, &error)),
        };
        let is_known = self.take_unread(digest).is_some_and(|hashed| hashed == bytes);
        if is_known || *blake3::hash(&bytes).as_bytes() == digest.0 {
            return Ok(Some(bytes.into()));
        }
        let aside = path.with_extension(CORRUPT);
        fs::rename(&path, &aside).map_err(|error| medium("set aside", &path, &error))?;
        tracing::error!(%digest, bytes = bytes.len(), "artifact is corrupt on this disk");
        Err(ShelfError::Corrupt(aside.display().to_string()))
    }

    fn listed(&self) -> Result<Vec<(Digest, Duration)>, ShelfError> {
        let mut all = Vec::new();
        for path in self.entries()? {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            // Whatever has another name is not ours to judge.
            let Ok(digest) = name.parse() else { continue };
            let modified = match fs::metadata(&path).and_then(|metadata| metadata.modified()) {
                Ok(modified) => modified,
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => return Err(medium("look at", &path, &error)),
            };
            // A clock that went back makes it look new, which keeps it.
            let age = SystemTime::now().duration_since(modified).unwrap_or_default();
            all.push((digest, age));
        }
        all.sort();
        Ok(all)
    }

    fn corrupt_files(&self) -> Result<BTreeSet<Digest>, ShelfError> {
        let mut paths = self.entries()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == CORRUPT));
        Ok(paths.iter().filter_map(|path| path.file_stem()?.to_str()?.parse().ok()).collect())
    }

    fn drop_file(&self, digest: Digest) -> Result<(), ShelfError> {
        self.take_unread(digest);
        let path = self.path(digest);
        for path in [path.with_extension(CORRUPT), path] {
            if_present(fs::remove_file(&path)).map_err(|error| medium("drop", &path, &error))?;
        }
        self.write_owners(digest, &BTreeSet::new())
            .map_err(|error| medium("drop", &self.owners_path(digest), &error))
    }

    fn flush_directories(&self) -> Result<(), ShelfError> {
        for path in [&*self.directory, &self.directory.with_added_extension(OWNERS)] {
            if_present(atomic::sync_directory(path))
                .map_err(|error| medium("flush", path, &error))?;
        }
        Ok(())
    }

    /// Runs a blocking call beside the runtime.
    fn beside<T: Send + 'static>(
        &self,
        call: impl FnOnce(&DirectoryShelf) -> Result<T, ShelfError> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, ShelfError>> {
        let shelf = self.clone();
        Box::pin(async move {
            let done = tasks::blocking(move || call(&shelf)).await;
            done.unwrap_or_else(|error| {
                Err(ShelfError::Medium { what: "run".to_owned(), error: error.to_string() })
            })
        })
    }
}

const CORRUPT: &str = "corrupt";
const OWNERS: &str = "owners";

impl Shelf for DirectoryShelf {
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.beside(move |shelf| shelf.write(digest, &bytes))
    }

    fn note_hashed(&self, digest: Digest, bytes: Bytes) {
        let mut unread = self.unread.lock();
        unread.retain(|(known, _)| *known != digest);
        unread.extend((bytes.len() <= UNREAD_FILE_BYTES_MAX).then_some((digest, bytes)));
        if unread.len() > UNREAD_FILES_MAX {
            unread.pop_front();
        }
    }

    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>> {
        self.beside(move |shelf| shelf.read(digest))
    }

    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>> {
        self.beside(move |shelf| {
            let path = shelf.path(digest);
            match fs::metadata(&path) {
                Ok(file) => Ok(Some(file.len())),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(medium("look at", &path, &error)),
            }
        })
    }

    fn has(&self, digests: Vec<Digest>) -> BoxFuture<'_, Vec<bool>> {
        let found = self.beside(move |shelf| {
            let found = digests.into_iter().map(|digest| shelf.path(digest).try_exists());
            Ok(found.collect::<io::Result<_>>().unwrap_or_default())
        });
        Box::pin(async move { found.await.unwrap_or_default() })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>> {
        self.beside(DirectoryShelf::listed)
    }

    fn list_corrupt(&self) -> BoxFuture<'_, Result<BTreeSet<Digest>, ShelfError>> {
        self.beside(DirectoryShelf::corrupt_files)
    }

    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.beside(move |shelf| shelf.drop_file(digest))
    }

    fn flush_deletions(&self) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.beside(DirectoryShelf::flush_directories)
    }

    fn owners(&self, digest: Digest) -> BoxFuture<'_, Result<BTreeSet<String>, ShelfError>> {
        self.beside(move |shelf| {
            let owners = shelf.read_owners(digest);
            owners.map_err(|error| medium("list", &shelf.owners_path(digest), &error))
        })
    }

    fn set_owners(
        &self,
        digest: Digest,
        owners: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.beside(move |shelf| {
            let written = shelf.write_owners(digest, &owners);
            written.map_err(|error| medium("write", &shelf.owners_path(digest), &error))
        })
    }

    fn space(&self) -> BoxFuture<'_, Option<(u64, u64)>> {
        let disk = self.beside(|shelf| Ok(rustix::fs::statvfs(&*shelf.directory).ok()));
        Box::pin(async move {
            // Some network file systems report no size.
            let disk = disk.await.ok()?.filter(|disk| disk.f_blocks > 0)?;
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            Some((bytes(disk.f_bavail), bytes(disk.f_blocks)))
        })
    }
}

fn if_present(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn touch(path: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).open(path)?.set_modified(SystemTime::now())
}

fn medium(verb: &str, path: &Path, error: &io::Error) -> ShelfError {
    ShelfError::Medium {
        what: format!("cannot {verb} {}", path.display()),
        error: error.to_string(),
    }
}
