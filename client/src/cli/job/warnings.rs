//! Shows the warnings that the node has added to a job.

use std::time::Duration;

use atelier_client::{Client, JobId, JobInfo};
use tokio::time::timeout;

use crate::cli::output::progress::Progress;

/// The job is already accepted, so the command does not wait long for its warnings.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads a job that was just accepted, because the response to a submission has no warnings.
///
/// # Errors
/// Returns a warning that says why the job could not be read.
pub(super) async fn read(client: &Client, job: JobId) -> Result<JobInfo, String> {
    let why = match timeout(READ_TIMEOUT, client.job_info(job)).await {
        Ok(Ok(job)) => return Ok(job),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the request timed out".to_owned(),
    };
    Err(format!("the job's warnings could not be read: {why}"))
}

/// Prints each warning of a job once, as soon as it appears: a job may run for hours, or fail.
#[derive(Default)]
pub(super) struct Shown(usize);

impl Shown {
    pub(super) fn update(&mut self, job: &JobInfo, progress: &Progress) {
        for warning in job.warnings().iter().skip(self.0) {
            progress.remark(&format!("warning: {warning}"));
            self.0 += 1;
        }
    }
}
