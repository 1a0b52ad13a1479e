//! Reads the stored request of a workflow, and the manifest of its result.

use super::{ResultFile, Results};
use crate::comfy::cache::Cache;
use crate::error::not_fetched;
use crate::messages::pools as text;
use crate::{RequestContext, convert};
use atelier_proto::client::v1 as wire;
use atelier_state::{Digest, Job};
use atelier_workflow::{MANIFEST_BYTES_MAX, Manifest};
use bytes::Bytes;
use std::sync::Arc;
use tonic::{Code, Status};

/// Memory of the cached manifests. Filled by clients that poll; at the limit, entries are evicted.
const CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Parsed manifests by digest.
pub(crate) type Manifests = Cache<Digest, Arc<Manifest>, CACHE_BYTES_MAX>;

impl Results {
    /// Returns the manifest of a workflow, which names as many files as the job has. The caller has
    /// checked that it may see the job.
    ///
    /// # Errors
    /// NOT_FOUND unless the job is a workflow that has succeeded, and DATA_LOSS if its worker
    /// stored an invalid manifest.
    pub async fn manifest_of(&self, job: &Job) -> Result<Arc<Manifest>, Status> {
        let missing = || text::workflow_without_outputs(job.id()).status(Code::NotFound);
        let invalid = || text::workflow_manifest_invalid(job.id()).status(Code::DataLoss);
        let stored = job.manifest().ok_or_else(missing)?;
        if stored.bytes > MANIFEST_BYTES_MAX as u64 {
            return Err(invalid());
        }
        let manifest = match self.manifests.get(&stored.digest) {
            Some(manifest) => Some(manifest),
            None => {
                let json = self.artifacts.fetch(stored.digest).await.map_err(not_fetched)?;
                self.parse_manifest(stored.digest, json).await?
            }
        };
        manifest.filter(|it| it.files.len() == job.files().len()).ok_or_else(invalid)
    }

    /// Returns a file of a workflow that the caller has read, and that may have been purged since;
    /// `None` if it has no such file.
    ///
    /// # Errors
    /// As [`Results::read_artifact`].
    pub async fn result_file(
        &self,
        context: &RequestContext,
        job: &wire::Job,
        index: usize,
    ) -> Result<Option<ResultFile>, Status> {
        let name = job.workflow.as_ref().map_or("", |workflow| &workflow.manifest);
        let Ok(digest) = name.parse() else { return Ok(None) };
        let manifest = match self.manifests.get(&digest) {
            Some(manifest) => Some(manifest),
            None => self.parse_manifest(digest, self.read_artifact(context, name).await?).await?,
        };
        let stored = job.artifacts.iter().map(|file| (file.digest.clone(), file.bytes));
        Ok(manifest.and_then(|manifest| ResultFile::of(&manifest, stored.collect(), index)))
    }

    async fn parse_manifest(
        &self,
        digest: Digest,
        json: Bytes,
    ) -> Result<Option<Arc<Manifest>>, Status> {
        let parse = move || Ok(Manifest::parse(&json).map(|it| (Arc::new(it), weight_of(&json))));
        let Ok((manifest, weight)) = self.requests.beside(parse).await? else { return Ok(None) };
        self.manifests.insert(digest, manifest.clone(), weight);
        Ok(Some(manifest))
    }

    /// Returns the stored request of a workflow that the caller has read.
    ///
    /// # Errors
    /// As [`Results::read_artifact`].
    pub async fn read_workflow_request(
        &self,
        context: &RequestContext,
        workflow: &wire::Workflow,
    ) -> Result<Bytes, Status> {
        let digest = convert::digest(&workflow.request)?;
        self.check_not_erased(context, digest).await?;

        // Access by digest would search all jobs for one that names it.
        match self.artifacts.fetch(digest).await {
            Ok(request) => Ok(request),
            Err(_) => self.read_artifact(context, &workflow.request).await,
        }
    }
}

/// Estimates the memory of parsed JSON: an object takes a tree node, and a list has spare capacity.
fn weight_of(json: &[u8]) -> usize {
    let weight = |byte: &u8| match byte {
        b'{' => 640,
        b'[' | b',' => 128,
        _ => 1,
    };
    json.iter().map(weight).sum()
}
