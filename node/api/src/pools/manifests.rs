//! Reads the stored request of a workflow, and the manifest of its result.

use crate::error::not_fetched;
use crate::messages::pools as text;
use crate::{Gateway, RequestContext, convert};
use atelier_proto::client::v1 as wire;
use atelier_state::{Digest, Job};
use atelier_workflow::{MANIFEST_BYTES_MAX, Manifest};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tonic::{Code, Status};

/// Memory of the cached manifests. Filled by clients that poll; at the limit the oldest is dropped.
const CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Parsed manifests by digest.
#[derive(Default)]
pub(crate) struct Manifests(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    manifests: BTreeMap<Digest, Arc<Manifest>>,
    /// Each digest with its weight, the oldest first.
    order: VecDeque<(Digest, usize)>,
    bytes: usize,
}

impl Gateway {
    /// Returns the manifest of a workflow, which names as many files as the job has. The caller has
    /// checked that it may see the job.
    ///
    /// # Errors
    /// NOT_FOUND unless the job is a workflow that has succeeded, and DATA_LOSS if its worker stored
    /// an invalid manifest.
    pub async fn manifest_of(&self, job: &Job) -> Result<Arc<Manifest>, Status> {
        let missing = || text::workflow_without_outputs(job.id()).status(Code::NotFound);
        let invalid = || text::workflow_manifest_invalid(job.id()).status(Code::DataLoss);
        let stored = job.manifest().ok_or_else(missing)?;
        if stored.bytes > MANIFEST_BYTES_MAX as u64 {
            return Err(invalid());
        }
        let cached = self.manifests.lock().manifests.get(&stored.digest).cloned();
        let manifest = match cached {
            Some(manifest) => manifest,
            None => {
                let json = self.parts.artifacts.fetch(stored.digest).await.map_err(not_fetched)?;
                let parse = move || Ok(Manifest::parse(&json).map(|it| (it, weight_of(&json))));
                let (manifest, weight) = self.beside(parse).await?.map_err(|_| invalid())?;
                let manifest = Arc::new(manifest);
                self.manifests.lock().insert(stored.digest, manifest.clone(), weight);
                manifest
            }
        };
        (manifest.files.len() == job.files().len()).then_some(manifest).ok_or_else(invalid)
    }

    /// Returns the stored request of a workflow that the caller has read.
    ///
    /// # Errors
    /// As [`Gateway::read_artifact`].
    pub async fn read_workflow_request(
        &self,
        context: &RequestContext,
        workflow: &wire::Workflow,
    ) -> Result<Bytes, Status> {
        // Access by digest would search all jobs for one that names it.
        match self.parts.artifacts.fetch(convert::digest(&workflow.request)?).await {
            Ok(request) => Ok(request),
            Err(_) => self.read_artifact(context, &workflow.request).await,
        }
    }
}

impl Manifests {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cache {
    fn insert(&mut self, digest: Digest, manifest: Arc<Manifest>, weight: usize) {
        if self.manifests.insert(digest, manifest).is_none() {
            self.order.push_back((digest, weight));
            self.bytes += weight;
        }
        while self.bytes > CACHE_BYTES_MAX
            && let Some((oldest, weight)) = self.order.pop_front()
        {
            self.manifests.remove(&oldest);
            self.bytes -= weight;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_drops_its_oldest_manifest_at_the_limit() {
        let mut cache = Cache::default();
        for byte in [1, 2, 2, 3] {
            cache.insert(Digest([byte; 32]), Arc::default(), CACHE_BYTES_MAX / 2);
        }
        assert_eq!(Vec::from_iter(cache.manifests.keys().map(|it| it.0[0])), [2, 3]);
        assert_eq!(cache.bytes, CACHE_BYTES_MAX);
    }
}
