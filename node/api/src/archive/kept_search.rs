//! Prepares a page of kept jobs for a client: applies its search, and fills in the defaults.

use super::Archive;
use crate::{JobFilter, KeptJobs, RequestContext, convert};
use tonic::Status;

impl Archive {
    /// As [`Archive::read_kept_jobs`], without the jobs of that page whose prompt lacks `search`.
    /// Sizes and steps that a job left to its model are filled in.
    pub async fn search_kept_jobs(
        &self,
        context: &RequestContext,
        limit: Option<u32>,
        after: Option<&str>,
        only_purged: bool,
        search: Option<&str>,
    ) -> Result<KeptJobs, Status> {
        let mut page = self.read_kept_jobs(context, limit, after, only_purged).await?;
        let (filter, state) = (JobFilter::new(None, None, search), self.replica.state());
        let jobs = std::mem::take(&mut page.jobs).into_iter();
        let jobs = jobs.filter(|job| filter.matches_prompt_of(job));
        page.jobs = jobs.map(|job| convert::with_defaults(&state, job)).collect();
        Ok(page)
    }
}
