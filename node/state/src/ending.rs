//! How a lease ends without a result, apart from the commands that have recorded that over time.
//!
//! | Ending | Below level 18 | From 18 | From 26 | From 27 |
//! |---|---|---|---|---|
//! | `Failed` | `Fail` or `FailExternal` | `EndAttempt` | | |
//! | `TooLarge` | `Fail` or `FailExternal` | `TooLarge` | | |
//! | `Deferred` | as `Failed` | | `Defer` | |
//! | `Lost` | as `Failed` | | `Defer` | `LoseLease` |
//! | `Declined` | `Decline`, from level 16 | | | |
//! | `Revoked` | `Revoke` | | | |
//!
//! Other crates use only [`Ending`], so that they need not know this table.

use crate::blame::Cause;
use crate::command::{Command, Fail, Revoke};
use crate::features;
use crate::job::JobId;
use crate::lease::{FencingToken, RevokeReason};
use crate::mutants::FeatureBug;
use crate::part::Part;
use crate::state::State;

/// The end of a lease that has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// The attempt has failed, and counts as its cause says.
    Failed(Fail, Cause),
    /// The worker cannot run the job, which lacks so many bytes of memory there; 0 if not known.
    TooLarge(Fail, u64),
    /// The worker or the storage is at fault. The job waits, and keeps its attempts.
    Deferred(Fail, Cause),
    /// The engine was killed, or its server restarted. The job has lost a lease, but no attempt.
    Lost(Fail),
    /// The worker of a request to a served model is overloaded or unsuitable.
    Declined(JobId, FencingToken),
    /// The worker has returned the lease, or the leader has taken it back.
    Revoked(Revoke),
}

impl Ending {
    /// Creates the ending of a lease that its worker returns.
    pub fn returned(job: JobId, token: FencingToken) -> Ending {
        Ending::Revoked(Revoke { job, token, reason: RevokeReason::Drained })
    }

    /// Returns the job and the token of the lease.
    pub fn lease(&self) -> (JobId, FencingToken) {
        match self {
            Ending::Failed(fail, _)
            | Ending::TooLarge(fail, _)
            | Ending::Deferred(fail, _)
            | Ending::Lost(fail) => (fail.job, fail.token),
            &Ending::Declined(job, token) | &Ending::Revoked(Revoke { job, token, .. }) => {
                (job, token)
            }
        }
    }

    /// Returns the error and its cause, if there is one.
    pub fn failure(&self) -> Option<(&Fail, Cause)> {
        match self {
            Ending::Failed(fail, cause) | Ending::Deferred(fail, cause) => Some((fail, *cause)),
            Ending::TooLarge(fail, _) => Some((fail, Cause::Capacity)),
            Ending::Lost(fail) => Some((fail, Cause::Worker)),
            Ending::Declined(..) | Ending::Revoked(_) => None,
        }
    }

    /// Returns the error for a correction, if there is one.
    pub fn fail_mut(&mut self) -> Option<&mut Fail> {
        match self {
            Ending::Failed(fail, _)
            | Ending::TooLarge(fail, _)
            | Ending::Deferred(fail, _)
            | Ending::Lost(fail) => Some(fail),
            Ending::Declined(..) | Ending::Revoked(_) => None,
        }
    }

    /// Returns the command that all nodes of a cluster understand.
    pub fn command_in(self, state: &State) -> Command {
        let is_on_trial = state.is_on_trial(self.lease().0);
        self.command_at(state.features(), is_on_trial)
    }

    /// As [`Ending::command_in`], from a worker's part of the state.
    pub fn command_of(self, part: &Part) -> Command {
        let is_on_candidate = part.lease(self.lease().0).is_some_and(|it| it.is_on_candidate);
        let is_on_trial = is_on_candidate && part.registry.rollout_in_progress().is_some();
        self.command_at(part.features, is_on_trial)
    }

    /// Returns the command for a feature level. A job `is_on_trial` on the candidate of a rollout
    /// that is in progress.
    pub fn command_at(self, level: u32, is_on_trial: bool) -> Command {
        let has_causes = level >= features::CAUSES;
        match self {
            Ending::Failed(fail, Cause::Request) if FeatureBug::ClientLimitCharged.is_on() => {
                Ending::Failed(fail, Cause::Worker).command_at(level, is_on_trial)
            }
            Ending::Failed(fail, cause) if has_causes => Command::EndAttempt(fail, cause),
            Ending::Failed(fail, Cause::Worker | Cause::Model) => Command::Fail(fail),
            Ending::TooLarge(fail, missing) if has_causes => Command::TooLarge(fail, missing),
            Ending::Failed(fail, _) | Ending::TooLarge(fail, _) => {
                external_failure(fail, level, is_on_trial)
            }

            Ending::Deferred(fail, cause) if level >= features::RESILIENCE => {
                Command::Defer(fail, cause)
            }
            Ending::Deferred(fail, cause) => {
                Ending::Failed(fail, cause).command_at(level, is_on_trial)
            }
            Ending::Lost(fail) if level >= features::RECORDED_FACTS => Command::LoseLease(fail),
            Ending::Lost(fail) => {
                Ending::Deferred(fail, Cause::Worker).command_at(level, is_on_trial)
            }

            Ending::Declined(job, token) => Command::Decline(job, token),
            Ending::Revoked(revoke) => Command::Revoke(revoke),
        }
    }
}

/// Returns the command for a failure that the model has not caused, below feature level 18.
pub(crate) fn external_failure(fail: Fail, level: u32, is_on_trial: bool) -> Command {
    let spares_candidate = is_on_trial && level >= features::CLUSTER_ID;
    match spares_candidate && !FeatureBug::ClientLimitCharged.is_on() {
        true => Command::FailExternal(fail),
        false => Command::Fail(fail),
    }
}

impl Command {
    /// Returns how this command ends a lease; `None` if it ends none, or has a result.
    pub fn ending(&self) -> Option<Ending> {
        Some(match self.action() {
            Command::TooLarge(fail, missing) => Ending::TooLarge(fail.clone(), *missing),
            Command::Defer(fail, cause) => Ending::Deferred(fail.clone(), *cause),
            Command::LoseLease(fail) => Ending::Lost(fail.clone()),
            Command::Decline(job, token) => Ending::Declined(*job, *token),
            Command::Revoke(revoke) => Ending::Revoked(revoke.clone()),
            other => other.failure().map(|(fail, cause)| Ending::Failed(fail.clone(), cause))?,
        })
    }

    /// Returns the error that this command records, with its cause.
    pub fn failure(&self) -> Option<(&Fail, Cause)> {
        match self.action() {
            Command::EndAttempt(fail, cause) | Command::Defer(fail, cause) => Some((fail, *cause)),
            Command::TooLarge(fail, _) => Some((fail, Cause::Capacity)),
            Command::LoseLease(fail) | Command::Fail(fail) => Some((fail, Cause::Worker)),
            Command::FailExternal(fail) if fail.permanent => Some((fail, Cause::PresumedRequest)),
            Command::FailExternal(fail) => Some((fail, Cause::Request)),
            _ => None,
        }
    }
}

impl State {
    /// Whether a job's last lease was for the candidate of a rollout that is in progress.
    pub(crate) fn is_on_trial(&self, job: JobId) -> bool {
        let model = self.job(job).and_then(|job| job.model.as_ref());
        self.registry().rollout_in_progress().is_some_and(|it| model == Some(&it.candidate))
    }
}
