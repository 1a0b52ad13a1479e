//! Reads and watches single jobs.

mod cancel;
mod claim;
mod delete;
pub(crate) mod filter;
mod hold;
pub(crate) mod key_lookup;
pub(crate) mod notifier;
pub(crate) mod queue;
pub(crate) mod remote_waiters;
pub(crate) mod searches;
pub(crate) mod wait;
pub(crate) mod watch;

pub use claim::{Claim, KeyOrigin};
pub(crate) use delete::DELETE_JOBS_MAX;
pub use delete::DeletedJobs;
pub use filter::JobFilter;
pub use hold::JobWaiter;
pub use key_lookup::{BETWEEN_JOBS_MS, KeyedJob, Keys, Part};

use crate::archive::Archive;
use crate::auth::own_figures::{own_queued, positioned};
use crate::gateway::Common;
use crate::limits::fair_semaphore::caller;
use crate::models::Models;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::{JobEvents, JobNotifier, RequestContext, WatchUntil, convert};
use atelier_artifacts::checkpoints::Checkpoints;
use atelier_cluster::progress::ProgressFollower;
use atelier_cluster::waiters::AwaitedJobs;
use atelier_ports::{Clock, Entropy};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::lists::PhaseKind;
use atelier_state::{CancelCause, Digest, JobId, LogIndex};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use tokio::sync::watch as channel;
use tonic::Status;
use wait::Waits;
use watch::Watch;

/// Reads, watches, cancels and deletes accepted jobs.
#[non_exhaustive]
pub struct Jobs {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    archive: Arc<Archive>,
    models: Arc<Models>,
    notifier: Arc<JobNotifier>,
    pub(crate) searches: Arc<searches::Searches>,
    progress: ProgressFollower,
    checkpoints: Arc<Checkpoints>,
    pub(crate) awaited: Arc<AwaitedJobs>,
    /// The waiters of [`Jobs::prompt_waiter`].
    followed_prompts: AtomicUsize,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    leaving: channel::Receiver<bool>,
    closing: channel::Receiver<bool>,
}

impl Jobs {
    pub(crate) fn new(common: &Common, archive: &Arc<Archive>, models: &Arc<Models>) -> Arc<Jobs> {
        Arc::new(Jobs {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            archive: archive.clone(),
            models: models.clone(),
            notifier: common.parts.lookout.clone(),
            searches: Arc::default(),
            progress: common.parts.progress.clone(),
            checkpoints: common.parts.checkpoints.clone(),
            awaited: common.parts.awaited.clone(),
            followed_prompts: AtomicUsize::new(0),
            clock: common.parts.clock.clone(),
            entropy: common.parts.entropy.clone(),
            leaving: common.parts.leaving.clone(),
            closing: common.parts.closing.clone(),
        })
    }

    /// Streams the outcomes of the jobs that a stream names.
    pub(crate) async fn await_jobs(
        &self,
        context: &RequestContext,
        requests: BoxStream<'static, Result<wire::AwaitRequest, Status>>,
    ) -> Result<BoxStream<'static, Result<wire::AwaitReply, Status>>, Status> {
        let operation = async { Ok(self.waits(context, requests).answers().boxed()) };
        self.requests.measured(context, rpc::AWAIT, operation).await
    }

    /// Reads a job.
    pub async fn read_job(&self, context: &RequestContext, id: &str) -> Result<wire::Job, Status> {
        let operation = async {
            self.replica.freshen(context).await?;
            let job = self.archive.job(context, id).await?;
            Ok(self.archive.with_objects(job).await)
        };
        self.requests.measured(context, rpc::GET_JOB, operation).await
    }

    /// Reads a job from this node's state as a step of another request; it is not counted in the metrics.
    pub async fn read_job_locally(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::Job, Status> {
        context.run(self.archive.job(context, id)).await
    }

    /// Notes that a client was told of a job that it asked for alone. One that others had asked for before could end with
    /// them, at whichever peer they are.
    pub fn asked_alone(&self, accepted: &wire::SubmitReply) {
        if accepted.duplicate {
            self.awaited.keep(&accepted.job_id);
        }
    }

    /// Returns a job from the local view, without waiting.
    pub fn job_in_view(&self, id: &str) -> Option<wire::Job> {
        let (id, state) = (id.parse().ok()?, self.replica.state());
        let job = state.job(id)?;
        let tenant = Some(&*job.submit.tenant).filter(|it| self.replica.has_confined_callers(it));
        Some(positioned(&state, job, tenant))
    }

    /// Whether a job that the caller may see has ended, according to the local view.
    pub fn has_ended(&self, identity: &atelier_auth::Identity, id: &str) -> bool {
        let state = self.replica.state();
        let job = id.parse().ok().and_then(|id| crate::visible_job(&state, identity, id));
        job.is_some_and(|job| job.phase.is_terminal())
    }

    /// Returns the media type of an artifact that is the result of a job.
    pub fn media_type(&self, digest: &str) -> Option<String> {
        Some(self.replica.state().artifact_holders(&digest.parse().ok()?)?.media_type.clone())
    }

    /// Returns the name, the size and the free places of each limit on a tenant's unfinished jobs.
    /// For a tenant that callers are confined to, the other tenants' jobs take no places.
    pub fn queue_limits(&self, tenant: &str) -> Vec<(&'static str, usize, usize)> {
        self.queue_limits_in("", tenant)
    }

    /// As [`Jobs::queue_limits`], for a pool; an empty name is the image queue.
    pub fn queue_limits_in(&self, pool: &str, tenant: &str) -> Vec<(&'static str, usize, usize)> {
        let (state, pool) = (self.replica.state(), Some(pool).filter(|name| !name.is_empty()));
        let unfinished = || match pool {
            Some(pool) => {
                let phases = [PhaseKind::Queued, PhaseKind::Leased].into();
                state.select_pool(pool, Some(tenant), phases).count()
            }
            None => state.tenant_jobs_count(tenant),
        };
        let limit = |name, max: usize, taken| (name, max, max.saturating_sub(taken));
        let own = state.settings().queue_tenant_jobs_max();
        let own = (own > 0).then(|| limit("tenant", own, unfinished()));
        let queued = match self.replica.has_confined_callers(tenant) {
            true => own_queued(&state, pool, tenant),
            false => state.queue_counts(pool).queued,
        };
        let all = limit("queue", state.settings().queue_jobs_max(), queued);
        own.into_iter().chain([all]).collect()
    }

    /// Returns the setting `images.hide_prompts`.
    pub fn hides_prompts(&self) -> bool {
        self.replica.state().settings().hides_prompts()
    }

    /// Returns the generation parameters that an image of a job carries; empty if they are hidden.
    pub fn image_parameters(&self, job: &wire::Job, index: u32, png: &[u8]) -> String {
        if self.hides_prompts() {
            return String::new();
        }
        let job = wire::Job { model: self.models.model_of(job), ..job.clone() };
        atelier_prompt::infotext::of_image(&job, index, png)
    }

    /// Returns why a job that this node has reported was cancelled.
    pub fn cancel_cause(&self, job: &wire::Job) -> Option<CancelCause> {
        if job.phase() != wire::Phase::Cancelled {
            return None;
        }
        let state = self.replica.state();
        match job.job_id.parse().ok().and_then(|id| state.job(id)) {
            Some(stored) => stored.cancel_cause(),
            // It was purged since. The sentence that clients see is also a stored form.
            None => CancelCause::from_stored(&job.error),
        }
    }

    /// Returns the images that a running job has finished so far, in order.
    pub async fn finished_images(&self, job: JobId) -> Vec<Digest> {
        let worker = self.replica.state().job(job).and_then(|job| Some(job.lease()?.node));
        let Some(worker) = worker else { return Vec::new() };
        let finished = self.checkpoints.finished(job, worker).await;
        finished.iter().map(|image| image.digest).collect()
    }

    /// Streams a job's events.
    pub async fn watch_job(
        &self,
        context: &RequestContext,
        request: &wire::WatchRequest,
        until: WatchUntil,
    ) -> Result<JobEvents, Status> {
        let operation = async {
            let until = match until {
                WatchUntil::Leaving => &self.leaving,
                WatchUntil::Closing => &self.closing,
            };
            let wire::WatchRequest { job_id, after_index, previews } = request;
            let job = convert::job_id(job_id)?;
            self.replica.reach(LogIndex(*after_index)).await?;
            let found = self.replica.find_visible(context, job).await?;
            let watch = Watch {
                job,
                identity: context.principal.identity.clone(),
                sight: self.notifier.watch(job, &found),
                previews: *previews,
                view: self.replica.watch(),
                raft: self.replica.log.status(),
                leaving: until.clone(),
                progress: self.progress.clone(),
                clock: Arc::clone(&self.clock),
            };
            Ok(watch.events().boxed())
        };
        self.requests.measured(context, rpc::WATCH, operation).await
    }

    /// Waits for the jobs that a stream names.
    pub(crate) fn waits(
        &self,
        context: &RequestContext,
        requests: BoxStream<'static, Result<wire::AwaitRequest, Status>>,
    ) -> Waits {
        Waits {
            requests,
            identity: context.principal.identity.clone(),
            caller: self.notifier.waits.of(&caller()),
            lookout: self.notifier.clone(),
            view: self.replica.watch(),
            raft: self.replica.log.status(),
            leaving: self.leaving.clone(),
            clock: Arc::clone(&self.clock),
        }
    }
}
