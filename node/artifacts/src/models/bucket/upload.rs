//! Uploads the objects that are missing or damaged.

use super::layout::{Listing, Piece, done_name, encode_done, encode_version, version_name};
use super::verify::inspect;
use super::{BucketError, PIECES_IN_FLIGHT, lora_files};
use crate::archive::url;
use crate::models::store::Store;
use crate::models::{Models, blocking};
use atelier_ports::blobs::BlobStore;
use atelier_state::State;
use atelier_state::registry::{Blob, Version};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// How often an object is written before a wrong read-back counts as damage.
const PUT_ATTEMPTS: usize = 5;

/// What an upload has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Uploaded {
    /// Files that were completed or repaired.
    pub files: u64,
    /// The size of the pieces that were sent.
    pub bytes: u64,
}

/// Uploads what the bucket lacks of every version, named or not, of every registered LoRA, and of
/// the LoRAs of unfinished jobs.
///
/// A file that this node lacks is fetched from a peer first.
///
/// # Errors
/// [`BucketError::Storage`] at once. [`BucketError::Local`] if no node can provide a file, after
/// all other files are uploaded.
///
/// # Cancel safety
/// The next call skips the pieces that have arrived.
pub async fn upload(
    models: &Models,
    bucket: &dyn BlobStore,
    state: &State,
) -> Result<Uploaded, BucketError> {
    synchronize(models, bucket, state, &state.registry().versions, false).await
}

/// Like [`upload`], for the LoRAs alone.
///
/// # Errors
/// As [`upload`].
pub async fn upload_loras(
    models: &Models,
    bucket: &dyn BlobStore,
    state: &State,
) -> Result<Uploaded, BucketError> {
    synchronize(models, bucket, state, &[], false).await
}

/// Counts the files that [`upload`] would have to upload.
///
/// # Errors
/// The storage fails.
pub async fn count_missing(bucket: &dyn BlobStore, state: &State) -> Result<usize, BucketError> {
    let listing = Listing::read(bucket).await?;
    let files = files_of(state, &state.registry().versions).await;
    Ok(files.into_iter().filter(|blob| listing.size(&done_name(*blob)).is_none()).count())
}

async fn files_of(state: &State, versions: &[Version]) -> BTreeSet<Blob> {
    let state = state.clone();
    let mut files = blocking(move || lora_files(&state)).await;
    files.extend(versions.iter().flat_map(|version| version.manifest.blobs()));
    files
}

/// Like [`upload`], but also reads every file back and replaces its damaged objects.
///
/// # Errors
/// As [`upload`].
pub async fn repair(
    models: &Models,
    bucket: &dyn BlobStore,
    state: &State,
) -> Result<Uploaded, BucketError> {
    synchronize(models, bucket, state, &state.registry().versions, true).await
}

async fn synchronize(
    models: &Models,
    bucket: &dyn BlobStore,
    state: &State,
    versions: &[Version],
    read_back: bool,
) -> Result<Uploaded, BucketError> {
    let files = files_of(state, versions).await;
    let listing = Listing::read(bucket).await?;
    let (mut uploaded, mut failed) = (Uploaded::default(), BTreeMap::new());
    for blob in files {
        let Some(defects) = inspect(bucket, &listing, blob, read_back).await? else { continue };
        if let BucketError::Damaged(object) = &defects.first {
            tracing::warn!(object, "a model file in the bucket is damaged; uploading it again");
        }
        match upload_file(models, bucket, blob, &defects.pieces).await {
            Ok(()) => {
                uploaded.files += 1;
                uploaded.bytes += defects.pieces.iter().map(|piece| piece.bytes()).sum::<u64>();
            }
            Err(error @ BucketError::Local(_)) => drop(failed.insert(blob, error)),
            Err(error) => return Err(error),
        }
    }
    for version in versions {
        if !version.manifest.files().values().any(|blob| failed.contains_key(blob)) {
            upload_version(bucket, version).await?;
        }
    }
    failed.into_values().next().map_or(Ok(uploaded), Err)
}

async fn upload_file(
    models: &Models,
    bucket: &dyn BlobStore,
    blob: Blob,
    pieces: &[Piece],
) -> Result<(), BucketError> {
    models.fetch_missing(BTreeSet::from([blob])).await?;
    let outline = models.store.locked(blob.digest, move |store| store.outline(blob)).await;
    let outline = outline.ok_or_else(|| changed(blob))?;
    stream::iter(pieces.to_vec())
        .map(|piece| upload_piece(models, bucket, piece))
        .buffer_unordered(PIECES_IN_FLIGHT)
        .try_collect::<()>()
        .await?;
    put_verified(bucket, &done_name(blob), encode_done(blob, &outline)).await
}

async fn upload_piece(
    models: &Models,
    bucket: &dyn BlobStore,
    piece: Piece,
) -> Result<(), BucketError> {
    let data = models.store.locked(piece.blob.digest, move |store| read(store, piece)).await?;
    put_verified(bucket, &piece.name(), data).await
}

/// Stores an object and reads it back, because later backups rely on it without reading it.
///
/// Two writers may store an encrypted image at once, with different bytes. The other one then
/// relies on the object, so a mismatch is written again before it counts as damage.
///
/// # Errors
/// [`BucketError::Storage`], or [`BucketError::Damaged`] after the wrong object was deleted.
pub async fn put_verified(
    bucket: &dyn BlobStore,
    name: &str,
    data: Bytes,
) -> Result<(), BucketError> {
    for _ in 0..PUT_ATTEMPTS {
        bucket.put(name, data.clone()).await?;
        if bucket.get(name).await?.as_ref() == Some(&data) {
            return Ok(());
        }
    }
    bucket.delete(name).await?;
    Err(BucketError::Damaged(url(bucket, name)))
}

/// Reads a piece and checks it, so that a damaged local file never reaches the bucket. Blocks.
fn read(store: &Store, piece: Piece) -> Result<Bytes, BucketError> {
    let mut data = Vec::with_capacity(piece.bytes() as usize);
    for chunk in piece.chunks() {
        let chunk = store.verified_piece(piece.blob, chunk).map_err(|error| {
            let path = store.blob_path(piece.blob.digest);
            BucketError::Local(format!("cannot read {}: {error}; check the disk", path.display()))
        })?;
        data.extend_from_slice(&chunk.ok_or_else(|| changed(piece.blob))?);
    }
    Ok(data.into())
}

async fn upload_version(bucket: &dyn BlobStore, version: &Version) -> Result<(), BucketError> {
    let (name, text) = (version_name(version.manifest.id()), encode_version(version));
    if bucket.get(&name).await?.as_ref() != Some(&text) {
        bucket.put(&name, text).await?;
    }
    Ok(())
}

fn changed(blob: Blob) -> BucketError {
    BucketError::Local(format!(
        "the model file {:.12} is damaged or was replaced on this node; the next backup fetches it \
         from another node",
        blob.digest
    ))
}
