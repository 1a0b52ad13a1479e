//! Deletes finished jobs for their owner. Unlike a purge, this leaves kept jobs in place.

use super::Jobs;
use crate::convert::{self, Invalid};
use crate::{RequestContext, tenant_for, visible_job};
use atelier_auth::Permission;
use atelier_proto::rpc;
use atelier_state::limits::FORGET_JOBS_MAX;
use atelier_state::{Command, Forget, JobId, LogIndex, features};
use std::collections::BTreeSet;
use tonic::{Code, Status};

/// Jobs in one request; more are refused.
pub(crate) const DELETE_JOBS_MAX: usize = 1_000;

/// What became of each job in a request to delete them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedJobs {
    /// Deleted with their images.
    pub deleted: Vec<JobId>,
    /// Not deleted, because they are kept, or were released when their archiving may have begun.
    pub kept: Vec<JobId>,
    /// Not deleted, because they are queued or running.
    pub unfinished: Vec<JobId>,
    /// Not in the state, or not visible to the caller.
    pub missing: Vec<JobId>,
}

impl Jobs {
    /// Deletes finished jobs that are not kept. Repeating the request is safe.
    ///
    /// # Errors
    /// Only an admin may delete without a tenant, or another tenant's job. Nothing is deleted otherwise.
    pub async fn delete_jobs(
        &self,
        context: &RequestContext,
        ids: &[String],
    ) -> Result<DeletedJobs, Status> {
        let operation = async {
            // Callers without a tenant share the default one, so none of them owns a job.
            let is_owner =
                context.principal.identity.key().is_some_and(|key| !key.tenant.is_empty());
            context.require(if is_owner { Permission::Generate } else { Permission::Admin })?;
            let ids = parse_ids(ids)?;
            self.replica.freshen(context).await?;
            let (mut outcome, planned, foreign) = self.plan_deletion(context, ids);
            let delete = self.carry_out_deletion(context, &planned, &mut outcome);
            if foreign == 0 {
                // The audit log is bounded: tenants must not be able to push records out of it.
                delete.await?;
            } else {
                context.require(Permission::Admin)?;
                let act = super::queue::act_of(foreign);
                let record = (self.replica.author(context, None)?, context.deadline / 8);
                self.replica.recorded(act, record, delete).await?;
            }
            Ok(outcome)
        };
        self.requests.measured(context, rpc::DELETE_JOBS, operation).await
    }

    /// Returns the jobs that stay, those to be deleted, and how many of these are other tenants'.
    fn plan_deletion(
        &self,
        context: &RequestContext,
        ids: BTreeSet<JobId>,
    ) -> (DeletedJobs, Vec<(JobId, LogIndex)>, usize) {
        let (state, identity) = (self.replica.state(), &context.principal.identity);
        let (mut plan, mut planned, mut foreign) = (DeletedJobs::default(), Vec::new(), 0);
        for id in ids {
            match visible_job(&state, identity, id) {
                None => plan.missing.push(id),
                Some(job) if !job.phase.is_terminal() => plan.unfinished.push(id),
                Some(job) if !job.can_be_deleted() => plan.kept.push(id),
                Some(job) => {
                    foreign += usize::from(*job.submit.tenant != *tenant_for(identity, ""));
                    planned.push((id, job.accepted));
                }
            }
        }
        (plan, planned, foreign)
    }

    async fn carry_out_deletion(
        &self,
        context: &RequestContext,
        planned: &[(JobId, LogIndex)],
        outcome: &mut DeletedJobs,
    ) -> Result<(), Status> {
        let (what, begun) = ("deleting jobs", self.clock.now());
        for chunk in planned.chunks(FORGET_JOBS_MAX) {
            let mut jobs = chunk.to_vec();
            while !jobs.is_empty() {
                let command = match self.replica.state().features() >= features::KEPT_BY_INDEX {
                    true => Command::Delete(jobs.clone()),
                    false => Command::Forget(Forget { jobs: jobs.iter().map(|it| it.0).collect() }),
                };
                match self
                    .replica
                    .propose(command, self.replica.time_left(context, begun), what)
                    .await
                {
                    Ok((index, _)) => {
                        self.replica.show(index, what).await?;
                        let key = context.principal.identity.key().map(|key| &*key.name);
                        tracing::info!(jobs = jobs.len(), key, "jobs deleted");
                        self.record_deleted(std::mem::take(&mut jobs), outcome);
                    }
                    // `apply` refuses them all if one was purged or kept since the plan.
                    Err(refusal)
                        if matches!(refusal.code(), Code::NotFound | Code::InvalidArgument) =>
                    {
                        self.replica.catch_up_with_leader().await;
                        if !self.replan(&mut jobs, outcome) {
                            return Err(self.replica.may_be_stale());
                        }
                    }
                    Err(status) => return Err(status),
                }
            }
        }
        Ok(())
    }

    fn record_deleted(&self, jobs: Vec<(JobId, LogIndex)>, outcome: &mut DeletedJobs) {
        let state = self.replica.state();
        for (id, accepted) in jobs {
            // `Forget` leaves a job that was kept meanwhile.
            let is_left = state.job(id).is_some_and(|job| job.accepted == accepted);
            if is_left { outcome.kept.push(id) } else { outcome.deleted.push(id) }
        }
    }

    /// Moves the jobs that can no longer be deleted to the outcome, and returns whether there were any.
    fn replan(&self, jobs: &mut Vec<(JobId, LogIndex)>, outcome: &mut DeletedJobs) -> bool {
        let (state, planned) = (self.replica.state(), std::mem::take(jobs));
        for &(id, accepted) in &planned {
            match state.job(id).filter(|job| job.accepted == accepted) {
                None => outcome.missing.push(id),
                Some(job) if !job.can_be_deleted() => outcome.kept.push(id),
                Some(_) => jobs.push((id, accepted)),
            }
        }
        jobs.len() < planned.len()
    }
}

fn parse_ids(ids: &[String]) -> Result<BTreeSet<JobId>, Invalid> {
    if !(1..=DELETE_JOBS_MAX).contains(&ids.len()) {
        let fault = format!("ids: expected 1 to {DELETE_JOBS_MAX} job ids, got {}", ids.len());
        return Err(Invalid::of(vec![fault]));
    }
    ids.iter().map(|id| convert::job_id(id)).collect()
}
