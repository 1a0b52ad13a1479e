//! Decides who has caused an attempt's failure, and which command records that.
//!
//! An engine's error does not show whether the job or the worker is at fault. So the worker tests
//! itself, and the job loses an attempt only if it is healthy. Otherwise the job is deferred.

use super::attempt::{AttemptParts, Orders, is_of_pool};
use super::health::{Fitness, Stopwatch};
use super::{Assignment, job_error};
use atelier_engine::port::{EngineError, Output, WorkError};
use atelier_engine::text_to_image::loras_of;
use atelier_state::blame::{Cause, Penalty, Retry};
use atelier_state::mutants::FeatureBug;
use atelier_state::part::Part;
use atelier_state::{Command, Fail, features};

/// Gives an engine's error its true cause, and records the outcome in the worker's health.
pub(super) async fn record(
    parts: &AttemptParts,
    job: &Assignment,
    orders: &Orders,
    result: Result<Vec<Output>, WorkError>,
    stopwatch: Stopwatch,
) -> Result<Vec<Output>, WorkError> {
    let result = match result {
        Ok(outputs) => Ok(outputs),
        Err(error) => Err(judge(parts, job, orders, error).await),
    };
    parts.health.record_attempt(job.job, &result, stopwatch);
    result
}

/// Returns `Stopped` if the attempt must end before the cause is known.
async fn judge(
    parts: &AttemptParts,
    job: &Assignment,
    orders: &Orders,
    error: WorkError,
) -> WorkError {
    let part = parts.link.part(&[]);
    let has_failed = matches!(error.error, EngineError::Crashed(_) | EngineError::Failed(_));
    let is_in_doubt = has_failed
        && !error.is_final
        && matches!(error.cause, Cause::Worker | Cause::PresumedRequest | Cause::Storage);
    if !is_in_doubt || !is_deferred(&part, job, Cause::Worker) {
        return with_likeliest_cause(&part, job, error);
    }
    if FeatureBug::SickWorkerUnprobed.is_on() {
        return error.caused_by(Cause::PresumedRequest);
    }

    let is_last = part.lease(job.job).is_some_and(|lease| lease.is_last_attempt);
    let fitness = tokio::select! {
        biased;
        () = orders.stop.cancelled() => return EngineError::Stopped.into(),
        () = orders.hand_over.cancelled() => return EngineError::Stopped.into(),
        fitness = parts.health.examine(job.job, &error, is_last) => fitness,
    };
    match fitness {
        _ if error.cause == Cause::Storage => error,
        Fitness::Healthy | Fitness::Untested => error.caused_by(Cause::PresumedRequest),
        Fitness::Sick => error.caused_by(Cause::Worker),
    }
}

/// Returns the command that ends a failed attempt.
pub(super) fn command(parts: &AttemptParts, job: &Assignment, failed: &WorkError) -> Command {
    let fail = Fail {
        job: job.job,
        token: job.token,
        error: job_error::for_tenant(&failed.to_string()),
        permanent: failed.is_final,
        finished_ms: parts.clock.wall_ms(),
    };

    let is_planted = failed.cause == Cause::Storage && FeatureBug::StorageTroubleCharged.is_on();
    if !failed.is_final && !is_planted && is_deferred(&parts.link.part(&[]), job, failed.cause) {
        return Command::Defer(fail, failed.cause);
    }
    parts.leases.failure(fail, failed)
}

fn is_deferred(part: &Part, job: &Assignment, cause: Cause) -> bool {
    let is_relayed = !is_of_pool(job) && part.node.as_ref().is_some_and(|it| it.serves.is_some());
    part.features >= features::RESILIENCE
        && !is_relayed
        && part.consequences(job.job, cause).retry == Retry::Deferred
}

/// Guesses the cause where a job cannot wait for a test, or a rollout's candidate is on trial.
fn with_likeliest_cause(part: &Part, job: &Assignment, error: WorkError) -> WorkError {
    // A client's weights can spoil the output of any worker and any version.
    let has_own_weights = || !loras_of(&job.kind, &job.parameters).is_empty();
    let has_failed_before = || {
        let is_on_trial = part.consequences(job.job, Cause::Worker).strike == Penalty::Always;
        !is_on_trial && job.failures > 0
    };
    match error.cause {
        Cause::Capacity if FeatureBug::TooLargeBlamesWorker.is_on() => {
            error.caused_by(Cause::Worker)
        }
        // A pool's job can crash or hang any server.
        Cause::Worker if is_of_pool(job) || has_own_weights() || has_failed_before() => {
            error.caused_by(Cause::PresumedRequest)
        }
        _ => error,
    }
}
