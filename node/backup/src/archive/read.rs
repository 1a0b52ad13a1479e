//! Reads archived jobs for the API: first those of the old index, which are the older ones.

use super::layout::{self, Entry, Layout};
use super::{Archiver, document};
use atelier_artifacts::{IMAGE_COPIES_MAX, digest_of, image_index};
use atelier_ports::archive::{ArchiveError, ArchivePage, ArchiveService};
use atelier_ports::blobs::{BlobError, BlobFault};
use atelier_state::{Digest, Job, JobId, State};
use futures_util::future::BoxFuture;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// How long a client waits for one small request.
const READ_MAX: Duration = Duration::from_secs(3);
/// How long a client waits for a listing. The generated proxies resend a request after 20 s.
pub(super) const LIST_MAX: Duration = Duration::from_secs(15);

impl ArchiveService for Archiver {
    fn job<'a>(
        &'a self,
        job: JobId,
        tenant: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<Job>, ArchiveError>> {
        Box::pin(async move {
            let state = self.state();
            let directory = Layout::new(&state, &self.cluster).job(job, tenant);
            let new = layout::results(self.entries(&state, &directory, READ_MAX).await?);
            let old = self.old_records(&state, job, tenant).await?;
            let first = old.into_iter().chain(new.into_iter().map(|it| it.record)).next();
            let Some(record) = first else { return Ok(None) };
            self.read_record(record, job, tenant).await.map(Some)
        })
    }

    fn has_image<'a>(
        &'a self,
        image: Digest,
        tenant: &'a str,
    ) -> BoxFuture<'a, Result<bool, ArchiveError>> {
        Box::pin(self.is_indexed(image, Some(tenant)))
    }

    fn owns_image(&self, image: Digest) -> BoxFuture<'_, Result<bool, ArchiveError>> {
        Box::pin(self.is_indexed(image, None))
    }

    fn page<'a>(
        &'a self,
        state: &'a State,
        tenant: Option<&'a str>,
        ids: RangeInclusive<JobId>,
        limit: usize,
    ) -> BoxFuture<'a, Result<ArchivePage, ArchiveError>> {
        Box::pin(self.read_page(state, tenant, ids, limit))
    }

    // This and the next method read the whole index. Only released programs call them.
    fn job_ids<'a>(
        &'a self,
        tenant: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Arc<[JobId]>, ArchiveError>> {
        Box::pin(async move {
            let state = self.state();
            let old = self.read(self.old.ids(&state, tenant), LIST_MAX).await?;
            self.add_ids(&old, tenant, |_| true).await
        })
    }

    fn reused_ids(&self) -> BoxFuture<'_, Result<Arc<[JobId]>, ArchiveError>> {
        Box::pin(async move {
            let state = self.state();
            let old = self.read(self.old.reused_ids(&state), LIST_MAX).await?;
            self.add_ids(&old, None, |all| all.iter().any(|it| it.tenant != all[0].tenant)).await
        })
    }

    fn failure(&self) -> Option<String> {
        self.schedule().failure()
    }
}

impl Archiver {
    async fn is_indexed(&self, image: Digest, tenant: Option<&str>) -> Result<bool, ArchiveError> {
        let state = self.state();
        let directory = image_index(&state, image, tenant);
        let names = self.parts.blobs.list_page(&directory, "", IMAGE_COPIES_MAX);
        let (names, layout) =
            (self.read(names, READ_MAX).await?, Layout::new(&state, &self.cluster));
        Ok(names.iter().any(|name| layout.parse(name).is_some_and(|it| it.rank.is_some()))
            || self.read(self.old.has_image(&state, image, tenant), 2 * READ_MAX).await?)
    }

    async fn add_ids(
        &self,
        old: &[JobId],
        tenant: Option<&str>,
        is_wanted: fn(&[Entry]) -> bool,
    ) -> Result<Arc<[JobId]>, ArchiveError> {
        let state = self.state();
        let directory = Layout::new(&state, &self.cluster).jobs(tenant);
        let entries = self.entries(&state, &directory, LIST_MAX).await?;
        let new = entries.chunk_by(|a, b| a.job == b.job).filter(|all| is_wanted(all));
        let ids = new.map(|all| all[0].job).chain(old.iter().copied());
        Ok(std::collections::BTreeSet::from_iter(ids).into_iter().collect())
    }

    async fn entries(
        &self,
        state: &State,
        directory: &str,
        timeout: Duration,
    ) -> Result<Vec<Entry>, ArchiveError> {
        let listed = self.read(self.parts.blobs.list(directory), timeout).await?;
        let layout = Layout::new(state, &self.cluster);
        Ok(listed.iter().filter_map(|it| layout.parse(&it.name)).collect())
    }

    pub(super) async fn old_records(
        &self,
        state: &State,
        job: JobId,
        tenant: Option<&str>,
    ) -> Result<Vec<(String, Option<String>)>, ArchiveError> {
        self.read(self.old.records(state, job, tenant), 2 * READ_MAX).await
    }

    /// Reads a `job.json`, and verifies its digest, its id and its tenant.
    pub(super) async fn read_record(
        &self,
        (object, digest): (String, Option<String>),
        id: JobId,
        tenant: Option<&str>,
    ) -> Result<Job, ArchiveError> {
        let json = self.read(self.parts.blobs.get(&object), READ_MAX).await?.unwrap_or_default();
        let found = format!("{:.32}", digest_of(&json).await);
        let is_intact = digest.is_some_and(|digest| digest.starts_with(&found));
        let is_wanted =
            |job: &Job| job.id() == id && tenant.is_none_or(|it| *job.submit.tenant == *it);
        let job = document::decode(&json).filter(|job| is_intact && is_wanted(job));
        job.ok_or(ArchiveError::Damaged(object))
    }

    /// Clients get the cause of a failure, but not the storage's address or its response.
    pub(super) async fn read<T>(
        &self,
        call: impl Future<Output = Result<T, BlobError>>,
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
