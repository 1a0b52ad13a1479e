//! Why an attempt failed, and the one table of what follows from that.
//!
//! `apply`, the circuit breaker and the rollout all read this table, for image jobs and for
//! requests to served models. Nothing else decides who is charged with a failure.

use crate::job::JobId;
use crate::state::State;

/// The party that caused the failure of an attempt. The numbers are stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The request exceeded its own time limit, lost its client, or has an input that no node has.
    Request = 1,
    /// The request, unless it then succeeds elsewhere: an engine refused it, or failed with it and
    /// then passed a probe.
    PresumedRequest = 2,
    /// The worker is too small for the job, or cannot take the request now.
    Capacity = 3,
    /// The engine crashed, hung or produced invalid output, and was not shown to be healthy.
    Worker = 4,
    /// The same, on a rollout's candidate.
    Model = 5,
    /// An input could not be fetched or read, or a result could not be stored.
    Storage = 6,
}

/// What follows from a [`Cause`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consequences {
    /// What happens to the job.
    pub retry: Retry,
    /// Whether the failure counts towards the worker's circuit breaker.
    pub breaker: Penalty,
    /// Whether it counts against a rollout's candidate. A job that may count runs on the stable
    /// version next, without using up an attempt.
    pub strike: Penalty,
}

/// What happens to a job after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retry {
    /// It uses up an attempt, and waits for its backoff.
    Counted,
    /// It goes to another worker at once, and uses up no attempt.
    Decline,
    /// It waits for a backoff, and uses up no attempt. A request to a served model cannot wait, and
    /// is treated as with [`Retry::Counted`]; so is every job below feature level 26.
    Deferred,
}

/// Whether a failure is counted against a worker or a model version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Penalty {
    /// It is not.
    Never,
    /// Only if the job then succeeds, which shows that it was not at fault.
    IfJobSucceeds,
    /// It is.
    Always,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Cause; 6] = [
        Cause::Request,
        Cause::PresumedRequest,
        Cause::Capacity,
        Cause::Worker,
        Cause::Model,
        Cause::Storage,
    ];

    /// Returns the cause that is stored as a number.
    pub fn from_number(number: u32) -> Option<Cause> {
        Cause::ALL.into_iter().find(|cause| *cause as u32 == number)
    }

    /// Returns this cause's row of the table.
    pub fn consequences(self) -> Consequences {
        use Penalty::{Always, IfJobSucceeds, Never};
        use Retry::{Counted, Decline, Deferred};
        #[rustfmt::skip]
        let (retry, breaker, strike) = match self {
            Cause::Request         => (Counted,  Never,         Never),
            Cause::PresumedRequest => (Counted,  IfJobSucceeds, IfJobSucceeds),
            Cause::Capacity        => (Decline,  Never,         Never),
            Cause::Worker          => (Deferred, Always,        Never),
            Cause::Model           => (Counted,  Never,         Always),
            Cause::Storage         => (Deferred, Never,         Never),
        };
        Consequences { retry, breaker, strike }
    }

    /// Returns the row for an attempt that ran on a rollout's candidate, or did not.
    pub fn consequences_on(self, is_candidate: bool) -> Consequences {
        let row = match self {
            Cause::Worker | Cause::Model if is_candidate => Cause::Model,
            Cause::Model => Cause::Worker,
            cause => cause,
        };
        match is_candidate {
            true => Consequences { breaker: Penalty::Never, ..row.consequences() },
            false => Consequences { strike: Penalty::Never, ..row.consequences() },
        }
    }

    /// Returns the name of the party, for logs and metrics.
    pub fn code(self) -> &'static str {
        match self {
            Cause::Request | Cause::PresumedRequest => "request",
            Cause::Capacity => "capacity",
            Cause::Worker => "worker",
            Cause::Model => "model",
            Cause::Storage => "storage",
        }
    }
}

impl State {
    /// Returns what follows from the failure of a job's current attempt.
    ///
    /// An engine cannot know whether it runs a candidate, so this decides between the worker and
    /// the model: on a candidate the version is on trial, and elsewhere the worker.
    pub fn consequences(&self, job: JobId, cause: Cause) -> Consequences {
        cause.consequences_on(self.job(job).is_some_and(|job| self.runs_on_candidate(job)))
    }
}
