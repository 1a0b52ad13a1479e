//! Assembles a file from pieces that arrive in any order.
//!
//! Which pieces have arrived is kept in memory only; after a restart, hashing finds them again.

use super::blocking;
use super::hashing::{is_piece, read_range};
use super::store::{Store, remove};
use atelier_engine::model_files::FileStamp;
use atelier_files::atomic::{self, Durability};
use atelier_proto::pieces;
use atelier_state::job::Digest;
use atelier_state::registry::Blob;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Pieces between two flushes (32 MiB), so that Raft's fsync never waits behind gigabytes.
pub(super) const FLUSH_PIECES: usize = 8;
/// Partial files in memory, which abandoned uploads fill. Beyond it, one must be begun again.
const PARTIALS_MAX: usize = 512;

/// A file that is being assembled.
pub(super) struct Partial {
    pub(super) blob: Blob,
    outline: Bytes,
    missing: Mutex<BTreeSet<u32>>,
}

/// Why a piece was not written.
pub(super) enum PieceError {
    /// It does not match the outline.
    Damaged,
    /// The partial file was deleted or replaced; begin again.
    Abandoned,
    Disk(io::Error),
}

impl Partial {
    pub(super) fn missing(&self) -> Vec<u32> {
        self.missing.lock().iter().copied().collect()
    }

    /// Returns about how many bytes have arrived.
    pub(super) fn bytes(&self) -> u64 {
        self.blob.bytes.saturating_sub(self.missing.lock().len() as u64 * pieces::PIECE_BYTES)
    }
}

impl Store {
    /// Starts or resumes a file with a checked outline. No piece is missing if the file is here.
    pub(super) async fn begin(
        self: &Arc<Self>,
        blob: Blob,
        outline: Bytes,
    ) -> io::Result<Arc<Partial>> {
        self.locked(blob.digest, move |store| store.open_partial(blob, outline)).await
    }

    pub(super) fn open_partial(&self, blob: Blob, outline: Bytes) -> io::Result<Arc<Partial>> {
        if self.check(blob) {
            return Ok(Arc::new(Partial { blob, outline, missing: Mutex::default() }));
        }
        self.create_folders()?;
        let path = self.partial_path(blob.digest);
        let known = self.partial(blob.digest).filter(|it| it.blob == blob && path.exists());
        let file =
            File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        file.set_modified(self.now())?;
        if let Some(partial) = known {
            return Ok(partial);
        }
        self.partials.lock().remove(&blob.digest);
        let missing = find_missing(&file, blob, &outline)?;
        let is_complete = missing.is_empty();
        let partial = Arc::new(Partial { blob, outline, missing: Mutex::new(missing) });
        if is_complete {
            self.complete(&partial, &file)?;
            return Ok(partial);
        }
        let mut partials = self.partials.lock();
        if partials.len() >= PARTIALS_MAX {
            partials.pop_first();
        }
        partials.insert(blob.digest, partial.clone());
        Ok(partial)
    }

    pub(super) fn partial(&self, digest: Digest) -> Option<Arc<Partial>> {
        self.partials.lock().get(&digest).cloned()
    }

    /// Checks and writes a piece. The last one moves the file into `blobs/`.
    pub(super) async fn put(
        self: &Arc<Self>,
        partial: &Arc<Partial>,
        piece: u32,
        data: Bytes,
    ) -> Result<(), PieceError> {
        let (it, hashed) = (partial.clone(), data.clone());
        if !blocking(move || is_piece(it.blob, &it.outline, piece, &hashed)).await {
            return Err(PieceError::Damaged);
        }
        let it = partial.clone();
        self.locked(partial.blob.digest, move |store| store.write_piece(&it, piece, &data)).await
    }

    fn write_piece(
        &self,
        partial: &Arc<Partial>,
        piece: u32,
        data: &[u8],
    ) -> Result<(), PieceError> {
        let digest = partial.blob.digest;
        if !self.partial(digest).is_some_and(|current| Arc::ptr_eq(&current, partial)) {
            return if self.check(partial.blob) { Ok(()) } else { Err(PieceError::Abandoned) };
        }
        if !partial.missing.lock().contains(&piece) {
            return Ok(());
        }
        let file = File::options().write(true).open(self.partial_path(digest));
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => PieceError::Abandoned,
            _ => PieceError::Disk(error),
        })?;
        self.write_and_flush(partial, &file, piece, data).map_err(|error| {
            // Frees a full disk. After another failure, what is on the disk is unknown.
            let _ = self.abandon(digest);
            PieceError::Disk(error)
        })
    }

    fn write_and_flush(
        &self,
        partial: &Partial,
        file: &File,
        piece: u32,
        data: &[u8],
    ) -> io::Result<()> {
        file.write_all_at(data, pieces::range(partial.blob.bytes, piece).start)?;
        let left = partial.missing.lock().len() - 1;
        match left {
            0 => self.complete(partial, file)?,
            _ if left.is_multiple_of(FLUSH_PIECES) => file.sync_data()?,
            _ => {}
        }
        release_cache(file);
        partial.missing.lock().remove(&piece);
        Ok(())
    }

    fn complete(&self, partial: &Partial, file: &File) -> io::Result<()> {
        let blob = partial.blob;
        // An earlier upload may have declared a greater length.
        file.set_len(blob.bytes)?;
        // Replaces a link, not its target.
        let path = self.blob_path(blob.digest);
        atomic::rename(file, &self.partial_path(blob.digest), &path, Durability::Full)?;

        self.record(blob, FileStamp::of(&file.metadata()?).modified_ns, &partial.outline)?;
        self.partials.lock().remove(&blob.digest);
        Ok(())
    }

    /// Deletes a partial file.
    pub(super) fn abandon(&self, digest: Digest) -> io::Result<()> {
        self.partials.lock().remove(&digest);
        remove(&self.partial_path(digest))
    }
}

fn find_missing(file: &File, blob: Blob, outline: &[u8]) -> io::Result<BTreeSet<u32>> {
    let (length, mut missing, mut data) = (file.metadata()?.len(), BTreeSet::new(), Vec::new());
    for piece in 0..pieces::count(blob.bytes) {
        let range = pieces::range(blob.bytes, piece);
        if range.end <= length {
            read_range(file, range, &mut data)?;
            if is_piece(blob, outline, piece, &data) {
                continue;
            }
        }
        missing.insert(piece);
    }
    Ok(missing)
}

/// Starts writing dirty pages, which makes the next flush short, and drops clean ones, which would
/// push the serving model out of the page cache.
#[cfg(target_os = "linux")]
pub(super) fn release_cache(file: &File) {
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn release_cache(_: &File) {}
