//! Submits a failed job again.

use super::Submissions;
use crate::admission::deleted_job;
use crate::messages::errors;
use crate::models::check_served;
use crate::webhooks::inherited;
use crate::{RequestContext, convert, not_found, visible_job};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::Phase;
use tonic::{Code, Status};

impl Submissions {
    /// Submits a failed job again.
    pub async fn retry(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::SubmitReply, Status> {
        let operation = async {
            let begun = self.admission.begin().await?;
            let failed = convert::job_id(id)?;

            let mut view = self.replica.find_visible(context, failed).await?;
            if view.state.job(failed).is_some_and(|job| !job.phase.is_terminal()) {
                // Other nodes may have applied its end already.
                self.replica.know_the_newest(self.replica.time_left(context, begun)).await?;
                view = self.replica.view();
            }

            let job = visible_job(&view.state, &context.principal.identity, failed)
                .filter(|job| !view.state.is_erased(job))
                .ok_or_else(|| not_found(failed))?;
            if job.submit.is_transient() {
                return Err(errors::served_not_retried(failed).status(Code::FailedPrecondition));
            }

            // A client that retries all failed jobs names most of them again, so this needs no proposal.
            if let Some(first) = convert::retried(&view.state, job) {
                let (job_id, log_index) = (first.id().to_string(), first.accepted.0);
                return Ok(wire::SubmitReply { job_id, duplicate: true, log_index });
            }

            if job.phase != Phase::Failed && !self.results.has_lost_image(job).await {
                let phase = job.phase.name();
                return Err(errors::job_not_failed(failed, phase).status(Code::FailedPrecondition));
            }
            if let Some(label) = &job.submit.model {
                check_served(&view.state, label)?;
            }

            let submit = convert::retry(job, self.admission.stamp(&view.state));
            let webhook = inherited(&view.state, job, &context.principal.identity);
            drop(view);
            self.resolver.adapters.check_retry(context, &submit).await?;
            let job = self.admission.intake(context).admit(submit, webhook).await?;
            let proposed = self.admission.propose(context, job, begun).await;
            proposed.map_err(|status| match deleted_job(&status) {
                Some(first) => errors::retry_purged(failed, first).status(Code::NotFound),
                None => status,
            })
        };
        self.requests.measured(context, rpc::RETRY_JOB, operation).await
    }
}
