//! Takes a lease to its end. It only moves data: [`super::verdict`] decides how a failure ends.
//!
//! ```text
//!   fetch ──► run ──► store ──► report the result
//!     └────────┴────────┴─────► examine the worker ──► report the ending
//! ```
//!
//! Nothing is reported once the lease has ended. Whether a report counts is up to its fencing token.

mod fetch;
mod run;
mod store;

pub(super) use store::storage_error;

use super::checkpointer::Checkpointer;
use super::delivery::PoolDelivery;
use super::health::{Fitness, Health};
use super::overlap::Turn;
use super::uploads::Uploads;
use super::verdict::Case;
use super::{Assignment, LeaseKey, LeaseLink, Link};
use crate::proposer::ProposeFailure;
use crate::traces::{self, Tracer};
use atelier_engine::port::{Engine, EngineError, EngineState, WorkError};
use atelier_ports::Clock;
use atelier_ports::model_store::ModelStore;
use atelier_state::ending::Ending;
use atelier_state::{Command, Refusal, Reply};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The pause before a report that did not reach the log is proposed again.
pub(super) const RETRY: Duration = Duration::from_millis(200);
/// How long a slot stays empty after its worker has failed a job through its own fault.
const SICK_REST: Duration = Duration::from_secs(5);
/// The wait for a report's reply after the lease has ended, because that report may have ended it.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(1);

pub(super) struct AttemptParts {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) link: Arc<dyn Link>,
    pub(super) leases: Arc<dyn LeaseLink>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) tracer: Tracer,
    pub(super) health: Arc<Health>,
    pub(super) uploads: Arc<Uploads>,
    pub(super) models: Option<Arc<dyn ModelStore>>,
    /// The model that the lease was granted for.
    pub(super) model: Option<Arc<str>>,
    /// The supervisor's name for the work.
    pub(super) work: u64,
    pub(super) checkpoint_steps: u32,
    pub(super) turn: Turn,
}

/// The supervisor's signals to a running attempt.
#[derive(Clone, Default)]
pub(super) struct Orders {
    /// The lease has ended, so nothing more is proposed.
    pub(super) stop: CancellationToken,
    /// The lease was revoked, and the leader ends its trace. It is set before `stop`.
    pub(super) taken_back: CancellationToken,
    /// Stop at the next step, send the checkpoint to a peer and return the lease. An attempt that
    /// has its result ignores it.
    pub(super) hand_over: CancellationToken,
}

/// What all phases share.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    parts: &'a AttemptParts,
    job: &'a Assignment,
    orders: &'a Orders,
}

/// How an attempt has ended.
enum Ended {
    Completed,
    /// The log has its ending. If the worker `is_sick`, the next job would probably fail here too.
    WithoutResult {
        error: String,
        is_sick: bool,
    },
    TooLate(Refusal),
    Stopped,
}

/// Works on a lease to its end.
pub(super) async fn run(parts: AttemptParts, job: Assignment, orders: Orders) {
    let begun = parts.clock.now();
    let mut trace = parts.tracer.attempt(job.trace.clone(), job.job, job.number);
    let attempt = Attempt { parts: &parts, job: &job, orders: &orders };
    let ended = tokio::select! {
        biased;
        ended = attempt.work(&mut trace) => ended,
        never = parts.turn.offer(&*parts.link, attempt.lease()) => match never {},
    };

    ended.log(parts.clock.now() - begun);
    let is_recorded = matches!(ended, Ended::Completed | Ended::WithoutResult { .. });
    if let Some(trace) = trace.filter(|_| is_recorded || !orders.taken_back.is_cancelled()) {
        trace.end(ended.error());
    }

    // The leader gives no job to a slot whose attempt is still in the heartbeats.
    if let Ended::WithoutResult { is_sick: true, .. } = ended {
        let rest = parts.clock.sleep(SICK_REST);
        drop(parts);
        orders.hand_over.run_until_cancelled(rest).await;
    }
}

impl Attempt<'_> {
    async fn work(self, trace: &mut Option<traces::Attempt>) -> Ended {
        let Attempt { parts, job, .. } = self;
        let (mut checkpointer, checkpoints) = Checkpointer::new(parts, job);
        let (committed, is_committed) = watch::channel(false);
        let delivery = PoolDelivery::new(parts, self.lease(), is_committed);

        let sinks = run::Sinks { checkpoints, delivery: delivery.clone(), trace };
        let generated = match self.fetch(&mut checkpointer).await {
            Ok(work) => self.run(work, &mut checkpointer, sinks).await,
            Err(error) => Err(error),
        };
        let generated = match self.check_model().and(generated) {
            Ok(generated) => generated,
            Err(error) => return self.fail(error, Some(&mut checkpointer)).await,
        };

        let complete = match self.store(generated, &mut checkpointer, &delivery).await {
            Ok(complete) => complete,
            Err(error) => return self.fail(error, None).await,
        };

        match self.report(complete).await {
            None => Ended::Stopped,
            // A result that breaks a limit would break it again.
            Some(Reply::Refused(Refusal::Invalid(reason))) => {
                let error = EngineError::Refused(format!("result was refused: {reason}"));
                self.fail(error.into(), None).await
            }
            Some(Reply::Refused(refusal)) => Ended::TooLate(refusal),
            Some(_) => {
                committed.send_replace(true);
                Ended::Completed
            }
        }
    }

    /// Rejects the result of another model than the lease names.
    ///
    /// 1. A rollout changes the node's target, and the node begins to load the candidate.
    /// 2. It is rolled back before the roster shows that, and the node gets a lease for the stable
    ///    version.
    /// 3. The candidate becomes ready and runs the job.
    ///
    /// A node does not switch again while it holds the lease, so checking afterwards is enough.
    fn check_model(self) -> Result<(), WorkError> {
        let is_other = |state: &EngineState| match (state, &self.parts.model) {
            (EngineState::Ready(info), Some(model)) => {
                info.files.manifest.is_some() && *info.model != **model
            }
            _ => false,
        };
        match self.parts.engine.engines().iter().any(is_other) {
            true => Err(unfit("it has loaded another model version")),
            false => Ok(()),
        }
    }

    /// Ends the attempt without a result. There is no `checkpointer` if the engine had finished.
    async fn fail(self, error: WorkError, checkpointer: Option<&mut Checkpointer<'_>>) -> Ended {
        let Attempt { parts, job, .. } = self;
        let (error, fitness) = match self.examine(&error).await {
            Ok(fitness) => (error, fitness),
            Err(stopped) => (stopped, None),
        };

        parts.clock.settled().await;
        let Some(ending) = self.case().ending(&error, fitness, parts.clock.wall_ms()) else {
            return Ended::Stopped;
        };
        log_ending(&ending, &error);

        let had_result = checkpointer.is_none();
        if let Some(checkpointer) = checkpointer {
            ending.failure().inspect(|(_, cause)| parts.health.job_failed(job.job, *cause));
            self.leave_checkpoint(&error, checkpointer).await;
        }

        let is_deferred = matches!(ending, Ending::Deferred(..) | Ending::Lost(_));
        let is_sick = is_deferred && (had_result || parts.health.is_breaker_open());
        let error = ending.failure().map_or("the job was handed over", |(fail, _)| &fail.error);
        let error = error.to_owned();
        match self.report(ending.command_of(&parts.link.part(&[]))).await {
            None => Ended::Stopped,
            Some(Reply::Refused(refusal)) => Ended::TooLate(refusal),
            Some(_) => Ended::WithoutResult { error, is_sick },
        }
    }

    /// Finds out whether the worker is healthy, if the ending depends on that.
    async fn examine(self, error: &WorkError) -> Result<Option<Fitness>, WorkError> {
        if !self.case().needs_examination(error) {
            return Ok(None);
        }
        let examination = self.parts.health.examine(self.job.job, error);
        self.unless_stopped(examination).await.map(Some)
    }

    /// Leaves the newest checkpoint where the next attempt finds it.
    async fn leave_checkpoint(self, error: &WorkError, checkpointer: &mut Checkpointer<'_>) {
        if error.is_final || matches!(error.error, EngineError::Unfit(_)) {
            return;
        }

        // No node can fetch it from one that stops, or from an ephemeral worker.
        if error.error == EngineError::Stopped || self.parts.link.part(&[]).is_ephemeral {
            self.orders.stop.run_until_cancelled(checkpointer.hand_over()).await;
        } else {
            checkpointer.settle().await;
        }
    }

    /// Proposes a command until the log has a reply; `None` if the lease ends first.
    async fn report(self, command: Command) -> Option<Reply> {
        let (parts, stop) = (self.parts, &self.orders.stop);
        while !stop.is_cancelled() {
            let lease_ended = async {
                stop.cancelled().await;
                parts.clock.sleep(REPLY_WAIT_MAX).await;
            };
            let proposed = tokio::select! {
                biased;
                proposed = parts.link.propose(command.clone()) => proposed,
                () = lease_ended => return None,
            };

            match proposed {
                Ok((_, reply)) => return Some(reply),
                Err(error @ (ProposeFailure::Refused(_) | ProposeFailure::Stopped(_))) => {
                    tracing::error!(%error, "cannot report the attempt");
                    return None;
                }
                // A repeat gets the same reply.
                Err(error) => tracing::warn!(%error, "the report is not in the log yet; retrying"),
            }
            parts.clock.sleep(RETRY).await;
        }
        None
    }

    /// Runs a future, unless the lease ends or is to be handed over first.
    async fn unless_stopped<T>(self, future: impl Future<Output = T>) -> Result<T, WorkError> {
        tokio::select! {
            biased;
            () = self.orders.stop.cancelled() => Err(EngineError::Stopped.into()),
            () = self.orders.hand_over.cancelled() => Err(EngineError::Stopped.into()),
            output = future => Ok(output),
        }
    }

    fn case(self) -> Case {
        let Orders { stop, hand_over, .. } = self.orders;
        let is_handed_over = hand_over.is_cancelled() && !stop.is_cancelled();
        Case::of(self.job, &self.parts.link.part(&[]), is_handed_over)
    }

    fn lease(self) -> LeaseKey {
        (self.job.job, self.job.token)
    }
}

impl Ended {
    fn log(&self, elapsed: Duration) {
        let elapsed_ms = elapsed.as_millis();
        match self {
            Ended::Completed => tracing::info!(elapsed_ms, "attempt ends"),
            Ended::WithoutResult { .. } => {
                tracing::info!(elapsed_ms, "attempt ends without a result");
            }
            Ended::TooLate(refusal) => tracing::info!(%refusal, "answer came too late"),
            Ended::Stopped => tracing::info!("attempt was stopped"),
        }
    }

    /// Returns the error for its trace.
    fn error(&self) -> Option<String> {
        match self {
            Ended::Completed => None,
            Ended::WithoutResult { error, .. } => Some(error.clone()),
            Ended::TooLate(refusal) => Some(format!("the answer came too late: {refusal}")),
            Ended::Stopped => Some("the job was ended".to_owned()),
        }
    }
}

fn log_ending(ending: &Ending, error: &WorkError) {
    let cause = ending.failure().map(|(_, cause)| cause.code());
    match (ending, &error.error) {
        (Ending::TooLarge(_, 0), _) => {
            tracing::info!(%error, cause, "declined; another worker may run the job");
        }
        (Ending::TooLarge(..), _) => tracing::info!(%error, cause, "the job is too large here"),
        (_, EngineError::Stopped) => {}
        (_, EngineError::Unfit(reason)) => tracing::warn!(reason, "the job returns to the queue"),
        _ => tracing::warn!(%error, cause, is_final = error.is_final, "attempt failed"),
    }
}

fn unfit(reason: &str) -> WorkError {
    EngineError::Unfit(reason.to_owned()).into()
}
