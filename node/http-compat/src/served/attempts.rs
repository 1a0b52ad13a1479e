//! Follows the attempts of one relayed job, and cancels the job when its client is gone.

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
    /// By the node's clock. The leader enforces it too, but may be out of reach.
    deadline: Duration,
    tick: BoxFuture<'static, ()>,
    no_worker_s: u32,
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
            deadline: clock.now() + job.deadline,
            tick: clock.sleep(TICK),
            no_worker_s: 0,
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
        self.no_worker_s = 0;
    }

    /// Sends a frame to the current attempt; false if there is none, or its worker is gone.
    pub(super) fn send(&self, frame: origin_frame::Frame) -> bool {
        let frame = OriginFrame { frame: Some(frame) };
        self.current.as_ref().is_some_and(|current| current.worker.try_send(frame).is_ok())
    }

    /// Ends the current attempt. The reason is stored with the job, so it must quote no content.
    pub(super) fn end(&mut self, outcome: Outcome, reason: &str) {
        let verdict = RelayVerdict { outcome: outcome.into(), reason: reason.to_owned() };
        let is_sent = self.send(origin_frame::Frame::Verdict(verdict));
        self.is_settled |= is_sent && outcome != Outcome::Retry;
        self.current = None;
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
        ended.map(|job| succeeded(&self.http, job)).transpose()?;
        let text = messages::response_incomplete(self.job);
        Err(Problem::new(StatusCode::BAD_GATEWAY, "job_failed", text))
    }

    fn check_limits(&mut self) -> Result<(), Problem> {
        let gateway = &self.http.gateway;
        self.tick = gateway.clock().sleep(TICK);
        let is_served = self.current.is_some() || gateway.is_serving(&self.model);
        self.no_worker_s = if is_served { 0 } else { self.no_worker_s + 1 };
        if gateway.clock().now() >= self.deadline {
            let text = messages::response_deadline_passed(self.job);
            self.end(Outcome::GiveUp, "the deadline has passed");
            return Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "deadline_missed", text));
        }
        let text = if gateway.is_closing() {
            messages::response_node_stopped()
        } else if self.no_worker_s >= NO_WORKER_S_MAX {
            messages::served_model_down(&self.model, NO_WORKER_S_MAX)
        } else {
            return Ok(());
        };
        let mut problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", text);
        problem.retry_after_s = Some(1);
        Err(problem)
    }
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
            let first = future::select(http.gateway.call_off(&job, false).boxed(), limit).await;
            drop(attached);
            if let future::Either::Right(((), cancelling)) = first {
                cancelling.await;
            }
        });
    }
}
