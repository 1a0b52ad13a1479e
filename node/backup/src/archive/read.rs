//! Reads archived jobs for the API: first those of the old index, which are the older ones.

use super::layout::{self, Layout};
use super::{Archiver, document};
use atelier_artifacts::{IMAGE_COPIES_MAX, digest_of, image_index};
use atelier_ports::archive::{ArchiveError, ArchivePage, ArchiveService};
use atelier_ports::blobs::{BlobError, BlobFault};
use atelier_state::{Digest, Job, JobId, LogIndex, State};
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// How long a client waits for one small request.
const READ_MAX: Duration = Duration::from_secs(3);
/// The same for a lookup in the old index, which takes several.
pub(super) const OLD_READ_MAX: Duration = Duration::from_secs(6);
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
            let layout = Layout::new(&state, &self.cluster);
            let listed =
                self.read(self.parts.blobs.list(&layout.job(job, tenant)), READ_MAX).await?;
            let new =
                layout::results(listed.iter().filter_map(|it| layout.parse(&it.name)).collect());
            let old = self.read(self.old.records(&state, job, tenant), OLD_READ_MAX).await?;
            let first = old.into_iter().chain(new.into_iter().map(|it| it.record)).next();
            let Some(record) = first else { return Ok(None) };
            let job = self.read_record(record, job, tenant).await?;
            Ok((!state.is_erased(&job)).then_some(job))
        })
    }

    fn folder<'a>(
        &'a self,
        job: JobId,
        accepted: LogIndex,
        tenant: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, ArchiveError>> {
        Box::pin(async move {
            let record = self.record_name(job, accepted, tenant).await?;
            Ok(record.and_then(|name| Some(name.rsplit_once('/')?.0.to_owned())))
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

    fn job_ids<'a>(
        &'a self,
        tenant: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Arc<[JobId]>, ArchiveError>> {
        // This reads the whole index.
        Box::pin(async move {
            let state = self.state();
            let (old, _) = self.read(self.old.ids(&state, tenant), LIST_MAX).await?;
            let layout = Layout::new(&state, &self.cluster);
            let listed = self.read(self.parts.blobs.list(&layout.jobs(tenant)), LIST_MAX).await?;
            let new = listed.iter().filter_map(|it| Some(layout.parse(&it.name)?.job));
            Ok(BTreeSet::from_iter(new.chain(old.iter().copied())).into_iter().collect())
        })
    }

    fn failure(&self) -> Option<String> {
        self.schedule.lock().failure()
    }
}

impl Archiver {
    /// Names an archived job's `job.json`. Only a cluster that was restored, or has results from
    /// below feature level 19, has to look it up.
    async fn record_name(
        &self,
        job: JobId,
        accepted: LogIndex,
        tenant: &str,
    ) -> Result<Option<String>, ArchiveError> {
        let state = self.state();
        for record in self.read(self.old.records(&state, job, Some(tenant)), OLD_READ_MAX).await? {
            if self.read_record(record.clone(), job, Some(tenant)).await?.accepted == accepted {
                return Ok(Some(record.0));
            }
        }

        let layout = Layout::new(&state, &self.cluster);
        if layout.lineage.is_empty() {
            return Ok(Some(layout.object(&layout.result_of(job, accepted, tenant), "job.json")));
        }

        let directory = layout.job(job, Some(tenant));
        let listed = self.read(self.parts.blobs.list(&directory), READ_MAX).await?;
        let entries = listed.iter().filter_map(|it| layout.parse(&it.name));
        let mut results = layout::results(entries.collect()).into_iter();
        Ok(results.find(|it| it.accepted == accepted).map(|it| it.record.0))
    }

    async fn is_indexed(&self, image: Digest, tenant: Option<&str>) -> Result<bool, ArchiveError> {
        let state = self.state();
        let directory = image_index(&state, image, tenant);
        let names = self.parts.blobs.list_page(&directory, "", IMAGE_COPIES_MAX);
        let (names, layout) =
            (self.read(names, READ_MAX).await?, Layout::new(&state, &self.cluster));
        Ok(names.iter().any(|name| layout.parse(name).is_some_and(|it| it.rank.is_some()))
            || self.read(self.old.has_image(&state, image, tenant), OLD_READ_MAX).await?)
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
        let cause = match self.parts.clock.timeout(timeout, call).await {
            Some(Ok(read)) => return Ok(read),
            Some(Err(error)) => {
                tracing::debug!(%error, "cannot read the archive");
                error.cause
            }
            None => BlobFault::Unreachable,
        };
        Err(ArchiveError::Unavailable(cause.to_string()))
    }
}
