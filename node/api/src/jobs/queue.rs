//! Operations on many jobs: lists, purges and statistics.

use super::Jobs;
use crate::auth::own_figures::own_positions;
use crate::{JobFilter, Listed, RequestContext, beside, convert};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::limits::FORGET_JOBS_MAX;
use atelier_state::{Command, Forget, JobId, State};
use std::time::Duration;
use tonic::Status;

impl Jobs {
    /// Lists the jobs that the caller may see, newest first.
    pub async fn read_jobs(
        &self,
        context: &RequestContext,
        request: wire::ListJobsRequest,
    ) -> Result<Listed<wire::ListJobsReply>, Status> {
        self.search_jobs(context, request, JobFilter::default()).await
    }

    /// Lists the jobs that the caller may see and that match a filter, newest first.
    pub async fn search_jobs(
        &self,
        context: &RequestContext,
        request: wire::ListJobsRequest,
        filter: JobFilter,
    ) -> Result<Listed<wire::ListJobsReply>, Status> {
        let list = async {
            let (state, identity) = (self.replica.state(), context.principal.identity.clone());
            let (searches, now) = (self.searches.clone(), self.clock.now());
            let list = move || {
                let find = |search: &_| searches.find(&state, search, now);
                let mut page = convert::list_jobs(&state, &identity, &request, &filter, find)?;
                own_positions(&state, identity.confined_to(), &mut page.jobs);
                Ok::<_, Status>(page)
            };
            beside(list).await?
        };
        self.requests.listed(context, rpc::LIST_JOBS, list).await
    }

    /// Whether the queue is paused, according to this node's state.
    pub fn is_paused(&self) -> bool {
        self.replica.state().paused()
    }

    /// Returns how long finished jobs are retained, and how many.
    pub fn retention(&self) -> (Duration, usize) {
        let state = self.replica.state();
        (Duration::from_secs(state.settings().retention_age_s()), state.settings().retention_jobs())
    }

    /// Reads the queue's statistics.
    pub async fn read_queue(
        &self,
        context: &RequestContext,
    ) -> Result<wire::QueueStatsReply, Status> {
        let operation = async {
            self.replica.freshen(context).await?;
            self.replica.catch_up_with_own_writes().await;
            Ok(convert::queue_stats(
                &self.replica.state(),
                context.principal.identity.confined_to(),
            ))
        };
        self.requests.measured(context, rpc::QUEUE_STATS, operation).await
    }

    /// Deletes finished jobs.
    pub(crate) async fn purge_jobs(
        &self,
        context: &RequestContext,
        request: wire::PurgeJobsRequest,
    ) -> Result<wire::PurgeJobsReply, Status> {
        let operation = async {
            let deadline = context.deadline;
            let author = self.replica.author(context, request.author.clone())?;
            let wanted = convert::purge(&request)?;
            self.replica.catch_up_with_own_writes().await;
            let jobs = wanted.jobs(&self.replica.state());
            let mut purged = 0;
            let mut failed = None;
            // A quarter is for the trail and the answer.
            let (begun, patience) = (self.clock.now(), deadline - deadline / 4);
            let mut record = self.replica.record(author.clone(), deadline / 8);
            record.act = (!jobs.is_empty()).then(|| act_of(jobs.len()));
            for slice in jobs.chunks(FORGET_JOBS_MAX) {
                let left = patience.saturating_sub(self.clock.now().saturating_sub(begun));
                match self.forget(slice, left).await {
                    Ok(gone) => purged += gone,
                    Err(status) => {
                        failed = Some(status);
                        break;
                    }
                }
            }
            // The slices before one that failed are gone all the same.
            if purged > 0 {
                tracing::info!(jobs = purged, who = author.who, why = author.why, "jobs purged");
            }
            record.act = (purged > 0).then(|| act_of(purged as usize));
            record.end().await;
            // Else whoever reads that nothing was done would repeat it.
            if let Some(status) = failed.filter(|_| purged == 0 || wanted.is_repeatable()) {
                return Err(status);
            }
            let left = wanted.left(&self.replica.state());
            Ok(wire::PurgeJobsReply { purged, left })
        };
        self.requests.measured(context, rpc::PURGE_JOBS, operation).await
    }

    async fn forget(&self, jobs: &[JobId], deadline: Duration) -> Result<u32, Status> {
        let command = Command::Forget(Forget { jobs: jobs.to_vec() });
        let known = |state: &State| jobs.iter().filter(|job| state.job(**job).is_some()).count();
        let before = known(&self.replica.state());
        let (index, _) = self.replica.propose(command, deadline, "purging jobs").await?;
        self.replica.catch_up(index).await;
        let gone = before.saturating_sub(known(&self.replica.state()));
        Ok(u32::try_from(gone).expect("a slice is small"))
    }
}

pub(super) fn act_of(purged: usize) -> String {
    format!("purge {purged} of the jobs that have ended")
}
