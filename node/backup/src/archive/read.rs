//! Reads archived jobs for the API.

use super::layout::{Entry, Key};
use super::{Archiver, document};
use atelier_artifacts::digest_of;
use atelier_ports::archive::{ArchiveError, ArchiveService};
use atelier_ports::blobs::{BlobError, BlobFault};
use atelier_state::{Digest, Job, JobId};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::sync::Arc;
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
            let Some(name) = self.find(Key::Job(job), tenant).await? else { return Ok(None) };
            let entry = self.get(&name).await?.and_then(|bytes| Entry::decode(&bytes));
            let Entry { object, digest, .. } = entry.ok_or(ArchiveError::Damaged(name))?;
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
        Box::pin(async move { Ok(self.find(Key::Image(image), Some(tenant)).await?.is_some()) })
    }

    fn owns_image(&self, image: Digest) -> BoxFuture<'_, Result<bool, ArchiveError>> {
        Box::pin(async move { Ok(self.find(Key::Image(image), None).await?.is_some()) })
    }

    fn job_ids<'a>(
        &'a self,
        tenant: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Arc<[JobId]>, ArchiveError>> {
        Box::pin(self.list_ids(tenant))
    }

    fn reused_ids(&self) -> BoxFuture<'_, Result<Arc<[JobId]>, ArchiveError>> {
        Box::pin(self.list_directory(super::layout::REUSED))
    }

    fn failure(&self) -> Option<String> {
        self.schedule().failure()
    }
}

impl Archiver {
    /// Returns the name of the index object with which this cluster first archived a job or an image.
    async fn find(&self, key: Key, tenant: Option<&str>) -> Result<Option<String>, ArchiveError> {
        let (name, writer) = (key.name(tenant), self.writer());
        let Some(first) = self.get(&name).await? else { return Ok(None) };
        let has_run = Entry::decode(&first).map(|first| first.has_run);
        if has_run == Some(false) && writer.predates_runs() {
            return Ok(Some(name));
        }
        let runs = self.read(self.parts.blobs.list(&key.runs()), READ_MAX).await?;
        let run = writer.first_run(runs.into_iter().map(|it| it.name).collect(), tenant);
        // A damaged index object is reported, not taken for an absent one.
        Ok(run.or((has_run.is_none() && writer.predates_runs()).then_some(name)))
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        self.read(self.parts.blobs.get(name), READ_MAX).await
    }

    /// Clients get the cause of a failure, but not the storage's address or its response.
    pub(super) async fn read<T>(
        &self,
        call: BoxFuture<'_, Result<T, BlobError>>,
        timeout: Duration,
    ) -> Result<T, ArchiveError> {
        let read = tokio::select! {
            biased;
            read = call => read.map_err(|error| {
                tracing::debug!(%error, "cannot read the archive");
                error.cause
            }),
            () = self.parts.clock.sleep(timeout) => Err(BlobFault::Unreachable),
        };
        read.map_err(|cause| ArchiveError::Unavailable(cause.to_string()))
    }
}
