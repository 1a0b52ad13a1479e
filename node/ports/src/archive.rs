//! The port through which the API reads kept results from object storage.

use atelier_state::{Digest, Job, JobId};
use futures_util::future::BoxFuture;
use std::sync::Arc;

/// The archive of kept results, as one node reaches it. Every read ends within a few seconds.
pub trait ArchiveService: Send + Sync + 'static {
    /// Reads an archived job and verifies its digest. With a `tenant`, only its jobs are found.
    fn job<'a>(
        &'a self,
        job: JobId,
        tenant: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<Job>, ArchiveError>>;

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

    /// Lists, in ascending order, the ids under which more than one tenant has archived a job.
    fn reused_ids(&self) -> BoxFuture<'_, Result<Arc<[JobId]>, ArchiveError>> {
        Box::pin(std::future::ready(Ok(Arc::default())))
    }

    /// Returns why this node last failed to archive a job that still awaits archiving.
    fn failure(&self) -> Option<String>;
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
