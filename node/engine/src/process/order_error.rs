//! The failure of an order together with its cause, on both sides of the pipe.

use super::serve::DrawFailure;
use crate::port::{EngineError, WorkError};
use atelier_proto::engine::v1::{self as wire, engine_reply::Reply};
use atelier_state::blame::Cause;

/// Why an order has no images, and who caused that.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{failure}")]
#[non_exhaustive]
pub struct OrderError {
    /// What happened.
    pub failure: DrawFailure,
    /// `None`: the request if the order was refused, and otherwise the worker.
    pub cause: Option<Cause>,
    /// The memory that the order lacked, if the cause is [`Cause::Capacity`].
    pub missing_bytes: u64,
}

impl OrderError {
    /// Creates the error of an order that needs more memory than is available.
    pub fn too_large(message: String, needed_bytes: u64, available_bytes: u64) -> OrderError {
        let (failure, cause) = (DrawFailure::Failed(message), Some(Cause::Capacity));
        OrderError { failure, cause, missing_bytes: needed_bytes.saturating_sub(available_bytes) }
    }

    /// Creates the error of a file that is missing or damaged on this node.
    pub fn storage(message: String) -> OrderError {
        OrderError { cause: Some(Cause::Storage), ..DrawFailure::Failed(message).into() }
    }

    pub(super) fn into_wire(self, work: u64) -> Reply {
        let (error, permanent) = match self.failure {
            DrawFailure::Refused(error) => (error, true),
            DrawFailure::Failed(error) | DrawFailure::Numeric(error) => (error, false),
            DrawFailure::Stopped => return Reply::Stopped(wire::Stopped { work }),
        };
        let (cause, missing_bytes) = (self.cause.map_or(0, |it| it as u32), self.missing_bytes);
        Reply::Failed(wire::Failed { work, error, permanent, cause, missing_bytes })
    }
}

impl From<DrawFailure> for OrderError {
    fn from(failure: DrawFailure) -> OrderError {
        OrderError { failure, cause: None, missing_bytes: 0 }
    }
}

pub(super) fn from_wire(failed: wire::Failed) -> WorkError {
    let error = WorkError::from(match failed.permanent {
        true => EngineError::Refused(failed.error),
        false => EngineError::Failed(failed.error),
    });
    let cause = Cause::from_number(failed.cause).unwrap_or(error.cause);
    WorkError { cause, missing_bytes: failed.missing_bytes, ..error }
}
