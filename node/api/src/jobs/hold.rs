//! Holds a request open until its job ends, across elections and the loss of a worker.
//!
//! A job is cancelled when the last client that waits for it disconnects, unless a client submitted
//! it without waiting. Clients that lose a connection retry at once, so the job gets a moment first.

use super::key_lookup::ANEW;
use super::request::GenerateRequest;
use crate::messages::errors;
use crate::{Gateway, Principal, RequestContext, WatchUntil};
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_state::limits::NAME_BYTES_MAX;
use atelier_state::{CancelCause, Job, State};
use futures_util::StreamExt;
use std::sync::Arc;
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
/// Jobs under one key that may be called off; then a repeat is refused. Filled by a client that never waits as long as a
/// picture takes.
const CALLED_OFF_MAX: u32 = 16;

/// One call that waits for a job.
pub struct JobWaiter {
    gateway: Arc<Gateway>,
    job_id: String,
    /// Its client knows how it went.
    told: bool,
    /// Which repetition of a call it is, from 1; 0: it is none.
    tries: u32,
}

impl Gateway {
    /// Accepts a request and registers its client as waiting. With `cancels`, the job is cancelled
    /// if the client disconnects, even before the job is accepted.
    ///
    /// # Errors
    /// As [`Gateway::submit_images`].
    pub async fn submit_held(
        self: &Arc<Self>,
        context: &RequestContext,
        mut request: GenerateRequest,
        cancels: bool,
        has_own_key: bool,
    ) -> Result<(wire::SubmitReply, JobWaiter), Status> {
        request.job.job_id = self.new_job_id().to_string();
        let mut waiter = self.waiter(&request.job.job_id, cancels);
        let accepted = self.submit_images(context, request).await;
        // A repeat is told another job than its own. Held before the first waiter goes, a job is never nobody's.
        let held = accepted.map(|accepted| {
            // One that somebody asked for alone is not a repeated call's to end; one whose client left is, and one that a
            // proxy brings again, whose peer has died.
            let is_own = !has_own_key || !accepted.duplicate;
            let waiter = self.waiter(&accepted.job_id, cancels && is_own);
            (accepted, waiter)
        });
        waiter.told();
        held
    }

    /// Accepts a request. If its key's job was cancelled by a disconnect, it gets a new job.
    ///
    /// # Errors
    /// As [`Gateway::submit_job`]; CANCELLED if that has happened to too many jobs with the key.
    pub async fn submit_images(
        &self,
        context: &RequestContext,
        mut request: GenerateRequest,
    ) -> Result<wire::SubmitReply, Status> {
        self.choose_seed(context, &mut request);
        let key = request.job.idempotency_key.clone();
        for spent in 1..=CALLED_OFF_MAX {
            let accepted = match self.accept(context, Ok(request.clone())).await {
                // Another node may have filled in other defaults, which this one then takes over.
                Err(status) if status.code() == Code::AlreadyExists && request.needs_defaults() => {
                    self.catch_up_with_leader().await;
                    self.accept(context, Ok(request.clone())).await?
                }
                accepted => accepted?,
            };
            if key.is_empty() || !self.was_called_off(&accepted).await {
                return Ok(accepted);
            }
            let suffix = format!("{ANEW}{spent}");
            request.job.idempotency_key = match key.len() + suffix.len() <= NAME_BYTES_MAX {
                true => format!("{key}{suffix}"),
                false => format!("{}{suffix}", blake3::hash(key.as_bytes())),
            };
        }
        Err(errors::key_cancelled_too_often(CALLED_OFF_MAX).status(Code::Cancelled))
    }

    async fn was_called_off(&self, accepted: &wire::SubmitReply) -> bool {
        if !accepted.duplicate {
            return false;
        }
        self.catch_up_with_own_writes().await;
        let state = self.view().state;
        let job = accepted.job_id.parse().ok().and_then(|id| state.job(id));
        job.is_some_and(|job| job.cancel_cause() == Some(CancelCause::Disconnected))
    }

    /// Notes that a call waits for a job; the job is cancelled when the last such call is dropped
    /// before its end, where that is asked for.
    pub fn waiter(self: &Arc<Self>, job_id: &str, cancels: bool) -> JobWaiter {
        self.parts.awaited.lock().enter(job_id, cancels);
        JobWaiter { gateway: self.clone(), job_id: job_id.to_owned(), told: false, tries: 0 }
    }

    /// Has a repeated call take over the first of some jobs that is no other call's.
    ///
    /// A job is another's while a call waits for it, and where it was given to one at the same try or a later one: a client
    /// that lost its answer once more comes with the next try. So equal calls that are repeated together get a job each.
    /// That holds at one peer. What others have given is not known here, so calls that are repeated at several peers may
    /// take over the same job, and share its pictures.
    pub fn take_over(
        self: &Arc<Self>,
        jobs: Vec<wire::SubmitReply>,
        tries: u32,
        cancels: bool,
    ) -> Option<(wire::SubmitReply, JobWaiter)> {
        let job = {
            let mut held = self.parts.awaited.lock();
            let job = jobs.into_iter().find(|job| held.is_free(&job.job_id, tries))?;
            held.give(&job.job_id, tries);
            held.enter(&job.job_id, cancels);
            job
        };
        let job_id = job.job_id.clone();
        let waiter = JobWaiter { gateway: self.clone(), job_id, told: false, tries };
        Some((job, waiter))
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
        let ended = tokio::select! {
            ended = self.ended(context, accepted) => ended,
            () = self.parts.clock.sleep(HELD_MAX) => {
                let message = errors::job_still_running(&accepted.job_id, HELD_MAX.as_secs());
                Err(message.status(Code::DeadlineExceeded))
            }
        };
        waiter.told();
        ended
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
                Err(status) if status.code() == Code::Unavailable && !self.is_closing() => {
                    self.parts.clock.sleep(AGAIN).await;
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
            if has_ended(self.view().state) || (is_shared && self.has_heirs(job).await) {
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
                    self.parts.clock.sleep(LEFT_MAX).await;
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
    gateway: &Gateway,
    context: &RequestContext,
    request: wire::WatchRequest,
) -> Result<wire::Job, Status> {
    let mut events = gateway.watch_job(context, &request, WatchUntil::Closing).await?;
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

    /// Has the job be a repeated call's, as [`Gateway::take_over`] does.
    pub fn give(&mut self, tries: u32) {
        self.tries = tries;
        self.gateway.parts.awaited.lock().give(&self.job_id, tries);
    }
}

impl Drop for JobWaiter {
    fn drop(&mut self) {
        // Where the peer leaves its clients are sent elsewhere, and find their jobs there.
        let told = self.told || self.gateway.is_leaving();
        let left = self.gateway.parts.awaited.lock().leave(&self.job_id, told);
        let Some(leaving) = left else { return };
        let (gateway, job_id, pause) =
            (self.gateway.clone(), self.job_id.clone(), pause_after(self.tries));
        tasks::spawn(async move {
            gateway.parts.clock.sleep(pause).await;
            let is_over = gateway.parts.awaited.lock().is_over(&job_id, leaving);
            if is_over && !gateway.is_leaving() {
                gateway.call_off(&job_id, true).await;
            }
        });
    }
}
