//! Holds a request open until its job ends, across elections and the loss of a worker.
//!
//! A job is cancelled when the last client that waits for it disconnects, unless a client submitted
//! it without waiting. Clients that lose a connection retry at once, so the job gets a moment first.

use super::{Claim, Jobs};
use crate::messages::errors;
use crate::{Principal, RequestContext, WatchUntil};
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_state::{CancelCause, Job, State};
use futures_util::StreamExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Code, Status};

/// The longest that a call is held for its pictures; then it is told the job, which goes on.
const HELD_MAX: Duration = Duration::from_secs(600);
/// Between a client's leaving and its job's end: a repeat of the call takes the job over.
const LEFT_MAX: Duration = Duration::from_secs(3);
/// Before the first repetition of a call by OpenAI's libraries.
const PAUSE_FIRST: Duration = Duration::from_millis(500);
/// For a repeated call to come here.
const ARRIVES_MAX: Duration = Duration::from_secs(1);
/// How often a job whose client left is cancelled, while nobody knows it or nobody leads: with the pauses longer
/// than a submission is held.
const CANCELS_MAX: u32 = 12;
/// Before a peer that lags, or a holder that does not answer, is asked again.
const AGAIN: Duration = Duration::from_millis(250);

/// One call that waits for a job.
pub struct JobWaiter {
    pub(crate) jobs: Arc<Jobs>,
    pub(crate) job_id: String,
    /// Its client knows how it went.
    told: bool,
    /// Which repetition of a call it is, from 1; 0: it is none.
    tries: u32,
    /// It counts in [`Jobs::has_followed_prompts`].
    is_prompt: bool,
    claim: Option<Claim>,
}

impl Jobs {
    /// Notes that a call waits for a job; the job is cancelled when the last such call is dropped
    /// before its end, where that is asked for.
    pub fn waiter(self: &Arc<Self>, job_id: &str, cancels: bool) -> JobWaiter {
        self.awaited.lock().enter(job_id, cancels);
        let job_id = job_id.to_owned();
        JobWaiter {
            jobs: self.clone(),
            job_id,
            told: false,
            tries: 0,
            is_prompt: false,
            claim: None,
        }
    }

    /// Notes that a ComfyUI socket follows a prompt. A socket that closes cancels nothing.
    pub(crate) fn prompt_waiter(self: &Arc<Self>, job_id: &str) -> JobWaiter {
        let mut waiter = self.waiter(job_id, false);
        waiter.told();
        waiter.is_prompt = true;
        self.followed_prompts.fetch_add(1, Ordering::Relaxed);
        waiter
    }

    /// Returns whether a ComfyUI socket on this node follows an unfinished prompt.
    pub fn has_followed_prompts(&self) -> bool {
        self.followed_prompts.load(Ordering::Relaxed) > 0
    }

    /// Waits for a job to end. If the future is dropped, the waiter decides about the job.
    ///
    /// # Errors
    /// UNAVAILABLE when this node shuts down; DEADLINE_EXCEEDED after ten minutes.
    pub async fn end_of(
        &self,
        context: &RequestContext,
        accepted: &wire::SubmitReply,
        mut waiter: JobWaiter,
    ) -> Result<wire::Job, Status> {
        let ended = self.clock.timeout(HELD_MAX, self.ended(context, accepted)).await;
        waiter.told();
        if !matches!(ended, Some(Ok(_))) {
            // The job continues, and a retry may adopt it.
            waiter.claim = None;
        }

        ended.ok_or_else(|| {
            errors::job_still_running(&accepted.job_id, HELD_MAX.as_secs())
                .status(Code::DeadlineExceeded)
        })?
    }

    async fn ended(
        &self,
        context: &RequestContext,
        accepted: &wire::SubmitReply,
    ) -> Result<wire::Job, Status> {
        loop {
            let request = wire::WatchRequest {
                job_id: accepted.job_id.clone(),
                after_index: accepted.log_index,
                previews: false,
            };
            match last_of(self, context, request).await {
                Ok(job) => return Ok(job),
                Err(status)
                    if status.code() == Code::Unavailable && !self.requests.is_closing() =>
                {
                    self.clock.sleep(AGAIN).await;
                }
                Err(status) => return Err(status),
            }
        }
    }

    /// Cancels the job of a client that left, unless it `is_shared` and others wait for it. It may
    /// still be on its way into the log.
    pub async fn call_off(&self, job_id: &str, is_shared: bool) {
        let Ok(job) = job_id.parse() else { return };
        let has_ended =
            |state: State| state.job(job).is_some_and(|job: &Job| job.phase.is_terminal());
        for _ in 0..CANCELS_MAX {
            // Each time: somebody may have come back while nobody led.
            if has_ended(self.replica.state()) || (is_shared && self.has_heirs(job).await) {
                return;
            }
            // The client is gone, so the node cancels on its own behalf.
            let context = RequestContext::new(Principal::default()).with_timeout(LEFT_MAX);
            match self.cancel(&context, job_id, CancelCause::Disconnected).await {
                Ok(_) => {
                    tracing::info!(job = job_id, "its client left, so the job is cancelled");
                    return;
                }
                Err(status) if may_come(status.code()) => {
                    self.clock.sleep(LEFT_MAX).await;
                }
                Err(status) => {
                    tracing::debug!(job = job_id, reason = status.message(), "not cancelled");
                    return;
                }
            }
        }
    }

    /// Whether a job was cancelled only because its client disconnected.
    pub fn is_called_off(&self, job: &wire::Job) -> bool {
        self.cancel_cause(job) == Some(CancelCause::Disconnected)
    }
}

/// Whether a cancel that was answered so may be taken later: the job is on its way, or nobody leads.
fn may_come(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::NotFound | Code::DeadlineExceeded)
}

/// Follows a job to its end.
async fn last_of(
    jobs: &Jobs,
    context: &RequestContext,
    request: wire::WatchRequest,
) -> Result<wire::Job, Status> {
    let mut events = jobs.watch_job(context, &request, WatchUntil::Closing).await?;
    let mut last = None;
    while let Some(event) = events.next().await {
        last = event?.job;
    }
    last.ok_or_else(|| Status::internal("expected a watch to end with its job, got nothing"))
}

/// The longest that a client may take to call again: OpenAI's libraries double their pause at each try, up to eight seconds.
fn pause_after(tries: u32) -> Duration {
    let pause = PAUSE_FIRST * 2_u32.pow(tries.min(4));
    LEFT_MAX.max(pause + ARRIVES_MAX)
}

impl JobWaiter {
    /// The client was told how it went, so its leaving means nothing more.
    pub fn told(&mut self) {
        self.told = true;
    }

    /// Notes which retry the request is, since a client pauses longer before each.
    pub fn set_tries(&mut self, tries: u32) {
        self.tries = tries;
    }

    pub(crate) fn with_claim(mut self, claim: Claim) -> JobWaiter {
        self.claim = Some(claim);
        self
    }
}

impl Drop for JobWaiter {
    fn drop(&mut self) {
        if self.is_prompt {
            self.jobs.followed_prompts.fetch_sub(1, Ordering::Relaxed);
        }

        if let Some(claim) = self.claim.take().filter(|_| self.told) {
            claim.answered();
        }

        // Where the peer leaves its clients are sent elsewhere, and find their jobs there.
        let told = self.told || self.jobs.requests.is_leaving();
        let left = self.jobs.awaited.lock().leave(&self.job_id, told);
        let Some(leaving) = left else { return };
        let (jobs, job_id, pause) =
            (self.jobs.clone(), self.job_id.clone(), pause_after(self.tries));
        tasks::spawn(async move {
            jobs.clock.sleep(pause).await;
            let is_over = jobs.awaited.lock().is_over(&job_id, leaving);
            if is_over && !jobs.requests.is_leaving() {
                jobs.call_off(&job_id, true).await;
            }
        });
    }
}
