//! Operations on many jobs: batches, dead letters, purges and statistics.

use crate::auth::own_figures::own_positions;
use crate::convert;
use crate::error::{internal, not_proposed, refused};
use crate::jobs::key_limits::Allowance;
use crate::jobs::submit::Capacity;
use crate::messages::errors;
use crate::models::check_served;
use crate::webhooks::inherited;
use crate::{Gateway, RequestContext, not_found, visible_job};
use crate::{JobFilter, Listed, beside};
use atelier_cluster::proposer::ProposeFailure;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::batch_outcome::Outcome;
use atelier_state::limits::FORGET_JOBS_MAX;
use atelier_state::{Command, Forget, JobId, LogIndex, Phase, Reply, State};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Code, Status};

impl Gateway {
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
            let (state, identity) = (self.view().state, context.principal.identity.clone());
            let list = move || {
                let mut page = convert::list_jobs(&state, &identity, &request, &filter)?;
                own_positions(&state, identity.confined_to(), &mut page.jobs);
                Ok::<_, Status>(page)
            };
            beside(list).await?
        };
        self.listed(context, "ListJobs", list).await
    }

    /// Whether the queue is paused, according to this node's state.
    pub fn is_paused(&self) -> bool {
        self.view().state.paused()
    }

    /// Returns how long finished jobs are retained, and how many.
    pub fn retention(&self) -> (Duration, usize) {
        let state = self.view().state;
        (Duration::from_secs(state.settings().retention_age_s()), state.settings().retention_jobs())
    }

    /// Reads the queue's statistics.
    pub async fn read_queue(
        &self,
        context: &RequestContext,
    ) -> Result<wire::QueueStatsReply, Status> {
        self.measured(context, "QueueStats", async {
            self.freshen(context).await?;
            self.catch_up_with_own_writes().await;
            Ok(convert::queue_stats(&self.view().state, context.principal.identity.confined_to()))
        })
        .await
    }

    /// Accepts several jobs, each with its own outcome.
    pub(crate) async fn submit_batch(
        &self,
        context: &RequestContext,
        request: wire::SubmitBatchRequest,
    ) -> Result<wire::SubmitBatchReply, Status> {
        self.measured(context, "SubmitBatch", async {
            self.check_stays()?;
            convert::check_batch(&request)?;
            let begun = self.parts.clock.now();
            self.parts.clock.settled().await;
            let context = context.for_batch();
            let mut allowance = Allowance::of(self, &context);
            let (mut jobs, mut has_caught_up) = (Vec::with_capacity(request.jobs.len()), false);
            // One at a time, because a prompt may expand to thousands of warnings.
            for job in request.jobs {
                let request = self.read_request(&context, job);
                if !has_caught_up {
                    has_caught_up = self.catch_up_with_registry(&context, &request).await;
                }
                let job =
                    async { self.resolve_within(&context, &mut allowance, request?).await }.await;
                jobs.push(job);
            }
            let deadline = self.time_left(&context, begun);
            let state = self.view().state;
            let mut room = Capacity::beside(&state, self);
            let (mut commands, mut outcomes, mut places) = (Vec::new(), Vec::new(), Vec::new());
            for (place, job) in jobs.into_iter().enumerate() {
                let taken = job.and_then(|job| {
                    let (webhook, submit) = (job.webhook.clone(), job.stamped(self.stamp(&state)));
                    room.take(&state, &submit)?;
                    Ok(((place, submit.job, submit.keep), self.submission(submit, webhook)?))
                });
                match taken {
                    Ok((place, command)) => {
                        places.push(place);
                        commands.push(self.with_caller(command));
                        outcomes.push(None);
                    }
                    Err(status) => {
                        self.count_submitted(Err(&status));
                        outcomes.push(Some(convert::batch_refused(&status)));
                    }
                }
            }
            // Of a great queue a copy is cheap, and still it keeps what is dropped meanwhile.
            drop(state);
            let answers = self.parts.proposer.propose_all(commands, deadline).await;
            for ((place, job, keep), answer) in places.into_iter().zip(answers) {
                let mut outcome = self.outcome(job, answer);
                if let (true, Some(Outcome::Accepted(reply))) = (keep, &outcome.outcome)
                    && let Err(status) = self.keep_repeated(&context, reply).await
                {
                    outcome = convert::batch_refused(&status);
                }
                outcomes[place] = Some(outcome);
            }
            let outcomes = outcomes.into_iter().flatten().collect();
            Ok(wire::SubmitBatchReply { outcomes })
        })
        .await
    }

    fn outcome(
        &self,
        job: JobId,
        answer: Result<(LogIndex, Reply), ProposeFailure>,
    ) -> wire::BatchOutcome {
        let result = match answer {
            Ok((_, Reply::Submitted { job, duplicate, log_index })) => {
                self.acknowledged.fetch_max(log_index.0, Ordering::Relaxed);
                let (job_id, log_index) = (job.to_string(), log_index.0);
                Ok(wire::SubmitReply { job_id, duplicate, log_index })
            }
            Ok((_, Reply::Refused(refusal))) => Err(refused(&refusal)),
            Ok((_, other)) => Err(internal(format!("expected an accepted job, got {other:?}"))),
            Err(failure) => {
                let leader = self.parts.leader.address();
                Err(not_proposed(&failure, &format!("job {job}"), leader.as_deref()))
            }
        };
        self.count_submitted(result.as_ref().map(|reply| reply.duplicate));
        match result {
            Ok(reply) => convert::batch_accepted(reply),
            Err(status) => convert::batch_refused(&status),
        }
    }

    /// Submits a failed job again.
    pub async fn retry(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::SubmitReply, Status> {
        self.measured(context, "RetryJob", async {
            self.check_stays()?;
            let deadline = self.settle(context.deadline).await;
            let failed = convert::job_id(id)?;
            let mut view = self.find_visible(context, failed).await?;
            if view.state.job(failed).is_some_and(|job| !job.phase.is_terminal()) {
                // Others may know of its end already.
                self.know_the_newest(deadline).await?;
                view = self.view();
            }
            let job = visible_job(&view.state, &context.principal.identity, failed)
                .ok_or_else(|| not_found(failed))?;
            if job.submit.is_transient() {
                return Err(errors::served_not_retried(failed).status(Code::FailedPrecondition));
            }
            // Told without a proposal: whoever retries all that failed names most of them again.
            if let Some(first) = convert::retried(&view.state, job) {
                let (job_id, log_index) = (first.id().to_string(), first.accepted.0);
                return Ok(wire::SubmitReply { job_id, duplicate: true, log_index });
            }
            if job.phase != Phase::Failed && !self.has_lost_image(job).await {
                let phase = job.phase.name();
                return Err(errors::job_not_failed(failed, phase).status(Code::FailedPrecondition));
            }
            if let Some(label) = &job.submit.model {
                check_served(&view.state, label)?;
            }
            let submit = convert::retry(job, self.stamp(&view.state));
            Capacity::beside(&view.state, self).take(&view.state, &submit)?;
            let webhook = inherited(&view.state, job, &context.principal.identity);
            drop(view);
            self.check_key_limits_of(context, &submit).await?;
            let what = format!("retrying job {failed}");
            let (_, reply) =
                self.propose(self.submission(submit, webhook)?, deadline, &what).await?;
            let reply = self.submitted(reply)?;
            // Its key outlives the job that it led to.
            if reply.duplicate {
                let first = convert::job_id(&reply.job_id)?;
                self.show(LogIndex(reply.log_index), &what).await?;
                if self.view().state.job(first).is_none() {
                    return Err(errors::retry_purged(failed, first).status(Code::NotFound));
                }
            }
            Ok(reply)
        })
        .await
    }

    /// Deletes finished jobs.
    pub(crate) async fn purge_jobs(
        &self,
        context: &RequestContext,
        request: wire::PurgeJobsRequest,
    ) -> Result<wire::PurgeJobsReply, Status> {
        self.measured(context, "PurgeJobs", async {
            let deadline = context.deadline;
            let author = self.author(context, request.author.clone())?;
            let wanted = convert::purge(&request)?;
            self.catch_up_with_own_writes().await;
            let jobs = wanted.jobs(&self.view().state);
            let mut purged = 0;
            let mut failed = None;
            // A quarter is for the trail and the answer.
            let (begun, patience) = (self.parts.clock.now(), deadline - deadline / 4);
            let mut record = self.record(author.clone(), deadline / 8);
            record.act = (!jobs.is_empty()).then(|| act_of(jobs.len()));
            for slice in jobs.chunks(FORGET_JOBS_MAX) {
                let left = patience.saturating_sub(self.parts.clock.now().saturating_sub(begun));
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
            let left = wanted.left(&self.view().state);
            Ok(wire::PurgeJobsReply { purged, left })
        })
        .await
    }

    async fn forget(&self, jobs: &[JobId], deadline: Duration) -> Result<u32, Status> {
        let command = Command::Forget(Forget { jobs: jobs.to_vec() });
        let known = |state: &State| jobs.iter().filter(|job| state.job(**job).is_some()).count();
        let before = known(&self.view().state);
        let (index, _) = self.propose(command, deadline, "purging jobs").await?;
        self.catch_up(index).await;
        let gone = before.saturating_sub(known(&self.view().state));
        Ok(u32::try_from(gone).expect("a slice is small"))
    }
}

pub(super) fn act_of(purged: usize) -> String {
    format!("purge {purged} of the jobs that have ended")
}
