//! An engine's error together with its cause.

use super::EngineError;
use atelier_state::blame::Cause;

/// Ends the error of an engine that got a SIGKILL which its node did not send.
pub(crate) const KILLED_FROM_OUTSIDE: &str =
    "it was killed from outside, possibly for lack of memory";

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

    /// Whether the kernel or another process has killed the engine.
    pub fn was_killed_from_outside(&self) -> bool {
        matches!(&self.error, EngineError::Crashed(text) if text.ends_with(KILLED_FROM_OUTSIDE))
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
        WorkError { error, cause, is_final, missing_bytes: 0 }
    }
}
