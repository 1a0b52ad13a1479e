//! Reads and hashes local files piece by piece, and detects that one has changed.

use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use atelier_proto::client::v1 as wire;
use atelier_proto::pieces::{self, FILE_BYTES_MAX};
use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::{PIECES_IN_FLIGHT, UploadError, UploadProgress, UploadStage};

/// A file, and its length and modification time when it was first seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LocalFile {
    path: Arc<Path>,
    stamp: Stamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    bytes: u64,
    modified: Option<SystemTime>,
}

impl Stamp {
    fn of(metadata: &Metadata) -> Self {
        Self { bytes: metadata.len(), modified: metadata.modified().ok() }
    }
}

/// A file with its hashes.
#[derive(Clone, Debug)]
pub(super) struct HashedFile {
    pub(super) file: LocalFile,
    pub(super) digest: String,
    pub(super) outline: Bytes,
}

impl HashedFile {
    pub(super) fn bytes(&self) -> u64 {
        self.file.bytes()
    }

    pub(super) fn blob(&self) -> wire::Blob {
        wire::Blob { digest: self.digest.clone(), bytes: self.bytes() }
    }
}

/// Hashes files and returns them in the same order. A file that is listed twice is read once.
pub(super) async fn hash_all(
    files: Vec<LocalFile>,
    on_progress: &mut impl FnMut(UploadProgress),
) -> Result<Vec<HashedFile>, UploadError> {
    let distinct = (0..files.len()).filter(|at| !files[..*at].contains(&files[*at]));
    let total_bytes = distinct.map(|at| files[at].bytes()).sum();
    let mut progress = UploadProgress { stage: UploadStage::Hashing, bytes: 0, total_bytes };
    on_progress(progress);
    let mut hashed: Vec<HashedFile> = Vec::new();
    for file in files {
        if let Some(known) = hashed.iter().find(|known| known.file == file).cloned() {
            hashed.push(known);
            continue;
        }
        let (bytes, reader) = (file.bytes(), file.clone());
        let mut hashes = stream::iter(0..pieces::count(bytes))
            .map(move |piece| reader.clone().hash(piece))
            .buffered(PIECES_IN_FLIGHT);
        let mut outline = Vec::new();
        while let Some(next) = hashes.next().await {
            let (hash, piece_bytes) = next?;
            outline.extend(hash);
            progress.bytes += piece_bytes;
            on_progress(progress);
        }
        let digest = pieces::digest(bytes, &outline).expect("the outline has every piece");
        let digest = blake3::Hash::from(digest).to_hex().to_string();
        hashed.push(HashedFile { file, digest, outline: outline.into() });
    }
    Ok(hashed)
}

impl LocalFile {
    pub(super) async fn open(path: &Path) -> Result<Self, UploadError> {
        let unreadable = |source| UploadError::Read { path: path.to_owned(), source };
        let metadata = tokio::fs::metadata(path).await.map_err(unreadable)?;
        if !metadata.is_file() {
            return Err(unreadable(io::Error::other("it is not a regular file")));
        }
        if metadata.len() > FILE_BYTES_MAX {
            let why = format!("it exceeds the limit of {} GiB", FILE_BYTES_MAX >> 30);
            return Err(unreadable(io::Error::other(why)));
        }
        Ok(Self { path: path.into(), stamp: Stamp::of(&metadata) })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.stamp.bytes
    }

    pub(super) fn changed(&self) -> UploadError {
        UploadError::Changed { path: PathBuf::from(&*self.path) }
    }

    pub(super) async fn check_unchanged(self) -> Result<(), UploadError> {
        self.blocking(|_| Ok(())).await
    }

    pub(super) async fn read(self, piece: u32) -> Result<Vec<u8>, UploadError> {
        self.blocking(move |file| file.read_piece(piece)).await
    }

    /// Returns a piece's hash and length.
    async fn hash(self, piece: u32) -> Result<(pieces::Hash, u64), UploadError> {
        self.blocking(move |file| {
            let data = file.read_piece(piece)?;
            let hash = pieces::hash(file.bytes(), piece, &data).expect("a whole piece was read");
            Ok((hash, data.len() as u64))
        })
        .await
    }

    fn read_piece(&self, piece: u32) -> io::Result<Vec<u8>> {
        let range = pieces::range(self.bytes(), piece);
        let mut data = vec![0; (range.end - range.start) as usize];
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(range.start))?;
        file.read_exact(&mut data)?;
        Ok(data)
    }

    /// Runs `work` off the runtime. Its result counts only if the file is unchanged afterwards.
    async fn blocking<T: Send + 'static>(
        self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> Result<T, UploadError> {
        let path = Arc::clone(&self.path);
        let task = tokio::task::spawn_blocking(move || {
            let result = work(&self);
            if self.path.metadata().ok().as_ref().map(Stamp::of) != Some(self.stamp) {
                return Err(self.changed());
            }
            result.map_err(|source| UploadError::Read { path: self.path.to_path_buf(), source })
        });
        task.await.unwrap_or_else(|error| {
            Err(UploadError::Read { path: path.to_path_buf(), source: error.into() })
        })
    }
}
