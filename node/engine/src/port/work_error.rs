//! An engine's error together with its cause.

use super::EngineError;
use atelier_state::blame::Cause;

/// Why an attempt has no result, and who caused that.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
#[non_exhaustive]
pub struct WorkError {
    /// What happened, as [`Engine::run`](super::Engine::run) reports it.
    pub error: EngineError,
    /// Has no meaning for work that was stopped or never begun.
    pub cause: Cause,
    /// Whether the job must not be retried.
    pub is_final: bool,
    /// The memory that the work lacked, if the cause is [`Cause::Capacity`].
    pub missing_bytes: u64,
    /// What the type of the error suggests.
    pub symptom: Symptom,
}

/// What an error's type or status suggests about its cause. It is only a hint: the outcomes of other
/// jobs override it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Symptom {
    /// Nothing.
    Plain,
    /// The engine was killed from outside, or its server has lost the work.
    Vanished,
    /// The server lacks memory, disk space or capacity, for this job or for all. A probe needs too
    /// little to show that.
    Shortage,
    /// The type is used for the faults of a job and for those of a GPU alike.
    Ambiguous,
}

impl WorkError {
    /// Creates the error of work that lacks so many bytes of memory on this engine.
    pub fn too_large(message: String, missing_bytes: u64) -> WorkError {
        let failed = WorkError::from(EngineError::Failed(message));
        WorkError { missing_bytes, ..failed.caused_by(Cause::Capacity) }
    }

    /// Creates the error of a pool's job that needs a node class or a model which this server lacks.
    /// It is the job's error if every other worker declines it too.
    pub fn declined(message: String) -> WorkError {
        WorkError::too_large(message, 0)
    }

    /// Creates the error of a file that cannot be fetched, read or stored.
    pub fn storage(message: String) -> WorkError {
        WorkError::from(EngineError::Failed(message)).caused_by(Cause::Storage)
    }

    /// Replaces the symptom.
    #[must_use]
    pub fn with_symptom(self, symptom: Symptom) -> WorkError {
        WorkError { symptom, ..self }
    }

    /// Replaces the cause.
    #[must_use]
    pub fn caused_by(self, cause: Cause) -> WorkError {
        WorkError { cause, ..self }
    }

    /// Forbids a retry.
    #[must_use]
    pub fn without_retry(self) -> WorkError {
        WorkError { is_final: true, ..self }
    }
}

/// Gives the error of an engine that names no cause the likeliest one.
impl From<EngineError> for WorkError {
    fn from(error: EngineError) -> WorkError {
        let cause = match error {
            EngineError::Refused(_) => Cause::PresumedRequest,
            EngineError::Interrupted(_) | EngineError::Stopped => Cause::Request,
            EngineError::Crashed(_) | EngineError::Failed(_) | EngineError::Unfit(_) => {
                Cause::Worker
            }
        };
        let is_final = matches!(error, EngineError::Refused(_));
        WorkError { error, cause, is_final, missing_bytes: 0, symptom: Symptom::Plain }
    }
}
