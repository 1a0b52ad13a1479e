//! Stores each segment of a snapshot as a file that is named by its digest.
//!
//! A file is written under its final name. A snapshot names it only after its sync, and a file that
//! no snapshot names is deleted before the next one is written. So a torn file is never read.

use atelier_ports::StoreError;
use atelier_ports::store::SegmentStore;
use atelier_state::Digest;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Files that wait for one sync. More unwritten data would delay the syncs of the log.
const UNSYNCED_MAX: usize = 8;
/// The temporary name of a replacement. No snapshot names it, so `retain` deletes what a crash leaves.
const SPARE: Digest = Digest([0; 32]);

/// The segments of one node.
pub(super) struct SegmentFiles {
    directory: PathBuf,
    sizes: Mutex<BTreeMap<Digest, u64>>,
    unsynced: Mutex<Vec<File>>,
}

impl SegmentFiles {
    /// Lists the files of a directory, which may not exist yet, and changes nothing.
    pub(super) fn open(directory: PathBuf) -> io::Result<SegmentFiles> {
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            entries => Some(entries?),
        };

        let mut sizes = BTreeMap::new();
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            if let Some(digest) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                sizes.insert(digest, entry.metadata()?.len());
            }
        }
        Ok(SegmentFiles { directory, sizes: Mutex::new(sizes), unsynced: Mutex::default() })
    }

    pub(super) fn bytes_on_disk(&self) -> u64 {
        lock(&self.sizes).values().sum()
    }

    fn write(&self, digest: Digest, bytes: &[u8]) -> io::Result<()> {
        if !self.directory.exists() {
            fs::create_dir(&self.directory)?;
        }
        // First, so that `retain` also deletes what a failed write leaves.
        lock(&self.sizes).insert(digest, bytes.len() as u64);
        let mut file = File::create(self.path(digest))?;
        file.write_all(bytes)?;

        let mut unsynced = lock(&self.unsynced);
        unsynced.push(file);
        if unsynced.len() >= UNSYNCED_MAX {
            unsynced.drain(..).try_for_each(|file| file.sync_all())?;
        }
        Ok(())
    }

    /// Replaces a file in one step: the current snapshot may name it, and it may be intact.
    fn replace(&self, digest: Digest, bytes: &[u8]) -> io::Result<()> {
        self.write(SPARE, bytes)?;
        File::open(self.path(SPARE))?.sync_all()?;
        fs::rename(self.path(SPARE), self.path(digest))?;
        lock(&self.sizes).remove(&SPARE);
        Ok(())
    }

    fn sync_directories(&self) -> io::Result<()> {
        let mut directories = self.directory.ancestors().take(2).filter(|it| Path::exists(it));
        directories.try_for_each(|directory| File::open(directory)?.sync_all())
    }

    fn path(&self, digest: Digest) -> PathBuf {
        self.directory.join(digest.to_string())
    }

    fn failed(&self, error: &io::Error) -> StoreError {
        StoreError::Io { place: self.directory.display().to_string(), reason: error.to_string() }
    }
}

impl SegmentStore for SegmentFiles {
    fn put(&self, digest: Digest, bytes: &[u8]) -> Result<(), StoreError> {
        // It is read back, because a file that has rotted would else stay in every later snapshot.
        let is_known = lock(&self.sizes).contains_key(&digest);
        let written = match is_known {
            true if fs::read(self.path(digest)).is_ok_and(|found| found == bytes) => Ok(()),
            true => self.replace(digest, bytes),
            false => self.write(digest, bytes),
        };
        written.map_err(|error| self.failed(&error))
    }

    fn sync(&self) -> Result<(), StoreError> {
        let synced = lock(&self.unsynced).drain(..).try_for_each(|file| file.sync_all());
        synced.and_then(|()| self.sync_directories()).map_err(|error| self.failed(&error))
    }

    fn get(&self, digest: Digest) -> Result<Option<Bytes>, StoreError> {
        match fs::read(self.path(digest)) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn retain(&self, kept: &BTreeSet<Digest>) -> Result<(), StoreError> {
        let others =
            Vec::from_iter(lock(&self.sizes).keys().copied().filter(|it| !kept.contains(it)));
        for digest in &others {
            match fs::remove_file(self.path(*digest)) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(self.failed(&error));
                }
                _ => lock(&self.sizes).remove(digest),
            };
        }
        if others.is_empty() { Ok(()) } else { self.sync() }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
