//! Finds missing and damaged objects.

use super::layout::{Listing, Piece, damaged, done_name, missing, read_outline};
use super::{BucketError, PIECES_IN_FLIGHT, files_in_use, lora_files};
use atelier_ports::blobs::BlobStore;
use atelier_state::State;
use atelier_state::registry::Blob;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;

/// What is wrong with one stored file.
pub(super) struct Defects {
    /// Names the first bad object.
    pub(super) first: BucketError,
    /// The pieces to upload. Empty if only `done` is bad.
    pub(super) pieces: Vec<Piece>,
}

/// Checks the files that [`download`](super::download) needs, and writes nothing. Compares their
/// sizes, or with `read_back` their content.
///
/// # Errors
/// The storage fails, or the error names the first missing or damaged object.
pub async fn verify(
    bucket: &dyn BlobStore,
    state: &State,
    read_back: bool,
) -> Result<(), BucketError> {
    verify_files(bucket, files_in_use(bucket, state).await?, read_back).await
}

/// As [`verify`], for the content of the LoRAs alone.
///
/// # Errors
/// As [`verify`].
pub async fn verify_loras(bucket: &dyn BlobStore, state: &State) -> Result<(), BucketError> {
    verify_files(bucket, lora_files(state), true).await
}

async fn verify_files(
    bucket: &dyn BlobStore,
    files: BTreeSet<Blob>,
    read_back: bool,
) -> Result<(), BucketError> {
    let listing = Listing::read(bucket).await?;
    for blob in files {
        if let Some(defects) = inspect(bucket, &listing, blob, read_back).await? {
            return Err(defects.first);
        }
    }
    Ok(())
}

/// Returns a file's defects, if it has any. Fails only if the storage does.
pub(super) async fn inspect(
    bucket: &dyn BlobStore,
    listing: &Listing,
    blob: Blob,
    read_back: bool,
) -> Result<Option<Defects>, BucketError> {
    let (mut first, mut outline, mut pieces) = (None, None, Vec::new());
    if read_back {
        match read_outline(bucket, blob).await {
            Ok(read) => outline = Some(read),
            Err(error @ BucketError::Storage(_)) => return Err(error),
            // Without the outline no piece can be confirmed.
            Err(first) => return Ok(Some(Defects { first, pieces: Piece::all(blob) })),
        }
    } else if listing.size(&done_name(blob)).is_none() {
        first = Some(missing(bucket, &done_name(blob)));
    }
    let mut checks = stream::iter(Piece::all(blob))
        .map(|piece| check(bucket, listing, piece, outline.as_ref()))
        .buffered(PIECES_IN_FLIGHT);
    while let Some(checked) = checks.next().await {
        match checked {
            Ok(()) => {}
            Err((_, error @ BucketError::Storage(_))) => return Err(error),
            Err((piece, error)) => {
                pieces.push(piece);
                first.get_or_insert(error);
            }
        }
    }
    Ok(first.map(|first| Defects { first, pieces }))
}

async fn check(
    bucket: &dyn BlobStore,
    listing: &Listing,
    piece: Piece,
    outline: Option<&Bytes>,
) -> Result<(), (Piece, BucketError)> {
    let checked = match (outline, listing.size(&piece.name())) {
        (Some(outline), _) => piece.read(bucket, outline).await.map(drop),
        (None, Some(bytes)) if bytes == piece.bytes() => Ok(()),
        (None, Some(_)) => Err(damaged(bucket, &piece.name())),
        (None, None) => Err(missing(bucket, &piece.name())),
    };
    checked.map_err(|error| (piece, error))
}
