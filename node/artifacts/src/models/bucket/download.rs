//! Downloads files into a model store.

use super::layout::{Piece, VERSIONS, damaged, decode_version, get, read_outline, version_name};
use super::{BucketError, PIECES_IN_FLIGHT, files_in_use, lora_files};
use crate::archive::url;
use crate::models::partial::{Partial, PieceError};
use crate::models::store::Store;
use atelier_net::system::SystemClock;
use atelier_ports::blobs::BlobStore;
use atelier_state::State;
use atelier_state::registry::{Blob, Manifest};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const ID_DIGITS_MIN: usize = 8;

/// Receives the bytes that are done and the total.
type Progress<'a> = &'a mut dyn FnMut(u64, u64);

/// Downloads the active version and the LoRAs into `models_dir`, `models` in a data directory.
/// Returns the active version's directory, which `--model` accepts.
///
/// Every piece is verified before it is written, and a repeated call resumes.
///
/// # Errors
/// The storage or the disk fails, or the error names a missing or damaged object.
pub async fn download(
    bucket: &dyn BlobStore,
    state: &State,
    models_dir: &Path,
) -> Result<Option<PathBuf>, BucketError> {
    let store = open(models_dir);
    download_files(bucket, &store, files_in_use(bucket, state).await?, |_, _| {}).await?;
    match state.registry().active_version() {
        Some(active) => link(&store, active.manifest.clone()).await.map(Some),
        None => Ok(None),
    }
}

/// Like [`download`], for the LoRAs alone.
///
/// # Errors
/// As [`download`].
pub async fn download_loras(
    bucket: &dyn BlobStore,
    state: &State,
    models_dir: &Path,
) -> Result<(), BucketError> {
    download_files(bucket, &open(models_dir), lora_files(state), |_, _| {}).await
}

/// Like [`download`], for one version.
///
/// # Errors
/// As [`download`].
pub async fn download_version(
    bucket: &dyn BlobStore,
    manifest: &Manifest,
    models_dir: &Path,
    progress: Progress<'_>,
) -> Result<PathBuf, BucketError> {
    let store = open(models_dir);
    download_files(bucket, &store, manifest.blobs(), progress).await?;
    link(&store, manifest.clone()).await
}

/// Finds an uploaded version by its name, or by at least 8 digits of its id.
///
/// # Errors
/// The storage fails, the version's object is damaged, or [`BucketError::UnknownVersion`], which
/// lists the versions.
pub async fn find_version(bucket: &dyn BlobStore, wanted: &str) -> Result<Manifest, BucketError> {
    let (mut found, mut all) = (Vec::new(), Vec::new());
    let prefix = format!("{VERSIONS}/{wanted}");
    for object in bucket.list(VERSIONS).await? {
        let has_id = wanted.len() >= ID_DIGITS_MIN && object.name.starts_with(&prefix);
        let version = decode_version(&get(bucket, &object.name).await?);
        match version.filter(|(_, manifest)| version_name(manifest.id()) == object.name) {
            Some((name, manifest)) => {
                all.push(format!("{:.12} {name}", manifest.id()).trim_end().to_owned());
                found.extend((has_id || !name.is_empty() && name == wanted).then_some(manifest));
            }
            None if has_id => return Err(damaged(bucket, &object.name)),
            None => {}
        }
    }
    let (place, all) = (url(bucket, VERSIONS), all.join(", "));
    Err(BucketError::UnknownVersion(match found.as_slice() {
        [manifest] => return Ok(manifest.clone()),
        [] if all.is_empty() => format!("{place} has no versions; check the URL, or make a backup"),
        [] => format!("{place} has no version {wanted:?}; it has {all}"),
        _ => format!("{place} has several versions {wanted:?}; give one of the ids: {all}"),
    }))
}

fn open(directory: &Path) -> Arc<Store> {
    let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    Arc::new(Store::new(directory, Arc::new(SystemClock::default())))
}

async fn link(store: &Arc<Store>, manifest: Manifest) -> Result<PathBuf, BucketError> {
    let linked = store.run(move |store| store.link_version(&manifest)).await;
    Ok(linked.map_err(|error| store.write_error(&error))?)
}

async fn download_files(
    bucket: &dyn BlobStore,
    store: &Arc<Store>,
    files: BTreeSet<Blob>,
    mut progress: impl FnMut(u64, u64),
) -> Result<(), BucketError> {
    let files = store.prepare(files).await?;
    let (mut done, total) = (0, files.iter().map(|blob| blob.bytes).sum());
    // One lost file must not cost the others.
    let mut result = Ok(());
    for blob in files {
        match download_file(bucket, store, blob, |bytes| progress(done + bytes, total)).await {
            Err(error @ (BucketError::Storage(_) | BucketError::Local(_))) => return Err(error),
            downloaded => result = result.and(downloaded),
        }
        done += blob.bytes;
    }
    result
}

pub(in crate::models) async fn download_file(
    bucket: &dyn BlobStore,
    store: &Arc<Store>,
    blob: Blob,
    mut progress: impl FnMut(u64),
) -> Result<(), BucketError> {
    let outline = read_outline(bucket, blob).await?;
    let partial = store.begin(blob, outline.clone()).await;
    let partial = partial.map_err(|error| store.write_error(&error))?;
    let missing: BTreeSet<u32> = partial.missing().into_iter().collect();
    let mut pieces = Piece::all(blob);
    pieces.retain(|piece| piece.chunks().any(|chunk| missing.contains(&chunk)));
    let mut downloads = stream::iter(pieces)
        .map(|piece| download_piece(bucket, store, &partial, &outline, piece))
        .buffer_unordered(PIECES_IN_FLIGHT);
    while let Some(downloaded) = downloads.next().await {
        downloaded?;
        progress(partial.bytes());
    }
    Ok(())
}

async fn download_piece(
    bucket: &dyn BlobStore,
    store: &Arc<Store>,
    partial: &Arc<Partial>,
    outline: &Bytes,
    piece: Piece,
) -> Result<(), BucketError> {
    for (chunk, data) in piece.read(bucket, outline).await? {
        store.put(partial, chunk, data).await.map_err(|error| match error {
            PieceError::Damaged => damaged(bucket, &piece.name()),
            PieceError::Abandoned => store.write_error(&io::ErrorKind::NotFound.into()).into(),
            PieceError::Disk(error) => store.write_error(&error).into(),
        })?;
    }
    Ok(())
}
