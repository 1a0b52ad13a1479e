//! Finds a job that this node may not have applied yet.

use super::Replica;
use crate::auth::tenancy::visible_job;
use crate::error::unavailable;
use crate::messages::errors;
use crate::{CATCH_UP_MAX, RequestContext, not_found};
use atelier_ports::view::View;
use atelier_state::JobId;
use tonic::Status;

impl Replica {
    /// Returns a view that has the job.
    ///
    /// # Errors
    /// As [`Replica::find`] for a missing job, also if the caller may not see it.
    pub(crate) async fn find_visible(
        &self,
        context: &RequestContext,
        job: JobId,
    ) -> Result<View, Status> {
        let view = self.find(job).await?;
        if visible_job(&view.state, &context.principal.identity, job).is_some() {
            return Ok(view);
        }
        Err(match self.leader.last_index(CATCH_UP_MAX).await {
            Ok(_) => not_found(job),
            Err(_) => unavailable(
                errors::job_lookup_without_leader(job),
                self.leader.address().as_deref(),
            ),
        })
    }

    /// Makes sure that a job which the local view does not know is not known to the leader either.
    ///
    /// # Errors
    /// NOT_FOUND when it does not exist; UNAVAILABLE when the leader could not be asked.
    async fn find(&self, job: JobId) -> Result<View, Status> {
        let view = self.view();
        if view.state.job(job).is_some() {
            return Ok(view);
        }
        self.catch_up_with_own_writes().await;
        let view = self.view();
        if view.state.job(job).is_some() {
            return Ok(view);
        }
        let last = self.leader.last_index(CATCH_UP_MAX).await.map_err(|_| {
            let text = errors::job_lookup_without_leader(job);
            unavailable(text, self.leader.address().as_deref())
        })?;
        self.catch_up(last).await;
        let view = self.view();
        match view.state.job(job) {
            Some(_) => Ok(view),
            None if view.applied < last => {
                let text = errors::job_lookup_lagging(job);
                Err(unavailable(text, self.leader.address().as_deref()))
            }
            None => Err(not_found(job)),
        }
    }
}
