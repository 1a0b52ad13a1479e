//! Calls about many jobs at once: batches, dead letters, purges, statistics.

use atelier_proto::client::v1 as wire;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::request::JobRequest;
use crate::service::{ATELIER, AtelierClient};
use crate::types::{Accepted, Author, BatchOutcome, JobId, Phase, Purged, QueueStats};

/// The maximum number of jobs in a batch.
pub const BATCH_JOBS_MAX: usize = 1_000;

impl Client {
    /// Submits up to [`BATCH_JOBS_MAX`] jobs in one request; each has its own outcome, in order.
    ///
    /// Retries with the same ids until it gets a response, so each job is accepted at most once. A
    /// refused job does not affect the others. If the node fails during the batch, the jobs that it
    /// leaves go to another node, within the same deadline.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: too many jobs; nothing was submitted.
    /// - [`Error::UnknownChange`]: any of them may be accepted; submit the same values again.
    /// - [`Error::Unavailable`]: certainly none is accepted; try later.
    ///
    /// # Cancel safety
    /// When dropped the outcomes are unknown: submit the same values again.
    pub async fn submit_requests(
        &self,
        requests: &[JobRequest],
    ) -> Result<Vec<BatchOutcome>, Error> {
        let got = requests.len();
        if got > BATCH_JOBS_MAX {
            let message =
                format!("{got} jobs in a batch, expected at most {BATCH_JOBS_MAX}; split it");
            return Err(Error::Invalid { message });
        }
        self.batch_with_uploads(requests).await
    }

    /// Submits a failed job again as a new one. Repeating the request returns the same new job.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such job.
    /// - [`Error::Conflict`]: it has not failed.
    /// - [`Error::Full`]: the queue was full until the deadline.
    /// - [`Error::UnknownChange`]: it may be submitted; retry again.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry again.
    pub async fn retry(&self, job: JobId) -> Result<Accepted, Error> {
        let request = wire::RetryJobRequest { job_id: job.to_string() };
        let kind = Kind::Repeatable("retry the job");
        convert::accepted(&self.call(kind, &ATELIER, AtelierClient::retry_job, request).await?)
    }

    /// Deletes up to 1,000 finished jobs by id. Unfinished and unknown jobs are skipped, and not
    /// counted.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: too many.
    /// - [`Error::UnknownChange`]: they may have been deleted; purge them again.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: purge them again.
    pub async fn purge(&self, jobs: &[JobId], author: &Author) -> Result<Purged, Error> {
        let job_ids = jobs.iter().map(JobId::to_string).collect();
        let author = Some(convert::author_to_wire(author));
        let request = wire::PurgeJobsRequest { job_ids, phases: Vec::new(), limit: 0, author };
        self.do_purge(Kind::Repeatable("purge jobs"), request).await
    }

    /// Deletes up to `limit` jobs in terminal phases, oldest first. 0 means 1,000, the maximum.
    ///
    /// # Errors
    /// [`Error::UnknownChange`]: up to `limit` jobs may have been deleted; another call deletes the
    /// next ones.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown; what is left can be listed.
    pub async fn purge_phases(
        &self,
        phases: &[Phase],
        limit: u32,
        author: &Author,
    ) -> Result<Purged, Error> {
        let phases = phases.iter().map(|phase| convert::phase_to_wire(*phase).into()).collect();
        let author = Some(convert::author_to_wire(author));
        let request = wire::PurgeJobsRequest { job_ids: Vec::new(), phases, limit, author };
        // A repeat would forget others.
        self.do_purge(Kind::Change("purge the oldest jobs"), request).await
    }

    async fn do_purge(&self, kind: Kind, request: wire::PurgeJobsRequest) -> Result<Purged, Error> {
        let reply = self.call(kind, &ATELIER, AtelierClient::purge_jobs, request).await?;
        Ok(convert::purged(reply))
    }

    /// Returns the queue's counts by phase, priority and tenant, as the responding node sees them.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn queue_stats(&self) -> Result<QueueStats, Error> {
        let request = wire::QueueStatsRequest {};
        let reply = self.call(Kind::Read, &ATELIER, AtelierClient::queue_stats, request).await?;
        Ok(convert::queue_stats(reply))
    }
}
