//! The port through which the API reads kept results from object storage.

use atelier_state::{Digest, Job, JobId, LogIndex, State};
use futures_util::future::BoxFuture;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The archive of kept results, as one node reaches it. Every read ends within a few seconds.
pub trait ArchiveService: Send + Sync + 'static {
    /// Reads an archived job and verifies its digest. With a `tenant`, only its jobs are found.
    fn job<'a>(
        &'a self,
        job: JobId,
        tenant: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<Job>, ArchiveError>>;

    /// Finds the folder with the files of a tenant's job that is known to be archived.
    fn folder<'a>(
        &'a self,
        _job: JobId,
        _accepted: LogIndex,
        _tenant: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, ArchiveError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Whether an archived job of a tenant has an image as a result or as an input.
    fn has_image<'a>(
        &'a self,
        image: Digest,
        tenant: &'a str,
    ) -> BoxFuture<'a, Result<bool, ArchiveError>>;

    /// Whether this cluster, and not only another one in the same storage, has archived an image.
    fn owns_image(&self, image: Digest) -> BoxFuture<'_, Result<bool, ArchiveError>> {
        let _ = image;
        Box::pin(std::future::ready(Ok(true)))
    }

    /// Reads about `limit` archived jobs with the highest of these ids, of one tenant if it is given.
    ///
    /// It leaves out those that `state` has as kept jobs. No job that was purged before that state
    /// is missing, and the jobs with one id are never split between pages.
    fn page<'a>(
        &'a self,
        state: &'a State,
        tenant: Option<&'a str>,
        ids: RangeInclusive<JobId>,
        limit: usize,
    ) -> BoxFuture<'a, Result<ArchivePage, ArchiveError>> {
        Box::pin(async move {
            let (all, mut page) = (self.job_ids(tenant).await?, ArchivePage::default());
            let wanted = all.iter().rev().filter(|id| ids.contains(id));
            let wanted: Vec<JobId> = wanted.copied().take(limit.saturating_add(1)).collect();
            for id in wanted.iter().take(limit) {
                if let Some(read) = self.job(*id, tenant).await.transpose() {
                    page.add(state, *id, read)?;
                }
                page.next = (wanted.len() > limit).then_some(*id);
            }
            Ok(page)
        })
    }

    /// Lists the ids in the archive's index in ascending order, of one tenant if it is given.
    ///
    /// They include those of other clusters in the same storage, which [`ArchiveService::job`] does
    /// not find. No job that was purged before the call is missing.
    fn job_ids<'a>(
        &'a self,
        tenant: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Arc<[JobId]>, ArchiveError>> {
        let _ = tenant;
        let reason = "this archive cannot be listed".to_owned();
        Box::pin(std::future::ready(Err(ArchiveError::Unavailable(reason))))
    }

    /// Returns why this node last failed to archive a job that still awaits archiving.
    fn failure(&self) -> Option<String>;
}

/// A part of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchivePage {
    /// By descending id. Of those with one id, [`ArchiveService::job`] finds the first.
    pub jobs: Vec<Job>,
    /// The ids of the jobs whose record cannot be read.
    pub damaged: Vec<JobId>,
    /// If more jobs may follow: the lowest id that this page covers.
    pub next: Option<JobId>,
}

impl ArchivePage {
    /// Adds the outcome of reading a job, unless the page has the job, or `state` has it as a kept
    /// or an erased one.
    ///
    /// # Errors
    /// [`ArchiveError::Unavailable`], if that is the outcome.
    pub fn add(
        &mut self,
        state: &State,
        id: JobId,
        read: Result<Job, ArchiveError>,
    ) -> Result<(), ArchiveError> {
        match read {
            Ok(job) => {
                let mut known = self.jobs.iter().chain(state.kept_job(id));
                if !state.is_erased(&job) && !known.any(|known| known.is_same_job(&job)) {
                    self.jobs.push(job);
                }
            }
            Err(ArchiveError::Damaged(_)) if self.damaged.contains(&id) => {}
            Err(ArchiveError::Damaged(_)) => self.damaged.push(id),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Why the archive could not be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The storage or a node failed; retry later.
    #[error("{0}")]
    Unavailable(String),
    /// The object with this name is missing, or does not have its digest.
    #[error("the archived object {0} is missing or damaged")]
    Damaged(String),
}
