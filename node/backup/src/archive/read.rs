//! Reads archived jobs for the API.

use super::layout::{self, Entry, Key};
use super::{Archiver, document};
use atelier_artifacts::digest_of;
use atelier_ports::archive::{ArchiveError, ArchiveService};
use atelier_ports::blobs::{BlobError, BlobFault};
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
            let Some(Entry { object, digest, .. }) = self.entry(job, tenant).await? else {
                return Ok(None);
            };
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
    /// Finds the first job that this cluster archived under an id.
    async fn entry(&self, job: JobId, tenant: Option<&str>) -> Result<Option<Entry>, ArchiveError> {
        let name = Key::Job(job).name(tenant);
        let Some(first) = self.get(&name).await? else { return Ok(None) };
        let first = Entry::decode(&first);
        if first.as_ref().is_none_or(|first| first.has_run) {
            let runs = self.read(self.parts.blobs.list(&layout::runs(job))).await?;
            let run = self.writer().first_run(runs.into_iter().map(|it| it.name).collect(), tenant);
            if let Some(run) = run {
                let entry = self.get(&run).await?.and_then(|bytes| Entry::decode(&bytes));
                return entry.map(Some).ok_or(ArchiveError::Damaged(run));
            }
        }
        first.map(Some).ok_or(ArchiveError::Damaged(name))
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        self.read(self.parts.blobs.get(name)).await
    }

    /// Clients get the cause of a failure, but not the storage's address or its response.
    async fn read<T>(&self, call: BoxFuture<'_, Result<T, BlobError>>) -> Result<T, ArchiveError> {
        let read = tokio::select! {
            biased;
            read = call => read.map_err(|error| {
                tracing::debug!(%error, "cannot read the archive");
                error.cause
            }),
            () = self.parts.clock.sleep(READ_MAX) => Err(BlobFault::Unreachable),
        };
        read.map_err(|cause| ArchiveError::Unavailable(cause.to_string()))
    }
}
