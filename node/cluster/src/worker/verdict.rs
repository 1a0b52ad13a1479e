//! Decides how an attempt without a result ends. The first row that matches applies.
//!
//! | The error | The ending |
//! |---|---|
//! | stopped, for a hand-over | returned |
//! | stopped otherwise | none: the lease has ended |
//! | the engine is unfit | returned |
//! | the worker lacks memory or a model | too large |
//! | final, or of the request | failed |
//! | of the storage, and the job can wait | deferred |
//! | the engine has vanished, and the job can wait | lost |
//! | another of the engine, and the job can wait | deferred if the worker is sick, or else failed |
//! | any other | failed, by its likeliest cause |
//!
//! A job *can wait* from feature level 26 on, unless it is a request to a served model. On a
//! rollout's candidate, an error of the engine counts against the candidate instead. For a job with
//! its own weights, it counts only if the worker is sick, which [`super::health`] finds out.

use super::health::Fitness;
use super::{Assignment, LeaseKey, job_error};
use atelier_engine::port::{EngineError, Symptom, WorkError};
use atelier_engine::text_to_image::loras_of;
use atelier_state::blame::{Cause, Retry};
use atelier_state::ending::Ending;
use atelier_state::mutants::FeatureBug;
use atelier_state::part::Part;
use atelier_state::pools::Protocol;
use atelier_state::setbacks::LOST_LEASES_MAX;
use atelier_state::{Fail, features};

/// What the ending depends on, apart from the error and the worker's health.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) lease: LeaseKey,
    pub(super) kind: Kind,
    pub(super) level: u32,
    pub(super) is_on_candidate: bool,
    /// Which lease of the job it is, from 1.
    pub(super) number: u32,
    pub(super) has_failed_before: bool,
    pub(super) is_handed_over: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Image,
    /// An image job with a LoRA or a ControlNet.
    ImageWithWeights,
    Pool,
    /// A request to a served model.
    Request,
}

impl Kind {
    fn of(job: &Assignment, part: &Part) -> Kind {
        if job.is_of_pool() {
            Kind::Pool
        } else if part.node.as_ref().is_some_and(|node| node.serves.is_some()) {
            Kind::Request
        } else if loras_of(&job.kind, &job.parameters).is_empty() {
            Kind::Image
        } else {
            Kind::ImageWithWeights
        }
    }
}

impl Assignment {
    pub(super) fn is_of_pool(&self) -> bool {
        Protocol::of_kind(&self.kind).is_some()
    }
}

impl Case {
    pub(super) fn of(job: &Assignment, part: &Part, is_handed_over: bool) -> Case {
        Case {
            lease: (job.job, job.token),
            kind: Kind::of(job, part),
            level: part.features,
            is_on_candidate: part.lease(job.job).is_some_and(|lease| lease.is_on_candidate),
            number: job.number,
            has_failed_before: job.failures > 0,
            is_handed_over,
        }
    }

    /// Whether the ending depends on the worker's health.
    pub(super) fn needs_examination(&self, error: &WorkError) -> bool {
        // Below this level, the state does not limit the engines that a job loses.
        let is_limited = self.level >= features::RECORDED_FACTS || self.number <= LOST_LEASES_MAX;
        let is_lost = error.symptom == Symptom::Vanished && is_limited;
        self.is_in_doubt(error) && !is_lost
    }

    /// Returns the ending; `None` if the lease has ended already. `fitness` is the result of the
    /// examination, if one was needed.
    pub(super) fn ending(
        &self,
        error: &WorkError,
        fitness: Option<Fitness>,
        now_ms: u64,
    ) -> Option<Ending> {
        let (job, token) = self.lease;
        match error.error {
            EngineError::Stopped if !self.is_handed_over => return None,
            EngineError::Stopped | EngineError::Unfit(_) => {
                return Some(Ending::returned(job, token));
            }
            _ => {}
        }

        let text = job_error::for_tenant(&error.to_string());
        let fail = Fail { job, token, error: text, permanent: error.is_final, finished_ms: now_ms };
        let cause = match fitness {
            Some(Fitness::Sick) => Cause::Worker,
            Some(Fitness::Healthy | Fitness::Untested) => Cause::PresumedRequest,
            None if !self.is_in_doubt(error) => self.likeliest_cause(error),
            None if FeatureBug::LostEngineUncounted.is_on() => {
                return Some(Ending::returned(job, token));
            }
            None => return Some(Ending::Lost(fail)),
        };

        let is_deferred = self.can_wait()
            && !error.is_final
            && cause.consequences_on(self.is_on_candidate).retry == Retry::Deferred
            && !(cause == Cause::Storage && FeatureBug::StorageTroubleCharged.is_on());
        Some(match cause {
            Cause::Capacity => Ending::TooLarge(fail, error.missing_bytes),
            _ if is_deferred => Ending::Deferred(fail, cause),
            _ => Ending::Failed(fail, cause),
        })
    }

    /// Whether the job or the worker may have caused the error, and that decides who pays for it.
    fn is_in_doubt(&self, error: &WorkError) -> bool {
        let is_charged_to_candidate = self.is_on_candidate && self.kind == Kind::Image;
        matches!(error.error, EngineError::Crashed(_) | EngineError::Failed(_))
            && matches!(error.cause, Cause::Worker | Cause::PresumedRequest)
            && !error.is_final
            && !is_charged_to_candidate
            && self.can_wait()
    }

    fn can_wait(&self) -> bool {
        self.level >= features::RESILIENCE && self.kind != Kind::Request
    }

    /// Returns the cause of an error for which no examination is made.
    fn likeliest_cause(&self, error: &WorkError) -> Cause {
        // A pool's job can crash any server, and a client's weights can spoil any worker's output.
        let is_suspect = matches!(self.kind, Kind::Pool | Kind::ImageWithWeights)
            || (self.has_failed_before && !self.is_on_candidate);
        match error.cause {
            Cause::Capacity if FeatureBug::TooLargeBlamesWorker.is_on() => Cause::Worker,
            Cause::Worker if is_suspect => Cause::PresumedRequest,
            cause => cause,
        }
    }
}

#[cfg(test)]
mod tests;
