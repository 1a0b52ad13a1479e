//! Receives files from a client, piece by piece.

use super::hashing::is_outline;
use super::partial::PieceError;
use super::{Models, blocking};
use atelier_proto::pieces::{self, FILE_BYTES_MAX};
use atelier_state::job::Digest;
use atelier_state::limits::MANIFEST_FILES_MAX;
use atelier_state::registry::Blob;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;

/// Why an upload was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UploadError {
    /// The request is malformed; retrying does not help.
    #[error("{0}")]
    Invalid(String),
    /// This node has no such upload, for example after a restart.
    #[error("the upload was not begun on this node; begin it again to resume")]
    NotBegun,
    /// The piece does not match the outline.
    #[error(
        "the piece does not match its hash; if the file changed during the upload, add it again"
    )]
    DamagedPiece,
    /// Too little space, or a write failed.
    #[error("{0}")]
    Disk(String),
}

impl Models {
    /// Starts or resumes the upload of files, each with its outline, and returns the pieces that
    /// each one lacks.
    ///
    /// # Errors
    /// [`UploadError::Invalid`] or [`UploadError::Disk`].
    pub async fn begin_upload(
        &self,
        files: Vec<(Blob, Bytes)>,
    ) -> Result<Vec<Vec<u32>>, UploadError> {
        let files = blocking(move || validate(&files).map(|()| files)).await?;
        self.store.uploading().extend(files.iter().map(|(blob, _)| blob.digest));
        let blobs = files.iter().map(|(blob, _)| *blob).collect();
        self.store.prepare(blobs).await.map_err(|error| UploadError::Disk(error.detail))?;
        let mut missing = Vec::new();
        for (blob, outline) in files {
            let partial = self.store.begin(blob, outline).await;
            missing.push(partial.map_err(|error| self.upload_failed(&error))?.missing());
        }
        Ok(missing)
    }

    /// Stores a piece; the last one completes the file. Repeating a piece succeeds.
    ///
    /// # Errors
    /// As the variants of [`UploadError`] say.
    pub async fn put_piece(
        &self,
        digest: Digest,
        piece: u32,
        data: Bytes,
    ) -> Result<(), UploadError> {
        let Some(partial) = self.store.partial(digest) else {
            let stamp = self.store.run(move |store| store.reader(digest).stamp()).await;
            let blob = Blob { digest, bytes: stamp.map_err(|_| UploadError::NotBegun)?.bytes };
            return if self.store.holds(blob).await { Ok(()) } else { Err(UploadError::NotBegun) };
        };
        let count = pieces::count(partial.blob.bytes);
        if piece >= count {
            return Err(UploadError::Invalid(format!(
                "expected a piece below {count}, got {piece}"
            )));
        }
        self.store.put(&partial, piece, data).await.map_err(|error| match error {
            PieceError::Damaged => UploadError::DamagedPiece,
            PieceError::Abandoned => UploadError::NotBegun,
            PieceError::Disk(error) => self.upload_failed(&error),
        })
    }

    fn upload_failed(&self, error: &io::Error) -> UploadError {
        UploadError::Disk(self.store.write_error(error).detail)
    }
}

fn validate(files: &[(Blob, Bytes)]) -> Result<(), UploadError> {
    if files.len() > MANIFEST_FILES_MAX {
        let text = format!("an upload has at most {MANIFEST_FILES_MAX} files, got {}", files.len());
        return Err(UploadError::Invalid(text));
    }
    let mut lengths = BTreeMap::new();
    for (blob @ Blob { digest, bytes }, outline) in files {
        let fault = if *bytes > FILE_BYTES_MAX {
            format!("has {bytes} bytes; at most {FILE_BYTES_MAX} are allowed")
        } else if !is_outline(*blob, outline) {
            "has an outline that does not match its digest and length".to_owned()
        } else if *lengths.entry(digest).or_insert(bytes) != bytes {
            "is listed with two lengths".to_owned()
        } else {
            continue;
        };
        return Err(UploadError::Invalid(format!("the file {digest:.12} {fault}")));
    }
    Ok(())
}
