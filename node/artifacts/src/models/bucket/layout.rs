//! The names and formats of the objects, and how they are read and checked.

use super::BucketError;
use crate::models::blocking;
use crate::models::hashing::{is_outline, is_piece};
use atelier_ports::blobs::{BLOB_PIECE_BYTES, BlobStore};
use atelier_proto::pieces;
use atelier_state::job::Digest;
use atelier_state::registry::{Blob, Manifest, VariantOrigin, Version, VersionId};
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;

pub(super) const VERSIONS: &str = "models/versions";
const FILES: &str = "models/blobs";
/// A stored piece consists of this many chunks, the pieces that an outline has a hash for.
const CHUNKS_PER_PIECE: u32 = (BLOB_PIECE_BYTES as u64 / pieces::PIECE_BYTES) as u32;

/// One object of a file.
#[derive(Clone, Copy)]
pub(super) struct Piece {
    pub(super) blob: Blob,
    number: u32,
}

impl Piece {
    /// Lists a file's pieces. An empty file has one.
    pub(super) fn all(blob: Blob) -> Vec<Piece> {
        let count = pieces::count(blob.bytes).div_ceil(CHUNKS_PER_PIECE);
        (0..count).map(|number| Piece { blob, number }).collect()
    }

    pub(super) fn name(self) -> String {
        format!("{FILES}/{}/{}", self.blob.digest, self.number)
    }

    pub(super) fn chunks(self) -> Range<u32> {
        let first = self.number * CHUNKS_PER_PIECE;
        first..(first + CHUNKS_PER_PIECE).min(pieces::count(self.blob.bytes))
    }

    pub(super) fn bytes(self) -> u64 {
        let piece_bytes = BLOB_PIECE_BYTES as u64;
        (self.blob.bytes - u64::from(self.number) * piece_bytes).min(piece_bytes)
    }

    /// Reads the piece, checks it against a verified outline, and returns its numbered chunks.
    pub(super) async fn read(
        self,
        bucket: &dyn BlobStore,
        outline: &Bytes,
    ) -> Result<Vec<(u32, Bytes)>, BucketError> {
        let (mut data, outline) = (get(bucket, &self.name()).await?, outline.clone());
        if data.len() as u64 != self.bytes() {
            return Err(damaged(bucket, &self.name()));
        }
        let check = move |number| {
            let chunk = data.split_to(data.len().min(pieces::PIECE_BYTES as usize));
            is_piece(self.blob, &outline, number, &chunk).then_some((number, chunk))
        };
        let chunks: Option<_> = blocking(move || self.chunks().map(check).collect()).await;
        chunks.ok_or_else(|| damaged(bucket, &self.name()))
    }
}

/// The sizes of all stored objects of files, by name.
pub(super) struct Listing(BTreeMap<String, u64>);

impl Listing {
    pub(super) async fn read(bucket: &dyn BlobStore) -> Result<Listing, BucketError> {
        Ok(Listing(bucket.list(FILES).await?.into_iter().map(|it| (it.name, it.bytes)).collect()))
    }

    pub(super) fn size(&self, name: &str) -> Option<u64> {
        self.0.get(name).copied()
    }
}

pub(super) fn done_name(blob: Blob) -> String {
    format!("{FILES}/{}/done", blob.digest)
}

pub(super) fn encode_done(blob: Blob, outline: &[u8]) -> Bytes {
    let hashes: Vec<_> = outline.as_chunks().0.iter().map(|it| Digest(*it).to_string()).collect();
    json!({ "bytes": blob.bytes, "outline": hashes }).to_string().into()
}

/// Reads a file's outline from `done`, and checks it against the file's digest.
pub(super) async fn read_outline(bucket: &dyn BlobStore, blob: Blob) -> Result<Bytes, BucketError> {
    let text = get(bucket, &done_name(blob)).await?;
    let decode = move || {
        let done: Value = serde_json::from_slice(&text).ok()?;
        let hashes: Option<Vec<_>> = done["outline"].as_array()?.iter().map(digest).collect();
        let outline: Bytes = hashes?.into_iter().flat_map(|hash| hash.0).collect();
        is_outline(blob, &outline).then_some(outline)
    };
    blocking(decode).await.ok_or_else(|| damaged(bucket, &done_name(blob)))
}

pub(super) fn version_name(id: VersionId) -> String {
    format!("{VERSIONS}/{id}.json")
}

pub(super) fn encode_version(Version { name, manifest, .. }: &Version) -> Bytes {
    let file = |(path, Blob { digest, bytes }): (&String, &Blob)| json!({ "path": path, "digest": digest.to_string(), "bytes": bytes });
    let files: Vec<_> = manifest.files().iter().map(file).collect();
    let mut version = json!({ "name": name, "family": manifest.family(), "files": files });
    if let Some(origin) = manifest.variant_origin() {
        version["variant_origin"] = origin.code().into();
    }
    format!("{version:#}\n").into()
}

/// Returns a version's name and manifest; `None` if the text is not a version.
pub(super) fn decode_version(text: &[u8]) -> Option<(String, Manifest)> {
    let version: Value = serde_json::from_slice(text).ok()?;
    let file = |file: &Value| {
        let bytes = file["bytes"].as_u64().filter(|bytes| *bytes <= pieces::FILE_BYTES_MAX)?;
        Some((file["path"].as_str()?.to_owned(), Blob { digest: digest(&file["digest"])?, bytes }))
    };
    let files: Option<Vec<_>> = version["files"].as_array()?.iter().map(file).collect();
    let manifest = Manifest::new(version["family"].as_str()?, files?).ok()?;
    let origin = version["variant_origin"].as_str().and_then(VariantOrigin::from_code);
    Some((version["name"].as_str()?.to_owned(), manifest.with_variant_origin(origin)))
}

fn digest(text: &Value) -> Option<Digest> {
    text.as_str()?.parse().ok()
}

pub(super) async fn get(bucket: &dyn BlobStore, name: &str) -> Result<Bytes, BucketError> {
    bucket.get(name).await?.ok_or_else(|| missing(bucket, name))
}

pub(super) fn missing(bucket: &dyn BlobStore, name: &str) -> BucketError {
    BucketError::Missing(crate::archive::url(bucket, name))
}

pub(super) fn damaged(bucket: &dyn BlobStore, name: &str) -> BucketError {
    BucketError::Damaged(crate::archive::url(bucket, name))
}
