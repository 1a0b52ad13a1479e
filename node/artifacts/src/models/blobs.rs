//! Complete files: whether they are intact, and their outlines and pieces.
//!
//! A record holds a file's length and modification time when its digest was last confirmed, then
//! its outline if that is known. Records are not flushed: without one, the file is hashed again.

use super::hashing::{STAT_TIMEOUT, hash_file, is_outline, is_piece};
use super::store::{Store, remove};
use atelier_proto::pieces;
use atelier_state::job::Digest;
use atelier_state::registry::Blob;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

const HEADER_BYTES: usize = 16;

impl Store {
    /// Returns the files that are absent or damaged. Hashes those that were modified.
    pub(super) async fn missing(self: &Arc<Self>, mut blobs: BTreeSet<Blob>) -> BTreeSet<Blob> {
        // Without the lock, which is held for minutes while an outline is computed.
        let doubtful = self.run(move |store| {
            blobs.retain(|blob| !store.is_unmodified(*blob));
            blobs
        });
        let mut missing = BTreeSet::new();
        for blob in doubtful.await {
            if !self.locked(blob.digest, move |store| store.check(blob)).await {
                missing.insert(blob);
            }
        }
        missing
    }

    pub(super) async fn holds(self: &Arc<Self>, blob: Blob) -> bool {
        self.missing(BTreeSet::from([blob])).await.is_empty()
    }

    /// Whether a file is here, hashing it if it was modified.
    pub(super) fn check(&self, blob: Blob) -> bool {
        self.is_unmodified(blob) || self.rehash(blob)
    }

    pub(super) fn is_unmodified(&self, blob: Blob) -> bool {
        let Ok(stamp) = self.reader(blob.digest).stamp() else { return false };
        let mut recorded = [0; HEADER_BYTES];
        let record = File::open(self.record_path(blob.digest));
        stamp.bytes == blob.bytes
            && record.and_then(|mut record| record.read_exact(&mut recorded)).is_ok()
            && recorded == header(stamp.bytes, stamp.modified_ns)
    }

    /// Hashes a file, and discards it if it is damaged. Returns whether it is intact.
    pub(super) fn rehash(&self, blob: Blob) -> bool {
        self.hash_outline(blob).is_some()
    }

    /// Returns a file's outline, which the first request computes for a borrowed file.
    pub(super) fn outline(&self, blob: Blob) -> Option<Bytes> {
        let record = Bytes::from(fs::read(self.record_path(blob.digest)).unwrap_or_default());
        let outline = record.slice(HEADER_BYTES.min(record.len())..);
        match self.is_unmodified(blob) && is_outline(blob, &outline) {
            true => Some(outline),
            false => self.hash_outline(blob),
        }
    }

    fn hash_outline(&self, blob: Blob) -> Option<Bytes> {
        let (digest, file) = (blob.digest, self.reader(blob.digest));
        // A file of another length is left alone, because the request may be what is wrong.
        if file.stamp().ok()?.bytes != blob.bytes {
            return None;
        }
        match hash_file(&file) {
            Ok(hashed) if hashed.blob == blob => {
                if let Err(error) = self.record(blob, hashed.stamp.modified_ns, &hashed.outline) {
                    tracing::warn!(%digest, %error, "cannot record a model file's hash");
                }
                return Some(hashed.outline);
            }
            Ok(_) => self.discard_damaged(digest),
            Err(error) => self.distrust(digest, &error),
        }
        None
    }

    /// Reads a piece and checks it. `None`: the file is not here, or was damaged and is discarded.
    pub(super) fn verified_piece(&self, blob: Blob, piece: u32) -> io::Result<Option<Vec<u8>>> {
        let Some(outline) = self.outline(blob) else { return Ok(None) };
        let data = self.read(blob.digest, pieces::range(blob.bytes, piece));
        let data = data.inspect_err(|error| self.distrust(blob.digest, error))?;
        if is_piece(blob, &outline, piece, &data) {
            return Ok(Some(data));
        }
        self.discard_damaged(blob.digest);
        Ok(None)
    }

    pub(super) fn read(&self, digest: Digest, range: Range<u64>) -> io::Result<Vec<u8>> {
        self.reader(digest).read(range, Vec::new())
    }

    /// Borrows a file that had this content at `modified`, unless the store has the content.
    pub(super) fn link(&self, blob: Blob, target: &Path, modified: SystemTime) -> io::Result<()> {
        let path = self.blob_path(blob.digest);
        if self.is_unmodified(blob) || !path.is_symlink() && self.rehash(blob) {
            return Ok(());
        }
        self.create_folders()?;
        // Resolved, so that the link survives when an operator repoints a link such as `current`.
        let target = self.borrowed.run(target, STAT_TIMEOUT, Path::canonicalize)?;
        if target.starts_with(self.directory.canonicalize()?) {
            return Ok(());
        }
        self.discard(blob.digest)?;
        std::os::unix::fs::symlink(target, path)?;
        let since = modified.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.record(blob, u64::try_from(since.as_nanos()).unwrap_or(u64::MAX), &[])
    }

    pub(super) fn record(&self, blob: Blob, modified_ns: u64, outline: &[u8]) -> io::Result<()> {
        self.create_folders()?;
        let record = [&header(blob.bytes, modified_ns), outline].concat();
        fs::write(self.record_path(blob.digest), record)
    }

    /// Whether a file is certainly not here. A borrowed one whose mount hangs may return.
    pub(super) fn is_absent(&self, digest: Digest) -> bool {
        self.reader(digest).stamp().is_err_and(|error| error.kind() != io::ErrorKind::TimedOut)
    }

    /// Deletes a file; of a borrowed file, only the link.
    pub(super) fn discard(&self, digest: Digest) -> io::Result<()> {
        remove(&self.record_path(digest))?;
        remove(&self.blob_path(digest))
    }

    fn discard_damaged(&self, digest: Digest) {
        let path = self.blob_path(digest);
        let path = fs::read_link(&path).unwrap_or(path);
        tracing::warn!(%digest, path = %path.display(), "model file is damaged or was replaced");
        if let Err(error) = self.discard(digest) {
            tracing::error!(%digest, %error, "cannot discard a damaged model file");
        }
    }

    /// Keeps an unreadable file, as the error may pass, but has it hashed before its next use.
    fn distrust(&self, digest: Digest, error: &io::Error) {
        tracing::warn!(%digest, %error, "cannot read a model file");
        let _ = remove(&self.record_path(digest));
    }
}

fn header(bytes: u64, modified_ns: u64) -> [u8; HEADER_BYTES] {
    (u128::from(modified_ns) << 64 | u128::from(bytes)).to_le_bytes()
}
