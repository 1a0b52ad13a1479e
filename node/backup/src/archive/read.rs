//! Reads archived jobs for the API.

use super::layout::{Entry, Key};
use super::{Archiver, document};
use atelier_artifacts::digest_of;
use atelier_ports::archive::{ArchiveError, ArchiveService};
use atelier_ports::blobs::BlobFault;
use atelier_state::{Digest, Job, JobId};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::time::Duration;

/// How long a client waits for one small object.
const READ_MAX: Duration = Duration::from_secs(3);

impl ArchiveService for Archiver {
    fn job<'a>(
        &'a self,
        job: JobId,
        tenant: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<Job>, ArchiveError>> {
        Box::pin(async move {
            let name = Key::Job(job).name(tenant);
            let Some(entry) = self.get(&name).await? else { return Ok(None) };
            let entry = serde_json::from_slice(&entry).map_err(|_| ArchiveError::Damaged(name));
            let Entry { object, digest, .. } = entry?;
            let damaged = || ArchiveError::Damaged(object.clone());
            let json = self.get(&object).await?.ok_or_else(damaged)?;
            if digest_of(&json).await.to_string() != digest {
                return Err(damaged());
            }
            let found = document::decode(&json).filter(|found| found.id() == job);
            let found = found.ok_or_else(damaged)?;
            Ok(tenant.is_none_or(|tenant| *found.submit.tenant == *tenant).then_some(found))
        })
    }

    fn has_image<'a>(
        &'a self,
        image: Digest,
        tenant: &'a str,
    ) -> BoxFuture<'a, Result<bool, ArchiveError>> {
        let name = Key::Image(image).name(Some(tenant));
        Box::pin(async move { Ok(self.get(&name).await?.is_some()) })
    }

    fn failure(&self) -> Option<String> {
        self.schedule().failure()
    }
}

impl Archiver {
    /// Clients get the cause of a failure, but not the storage's address or its response.
    async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        let read = tokio::select! {
            biased;
            read = self.parts.blobs.get(name) => read.map_err(|error| {
                tracing::debug!(%error, "cannot read the archive");
                error.cause
            }),
            () = self.parts.clock.sleep(READ_MAX) => Err(BlobFault::Unreachable),
        };
        read.map_err(|cause| ArchiveError::Unavailable(cause.to_string()))
    }
}
