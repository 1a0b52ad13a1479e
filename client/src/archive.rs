//! Kept results, which the cluster archives in object storage, or without it retains as stars.

use std::fmt;

use atelier_proto::client::v1 as wire;

use crate::budget::Kind;
use crate::client::Client;
use crate::error::Error;
use crate::job_info::JobInfo;
use crate::service::{ATELIER, AtelierClient};
use crate::types::{Job, JobId, Warning};

/// The feature level from which a cluster keeps results.
pub const ARCHIVE_LEVEL: u32 = 12;

/// Whether a job's results are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ArchiveState {
    /// Not kept: the job is purged after its retention.
    NotKept,
    /// Kept: once it has succeeded, the job is not purged before it is archived. In a cluster
    /// without object storage, a starred job stays in this state.
    Pending,
    /// In object storage, from where the cluster serves it after a purge.
    Archived,
}

impl fmt::Display for ArchiveState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::NotKept => "none",
            Self::Pending => "pending",
            Self::Archived => "archived",
        })
    }
}

/// A job and its archive state, as [`Client::keep`] and [`Client::stop_keeping`] return them.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct JobDetails {
    /// The job.
    pub job: Job,
    /// Its warnings.
    pub warnings: Vec<Warning>,
    /// Whether it is kept.
    pub archive: ArchiveState,
    /// The endpoint of a request to a served model; `None` for an image job.
    pub path: Option<String>,
}

impl Client {
    /// Protects a job's results from expiry. Repeating it is harmless.
    ///
    /// They are archived once the job has succeeded. Without object storage the job is starred: it
    /// stays in the cluster, within the limits of the `stars.*` settings.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such job.
    /// - [`Error::Conflict`]: the job failed or was cancelled, too many jobs are starred or await
    ///   archiving, or the cluster's feature level is too low.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: call it again.
    pub async fn keep(&self, job: JobId) -> Result<JobDetails, Error> {
        self.set_keep(job, false).await
    }

    /// Stops keeping a job, which removes its star. One that is already archived stays so.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such job.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: call it again.
    pub async fn stop_keeping(&self, job: JobId) -> Result<JobDetails, Error> {
        self.set_keep(job, true).await
    }

    async fn set_keep(&self, job: JobId, undo: bool) -> Result<JobDetails, Error> {
        self.check_archive_level().await?;
        let request = wire::KeepJobRequest { job_id: job.to_string(), undo };
        let kind = Kind::Repeatable("keep the job");
        let reply = self.call(kind, &ATELIER, AtelierClient::keep_job, request).await?;
        JobInfo::new(reply).map(JobDetails::from)
    }
}
