//! Reads, watches and cancels single jobs.

use super::error::refused;
use super::limits::fair_semaphore::caller;
use super::wait::Waits;
use super::watch::Watch;
use super::{CATCH_UP_MAX, Gateway, JobEvents, RequestContext, WatchUntil, convert};
use atelier_proto::client::v1 as wire;
use atelier_state::{Cancel, CancelCause, Command, Digest, JobId, LogIndex, Phase, Refusal};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use std::sync::Arc;
use tonic::{Code, Status};

impl Gateway {
    /// Notes that a client was told of a job that it asked for alone. One that others had asked for before could end with
    /// them, at whichever peer they are.
    pub fn asked_alone(&self, accepted: &wire::SubmitReply) {
        if accepted.duplicate {
            self.awaited.keep(&accepted.job_id);
        }
    }

    /// Returns a job from the local view, without waiting.
    pub fn job_in_view(&self, id: &str) -> Option<wire::Job> {
        let (id, state) = (id.parse().ok()?, self.view().state);
        Some(convert::job(state.job(id)?, convert::position(&state, id)))
    }

    /// Returns why a job that this node has reported was cancelled.
    pub fn cancel_cause(&self, job: &wire::Job) -> Option<CancelCause> {
        if job.phase() != wire::Phase::Cancelled {
            return None;
        }
        let state = self.view().state;
        match job.job_id.parse().ok().and_then(|id| state.job(id)) {
            Some(stored) => stored.cancel_cause(),
            // It was purged since. The sentence that clients see is also a stored form.
            None => CancelCause::from_stored(&job.error),
        }
    }

    /// Returns the images that a running job has finished so far, in order.
    pub async fn finished_images(&self, job: JobId) -> Vec<Digest> {
        let worker = self.view().state.job(job).and_then(|job| Some(job.lease()?.node));
        let Some(worker) = worker else { return Vec::new() };
        let finished = self.checkpoints.finished(job, worker).await;
        finished.iter().map(|image| image.digest).collect()
    }

    pub(super) async fn do_watch(
        &self,
        context: &RequestContext,
        request: &wire::WatchRequest,
        until: WatchUntil,
    ) -> Result<JobEvents, Status> {
        let until = match until {
            WatchUntil::Leaving => &self.leaving,
            WatchUntil::Closing => &self.closing,
        };
        let wire::WatchRequest { job_id, after_index, previews } = request;
        let job = convert::job_id(job_id)?;
        self.reach(LogIndex(*after_index)).await?;
        let found = self.find_visible(context, job).await?;
        let watch = Watch {
            job,
            identity: context.principal.identity.clone(),
            sight: self.lookout.watch(job, &found),
            previews: *previews,
            view: self.log.view(),
            raft: self.log.status(),
            leaving: until.clone(),
            progress: self.progress.clone(),
            clock: Arc::clone(&self.clock),
        };
        Ok(watch.events().boxed())
    }

    /// Waits for the jobs that a stream names.
    pub(super) fn waits(
        &self,
        context: &RequestContext,
        requests: BoxStream<'static, Result<wire::AwaitRequest, Status>>,
    ) -> Waits {
        Waits {
            requests,
            identity: context.principal.identity.clone(),
            caller: self.lookout.waits.of(&caller()),
            lookout: self.lookout.clone(),
            view: self.log.view(),
            raft: self.log.status(),
            leaving: self.leaving.clone(),
            clock: Arc::clone(&self.clock),
        }
    }

    /// A job as this peer knows it; one that it does not know is looked for.
    pub(super) async fn job(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::Job, Status> {
        let job = convert::job_id(id)?;
        let view = match self.find_visible(context, job).await {
            Err(status) if status.code() == Code::NotFound => {
                return self.archived_job(&context.principal.identity, job).await;
            }
            found => found?,
        };
        let found = view.state.job(job).ok_or_else(|| super::not_found(job))?;
        Ok(convert::job(found, convert::position(&view.state, job)))
    }

    /// Cancels a job; one that was cancelled already answers as the first time.
    pub(super) async fn do_cancel(
        &self,
        context: &RequestContext,
        id: &str,
        cause: CancelCause,
    ) -> Result<wire::Job, Status> {
        let job = convert::job_id(id)?;
        let view = self.find_visible(context, job).await?;
        let phase = view.state.job(job).map(|job| &job.phase);
        if phase != Some(&Phase::Cancelled) {
            if phase.is_some_and(Phase::is_terminal) {
                return Err(refused(&Refusal::Terminal));
            }
            let deadline = self.settle(context.deadline).await;
            let finished_ms = self.clock.wall_ms();
            let reason = cause.to_stored(view.state.features());
            let cancel = Command::Cancel(Cancel { job, reason, finished_ms });
            let what = format!("cancelling job {job}");
            match self.propose(cancel, deadline, &what).await {
                Ok((index, _)) => self.show(index, &what).await?,
                // The proposer repeats itself: the first answer may have been lost.
                Err(refused) if !self.is_cancelled(job).await => return Err(refused),
                Err(_) => {}
            }
            tracing::info!(%job, "job cancelled");
        }
        self.job(context, id).await
    }

    /// Says whether a job is cancelled, as the leader knows it; no where none answers.
    async fn is_cancelled(&self, job: JobId) -> bool {
        let Ok(last) = self.leader.last_index(CATCH_UP_MAX).await else { return false };
        self.catch_up(last).await;
        self.view().state.job(job).is_some_and(|job| job.phase == Phase::Cancelled)
    }
}
