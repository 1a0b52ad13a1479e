//! Downloads one file into the cache: under a lock, resumable, and verified before it gets its name.

use std::fs::{self, File, TryLockError};
use std::io::{Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use atelier_files::atomic::{self, Durability};
use reqwest::StatusCode;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

use super::HubError;
use super::api::{Api, RemoteFile, described};
use super::cache::Repository;
use super::retry::Retries;

const PIECE_BYTES: usize = 1 << 20;
/// Between two attempts to take a lock that another process holds.
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// Receives the bytes of this file that are done. An error cancels the download.
type Progress<'a> = &'a mut dyn FnMut(u64) -> Result<(), HubError>;

/// Returns how much of a file is in the cache, finished or not.
pub(super) fn bytes_present(repository: &Repository, file: &RemoteFile) -> u64 {
    let found = repository.blob(file).metadata().or_else(|_| repository.partial(file).metadata());
    found.map_or(0, |metadata| metadata.len().min(file.size))
}

/// One file to get.
pub(super) struct Download<'a> {
    pub(super) api: &'a Api,
    pub(super) repository: &'a Repository,
    pub(super) commit: &'a str,
    pub(super) name: &'a str,
    pub(super) file: &'a RemoteFile,
}

impl Download<'_> {
    /// Makes sure that the file's blob exists.
    pub(super) fn run(&self, progress: Progress) -> Result<(), HubError> {
        let blob = self.repository.blob(self.file);
        if self.is_cached() {
            return Ok(());
        }
        let _lock = self.lock(progress)?;
        if self.is_cached() {
            return Ok(());
        }
        let path = self.repository.partial(self.file);
        let mut digest = String::new();
        // A mismatch may come from what a crash left on the disk, so it gets one fresh attempt.
        for _ in 0..2 {
            let mut partial = Partial::open(path.clone(), self.file, progress)?;
            self.fill(&mut partial, progress)?;
            digest = partial.hash.finish().as_ref().iter().map(|b| format!("{b:02x}")).collect();
            if digest == self.file.digest() {
                let stored = atomic::rename(&partial.file, &path, &blob, Durability::Contents);
                return stored.map_err(HubError::cache(&blob));
            }
            fs::remove_file(&path).map_err(HubError::cache(&path))?;
        }
        let (name, expected) = (self.name, self.file.digest());
        Err(HubError::Permanent(format!(
            "{name} arrived with the digest {digest}, expected {expected}; check the proxy or mirror (HF_ENDPOINT)"
        )))
    }

    pub(super) fn is_cached(&self) -> bool {
        self.repository.blob(self.file).metadata().is_ok_and(|found| found.len() == self.file.size)
    }

    /// Takes the blob's lock, and meanwhile reports the progress of the process that holds it.
    fn lock(&self, progress: Progress) -> Result<File, HubError> {
        let path = self.repository.lock(self.file);
        let lock = File::options().create(true).append(true).open(&path);
        let lock = lock.map_err(HubError::cache(&path))?;
        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(lock),
                Err(TryLockError::Error(error)) => return Err(HubError::Cache { path, error }),
                Err(TryLockError::WouldBlock) => {
                    progress(bytes_present(self.repository, self.file))?;
                    std::thread::sleep(LOCK_PAUSE);
                }
            }
        }
    }

    /// Receives the rest of the file, and retries as long as attempts get further.
    fn fill(&self, partial: &mut Partial, progress: Progress) -> Result<(), HubError> {
        let (mut retries, mut furthest) = (Retries::default(), partial.bytes);
        while partial.bytes < self.file.size {
            progress(partial.bytes)?;
            let received = self.receive(partial, progress);
            if partial.bytes > furthest {
                (retries, furthest) = (Retries::default(), partial.bytes);
            }
            received.or_else(|error| retries.wait_or_fail(error, || progress(partial.bytes)))?;
        }
        Ok(())
    }

    fn receive(&self, partial: &mut Partial, progress: Progress) -> Result<(), HubError> {
        let response = self.api.file(self.commit, self.name, partial.bytes)?;
        if response.status() != StatusCode::PARTIAL_CONTENT {
            partial.file.set_len(0).map_err(HubError::cache(&partial.path))?;
            (partial.bytes, partial.hash) = (0, hasher(self.file));
        }
        let mut body = response.take(self.file.size - partial.bytes);
        let mut piece = vec![0; PIECE_BYTES];
        let broken = |reason: String| {
            HubError::Transient(format!("the download of {} was interrupted: {reason}", self.name))
        };
        while partial.bytes < self.file.size {
            let count = body.read(&mut piece).map_err(|error| broken(described(error)))?;
            if count == 0 {
                return Err(broken("the response ended early".to_owned()));
            }
            partial.file.write_all(&piece[..count]).map_err(HubError::cache(&partial.path))?;
            partial.add(&piece[..count]);
            progress(partial.bytes)?;
        }
        Ok(())
    }
}

/// An unfinished blob, with the hash of what it holds.
struct Partial {
    path: PathBuf,
    file: File,
    bytes: u64,
    hash: Context,
}

impl Partial {
    /// Opens or creates it, and hashes what an earlier download left.
    fn open(path: PathBuf, remote: &RemoteFile, progress: Progress) -> Result<Partial, HubError> {
        let file = File::options().create(true).read(true).append(true).open(&path);
        let file = file.map_err(HubError::cache(&path))?;
        let mut partial = Partial { path, file, bytes: 0, hash: hasher(remote) };
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            let count = partial.file.read(&mut piece).map_err(HubError::cache(&partial.path))?;
            if count == 0 {
                return Ok(partial);
            }
            partial.add(&piece[..count]);
            progress(partial.bytes.min(remote.size))?;
        }
    }

    fn add(&mut self, piece: &[u8]) {
        self.hash.update(piece);
        self.bytes += piece.len() as u64;
    }
}

/// SHA-256 for an LFS file; for another one, Git's object hash, which covers a header too.
fn hasher(file: &RemoteFile) -> Context {
    if file.lfs_sha256.is_some() {
        return Context::new(&SHA256);
    }
    let mut hash = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    hash.update(format!("blob {}\0", file.size).as_bytes());
    hash
}
