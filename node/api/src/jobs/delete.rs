//! Deletes finished jobs for their owner. Unlike a purge, this leaves kept jobs in place.

use crate::convert::{self, Invalid};
use crate::{Gateway, RequestContext, tenant_for, visible_job};
use atelier_auth::Permission;
use atelier_state::limits::FORGET_JOBS_MAX;
use atelier_state::{Archive, Command, Forget, JobId};
use std::collections::BTreeSet;
use tonic::Status;

/// Jobs in one request; more are refused.
const DELETE_JOBS_MAX: usize = 1_000;

/// What became of each job in a request to delete them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedJobs {
    /// Deleted with their images.
    pub deleted: Vec<JobId>,
    /// Not deleted, because they are kept.
    pub kept: Vec<JobId>,
    /// Not deleted, because they are queued or running.
    pub unfinished: Vec<JobId>,
    /// Not in the state, or not visible to the caller.
    pub missing: Vec<JobId>,
}

impl Gateway {
    /// Deletes finished jobs that are not kept. Repeating the request is safe.
    ///
    /// # Errors
    /// Only an admin may delete without a tenant, or another tenant's job. Nothing is deleted otherwise.
    pub async fn delete_jobs(
        &self,
        context: &RequestContext,
        ids: &[String],
    ) -> Result<DeletedJobs, Status> {
        self.measured(context, "DeleteJobs", async {
            // Callers without a tenant share the default one, so none of them owns a job.
            let is_owner =
                context.principal.identity.key().is_some_and(|key| !key.tenant.is_empty());
            context.require(if is_owner { Permission::Generate } else { Permission::Admin })?;
            let ids = parse_ids(ids)?;
            self.freshen(context).await?;
            let (mut outcome, foreign) = self.plan_deletion(context, ids);
            let delete = self.carry_out_deletion(context, &mut outcome);
            if foreign == 0 {
                // The audit log is bounded: tenants must not be able to push records out of it.
                delete.await?;
            } else {
                context.require(Permission::Admin)?;
                let act = super::queue::act_of(foreign);
                let record = (self.author(context, None)?, context.deadline / 8);
                self.recorded(act, record, delete).await?;
            }
            Ok(outcome)
        })
        .await
    }

    /// Also counts the jobs to be deleted that belong to other tenants than the caller's.
    fn plan_deletion(
        &self,
        context: &RequestContext,
        ids: BTreeSet<JobId>,
    ) -> (DeletedJobs, usize) {
        let (state, identity) = (self.view().state, &context.principal.identity);
        let (mut plan, mut foreign) = (DeletedJobs::default(), 0);
        for id in ids {
            match visible_job(&state, identity, id) {
                None => plan.missing.push(id),
                Some(job) if !job.phase.is_terminal() => plan.unfinished.push(id),
                Some(job) if job.archive != Archive::NotKept => plan.kept.push(id),
                Some(job) => {
                    foreign += usize::from(*job.submit.tenant != *tenant_for(identity, ""));
                    plan.deleted.push(id);
                }
            }
        }
        (plan, foreign)
    }

    async fn carry_out_deletion(
        &self,
        context: &RequestContext,
        plan: &mut DeletedJobs,
    ) -> Result<(), Status> {
        let (what, begun) = ("deleting jobs", self.parts.clock.now());
        for jobs in plan.deleted.chunks(FORGET_JOBS_MAX) {
            let command = Command::Forget(Forget { jobs: jobs.to_vec() });
            let (index, _) = self.propose(command, self.time_left(context, begun), what).await?;
            self.show(index, what).await?;
            let key = context.principal.identity.key().map(|key| &*key.name);
            tracing::info!(jobs = jobs.len(), key, "jobs deleted");
        }
        // `apply` leaves a job that was kept meanwhile.
        let state = self.view().state;
        plan.kept.extend(plan.deleted.extract_if(.., |id| state.job(*id).is_some()));
        Ok(())
    }
}

fn parse_ids(ids: &[String]) -> Result<BTreeSet<JobId>, Invalid> {
    if !(1..=DELETE_JOBS_MAX).contains(&ids.len()) {
        let fault = format!("ids: expected 1 to {DELETE_JOBS_MAX} job ids, got {}", ids.len());
        return Err(Invalid::of(vec![fault]));
    }
    ids.iter().map(|id| convert::job_id(id)).collect()
}
