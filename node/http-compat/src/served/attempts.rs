//! Follows the attempts of one relayed job, and cancels the job when its client is gone.

use super::failure::unavailable;
use crate::error::Problem;
use crate::generate::succeeded;
use crate::{HttpState, messages};
use atelier_api::RelayedJob;
use atelier_ports::relay::{Attachment, Relay};
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::relay_verdict::Outcome;
use atelier_proto::peer::v1::{OriginFrame, RelayVerdict, origin_frame, worker_frame};
use atelier_state::JobId;
use axum::http::StatusCode;
use futures_util::future::{self, BoxFuture};
use futures_util::{FutureExt, StreamExt};
use std::time::Duration;
use tonic::{Code, Status};

/// How long a request waits while no worker of its model runs anything; then it gets 503.
const NO_WORKER_S_MAX: u32 = 60;
/// How long a request waits for another worker after an overloaded one; then it gets 429.
const OVERLOADED_S_MAX: u32 = 3;
/// The longest pause that an overloaded upstream can impose on a continuation at a time.
const POSTPONE_S_MAX: u32 = 5;
/// Breaks of a stream that count as no attempt, because each added text. The limit stops a request
/// that crashes every server.
const FREE_RETRIES_MAX: u32 = 16;
/// The interval at which the time limits are checked.
const TICK: Duration = Duration::from_secs(1);
/// How long an abandoned attempt stays attached while its job is being cancelled. If it were
/// dropped first, its worker would report a failure.
const CANCEL_WAIT_MAX: Duration = Duration::from_millis(500);

/// The attempts of one job.
pub(super) struct Attempts {
    http: HttpState,
    model: String,
    job: JobId,
    /// Taken on drop.
    relay: Option<Relay>,
    outcome: BoxFuture<'static, Result<Option<wire::Job>, Status>>,
    current: Option<Attachment>,
    count: u32,
    retries: u32,
    /// What the client gets if the job ends without another attempt. It may quote the request.
    last_error: Option<Problem>,
    /// By the node's clock. The leader enforces it too, but may be out of reach.
    deadline: Duration,
    tick: BoxFuture<'static, ()>,
    no_worker_s: u32,
    /// The last worker was declined, and the job waits for another.
    is_declined: bool,
    /// The job was refused, has ended, or has a final verdict, so it needs no cancelling.
    is_settled: bool,
}

/// What happened next.
pub(super) enum Event {
    /// A newer attempt waits to be made the current one.
    Attached(Attachment),
    /// The current attempt sent a frame.
    Frame(worker_frame::Frame),
    /// The current attempt's worker is gone.
    Detached,
}

impl Attempts {
    pub(super) fn new(http: HttpState, model: String, job: RelayedJob) -> Attempts {
        let clock = http.gateway.clock().clone();
        Attempts {
            http,
            model,
            job: job.id,
            relay: Some(job.relay),
            outcome: job.outcome,
            current: None,
            count: 0,
            retries: 0,
            last_error: None,
            deadline: clock.now() + job.deadline,
            tick: clock.sleep(TICK),
            no_worker_s: 0,
            is_declined: false,
            is_settled: false,
        }
    }

    pub(super) fn job(&self) -> JobId {
        self.job
    }

    /// Waits for the next event.
    ///
    /// # Errors
    /// When the job was refused or has ended, a time limit has passed, or the node shuts down.
    pub(super) async fn next(&mut self) -> Result<Event, Problem> {
        loop {
            let relay = self.relay.as_mut().expect("the relay is open until the drop");
            let frame = async {
                match &mut self.current {
                    Some(current) => current.frames.next().await,
                    None => future::pending().await,
                }
            };
            tokio::select! {
                biased;
                outcome = &mut self.outcome => self.check_outcome(outcome)?,
                () = &mut self.tick => self.check_limits()?,
                attachment = relay.next_attempt() => return Ok(Event::Attached(attachment)),
                frame = frame => {
                    let Some(frame) = frame.and_then(|frame| frame.frame) else {
                        self.current = None;
                        return Ok(Event::Detached);
                    };
                    return Ok(Event::Frame(frame));
                }
            }
        }
    }

    /// Makes an attempt the current one, which ends the stream of the one before.
    pub(super) fn replace(&mut self, attachment: Attachment) {
        self.current = Some(attachment);
        self.count += 1;
        (self.no_worker_s, self.is_declined) = (0, false);
    }

    /// Sends a frame to the current attempt; false if there is none, or its worker is gone.
    pub(super) fn send(&self, frame: origin_frame::Frame) -> bool {
        let frame = OriginFrame { frame: Some(frame) };
        self.current.as_ref().is_some_and(|current| current.worker.try_send(frame).is_ok())
    }

    /// Ends the current attempt. The reason is stored with the job, so it must quote no content.
    pub(super) fn end(&mut self, outcome: Outcome, reason: &str) {
        self.conclude(outcome, reason, 0);
    }

    /// Ends the current attempt as the one that completed a response of so many tokens.
    pub(super) fn succeed(&mut self, tokens: u64) {
        self.conclude(Outcome::Done, "", tokens);
    }

    fn conclude(&mut self, outcome: Outcome, reason: &str, tokens: u64) {
        let verdict = RelayVerdict { outcome: outcome.into(), reason: reason.to_owned(), tokens };
        let is_sent = self.send(origin_frame::Frame::Verdict(verdict));
        self.is_settled |=
            is_sent && matches!(outcome, Outcome::Done | Outcome::GiveUp | Outcome::Broken);
        self.current = None;
    }

    /// Ends the current attempt as failed. The first failure always counts, so that the job moves
    /// to another worker and the circuit breaker hears of it.
    pub(super) fn retry(&mut self, reason: &str, has_progressed: bool) {
        let is_free = has_progressed && (1..=FREE_RETRIES_MAX).contains(&self.retries);
        self.end(if is_free { Outcome::Requeue } else { Outcome::Retry }, reason);
        self.retries += 1;
        self.last_error = None;
    }

    /// Ends a continuation whose upstream is overloaded. The first time, the job moves to another
    /// worker. Then it waits, because its client cannot retry without losing the text.
    pub(super) async fn postpone(&mut self, reason: &str, problem: Problem) {
        let waits =
            self.last_error.as_ref().is_some_and(is_overload) && self.retries <= FREE_RETRIES_MAX;
        if waits {
            let seconds = problem.retry_after_s.unwrap_or(1).min(POSTPONE_S_MAX);
            self.http.gateway.clock().sleep(Duration::from_secs(seconds.into())).await;
        }
        self.end(if waits { Outcome::Requeue } else { Outcome::RetryBlameless }, reason);
        self.retries += 1;
        self.explain(problem);
    }

    /// Sets the client's error for the case that the failed attempt was the last.
    pub(super) fn explain(&mut self, problem: Problem) {
        self.last_error = Some(problem);
    }

    /// Moves the job to another worker, without counting an attempt.
    ///
    /// # Errors
    /// No worker is left.
    pub(super) async fn decline(&mut self, reason: &str, problem: Problem) -> Result<(), Problem> {
        // A worker that is merely overloaded can serve the client's retry.
        let problem = self.last_error.take().filter(is_overload).unwrap_or(problem);
        let token = self.current.as_ref().map_or(0, |current| current.attach.token);
        if !self.http.gateway.served.decline(&self.model, self.job, token).await {
            self.end(Outcome::GiveUp, reason);
            return Err(problem);
        }
        // This ends the lease if the log has not.
        self.end(Outcome::RetryBlameless, reason);
        self.explain(problem);
        self.is_declined = true;
        Ok(())
    }

    fn check_outcome(&mut self, outcome: Result<Option<wire::Job>, Status>) -> Result<(), Problem> {
        self.outcome = future::pending().boxed();
        let ended = match outcome {
            // An attempt proves that the job was accepted, whatever became of the reply.
            Err(_) if self.count > 0 => return Ok(()),
            Err(status) => {
                self.is_settled = status.code() != Code::DeadlineExceeded;
                return Err(status.into());
            }
            Ok(ended) => ended,
        };
        self.is_settled = true;
        if let Some(job) = ended {
            let leases = job.leases;
            succeeded(&self.http, job).map_err(|problem| {
                let explains = problem.code == "job_failed" && self.current.is_none();
                let last = self.last_error.take().filter(|_| explains);
                last.map_or(problem, |last| last.about(&self.job.to_string(), leases))
            })?;
        }
        let text = messages::response_incomplete(self.job);
        Err(Problem::new(StatusCode::BAD_GATEWAY, "job_failed", text))
    }

    fn check_limits(&mut self) -> Result<(), Problem> {
        let gateway = &self.http.gateway;
        self.tick = gateway.clock().sleep(TICK);
        let is_overloaded = self.is_declined && self.last_error.as_ref().is_some_and(is_overload);
        let is_served = self.current.is_some()
            || (!is_overloaded && gateway.served.is_serving_for(&self.model, self.job));
        self.no_worker_s = if is_served { 0 } else { self.no_worker_s + 1 };
        if gateway.clock().now() >= self.deadline {
            let text = messages::response_deadline_passed(self.job);
            self.end(Outcome::GiveUp, "the deadline has passed");
            return Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "deadline_missed", text));
        }
        // Another node can wait for this one's worker to return.
        let is_stranded =
            self.count == 0 && gateway.served.is_leaving_without_worker(&self.model, self.job);
        if gateway.requests.is_closing() || is_stranded {
            return Err(unavailable(messages::response_node_stopped()));
        }
        let declined = self.last_error.as_ref().filter(|_| self.is_declined);
        let limit_s = if is_overloaded { OVERLOADED_S_MAX } else { NO_WORKER_S_MAX };
        if self.no_worker_s < limit_s {
            return Ok(());
        }
        let down = || unavailable(messages::served_model_down(&self.model, limit_s));
        Err(declined.cloned().unwrap_or_else(down))
    }
}

fn is_overload(problem: &Problem) -> bool {
    problem.status == StatusCode::TOO_MANY_REQUESTS
}

impl Drop for Attempts {
    fn drop(&mut self) {
        if self.is_settled {
            return;
        }
        let (http, job) = (self.http.clone(), self.job.to_string());
        let attached = (self.relay.take(), self.current.take());
        tasks::spawn(async move {
            let limit = http.gateway.clock().sleep(CANCEL_WAIT_MAX);
            let first =
                future::select(http.gateway.jobs.call_off(&job, false).boxed(), limit).await;
            drop(attached);
            if let future::Either::Right(((), cancelling)) = first {
                cancelling.await;
            }
        });
    }
}
