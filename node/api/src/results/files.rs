//! Reads the files of a workflow's result, which may be [packed](atelier_workflow::packing).

use super::{CHUNK_BYTES, Results};
use crate::comfy::cache::Cache;
use crate::messages::{comfy as text, errors};
use crate::{RequestContext, convert};
use atelier_artifacts::ARTIFACT_BYTES_MAX;
use atelier_state::Job;
use atelier_workflow::Manifest;
use atelier_workflow::packing::{PART_BYTES, PackedFile};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tonic::{Code, Status};

/// The last two parts that were read. A part may hold hundreds of frames, each with its own request.
pub(super) type Parts = Cache<String, Arc<OnceCell<Bytes>>, { 5 * PART_BYTES as usize / 2 }>;

/// A file of a job that its caller may see.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ResultFile {
    /// Of its content.
    pub digest: String,
    /// Its size.
    pub bytes: u64,
    /// Its place in the parts, which have these digests.
    packed: Option<(PackedFile, Vec<String>)>,
}

impl ResultFile {
    /// Returns a file of a result, given the digest and the size of each of the job's files.
    pub fn of(manifest: &Manifest, stored: Vec<(String, u64)>, index: usize) -> Option<ResultFile> {
        if manifest.packed.is_empty() {
            let (digest, bytes) = stored.into_iter().nth(index)?;
            return Some(ResultFile { digest, bytes, packed: None });
        }
        let file = manifest.packed.get(index)?.clone();
        let parts = stored.into_iter().map(|(digest, _)| digest).collect();
        Some(ResultFile {
            digest: file.digest.clone(),
            bytes: file.bytes,
            packed: Some((file, parts)),
        })
    }

    pub(crate) fn of_job(job: &Job, manifest: &Manifest, index: usize) -> Option<ResultFile> {
        let stored = job.files().iter().map(|file| (file.digest.to_string(), file.bytes));
        ResultFile::of(manifest, stored.collect(), index)
    }

    /// Returns its media type if it is packed, and so has to be streamed.
    pub fn packed_type(&self) -> Option<&str> {
        self.packed.as_ref().map(|(file, _)| &*file.media_type)
    }

    /// Returns the memory that reading it takes.
    pub fn memory_bytes(&self) -> u64 {
        if self.packed.is_some() { PART_BYTES } else { self.bytes }
    }
}

impl Results {
    /// Reads a whole file. The transport reserves the response budget.
    ///
    /// # Errors
    /// As [`Results::read_artifact`]; INVALID_ARGUMENT if it is larger than an artifact.
    pub async fn read_whole(
        self: &Arc<Self>,
        context: &RequestContext,
        file: &ResultFile,
    ) -> Result<Bytes, Status> {
        if file.packed.is_none() {
            return self.read_artifact(context, &file.digest).await;
        }
        if file.bytes > ARTIFACT_BYTES_MAX as u64 {
            return Err(
                text::file_only_downloadable(ARTIFACT_BYTES_MAX).status(Code::InvalidArgument)
            );
        }
        let chunks: Vec<Bytes> =
            self.read_packed(context, file, 0..file.bytes).try_collect().await?;
        Ok(chunks.concat().into())
    }

    /// Streams a range of a packed file, and holds one part at a time.
    pub fn read_packed(
        self: &Arc<Self>,
        context: &RequestContext,
        file: &ResultFile,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, Status>> {
        let pieces = file.packed.iter().flat_map(|(file, parts)| {
            let with_digest = |(part, range)| (parts.get(part).cloned().unwrap_or_default(), range);
            file.pieces(range.clone()).into_iter().map(with_digest)
        });
        let (results, context) = (self.clone(), context.clone());
        let read = move |(digest, range): (String, Range<usize>)| {
            let (results, context) = (results.clone(), context.clone());
            async move {
                let part = results.part(&context, &digest).await?;
                if part.len() < range.end {
                    return Err(errors::image_lost(digest).status(Code::DataLoss));
                }
                let end = range.end;
                let chunk = move |start: usize| Ok(part.slice(start..end.min(start + CHUNK_BYTES)));
                Ok(stream::iter(range.step_by(CHUNK_BYTES).map(chunk)))
            }
        };
        stream::iter(Vec::from_iter(pieces)).then(read).try_flatten().boxed()
    }

    async fn part(&self, context: &RequestContext, digest: &String) -> Result<Bytes, Status> {
        self.check_not_erased(context, convert::digest(digest)?).await?;
        let cell = self.parts.get(digest).unwrap_or_default();
        self.parts.insert(digest.clone(), cell.clone(), PART_BYTES as usize);
        cell.get_or_try_init(|| self.read_artifact(context, digest)).await.cloned()
    }
}
