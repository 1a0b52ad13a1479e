//! Describes a gRPC service, and explains that a node or a cluster is too old for a request.

pub(crate) use atelier_proto::client::v1::atelier_client::AtelierClient;
use atelier_proto::line::Line;
use tonic::{Code, Request, Response, Status};

use crate::error::Error;

/// The largest page of jobs with the longest prompts fits; a larger response is refused.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The service that every release has.
pub(crate) const ATELIER: Service<AtelierClient<Line>> =
    Service::new(|line| AtelierClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX));

/// A service whose generated stub is `S`.
pub(crate) struct Service<S> {
    pub(crate) stub: fn(Line) -> S,
    /// Replaces the status `UNIMPLEMENTED`.
    too_old: Option<TooOld>,
}

/// A method of the stub `S`, such as `AtelierClient::status`, or an async closure that calls one.
pub(crate) trait Method<S, Q, R>:
    AsyncFnOnce(&mut S, Request<Q>) -> Result<Response<R>, Status> + Copy
{
}

impl<S, Q, R, M> Method<S, Q, R> for M where
    M: AsyncFnOnce(&mut S, Request<Q>) -> Result<Response<R>, Status> + Copy
{
}

/// What an older node lacks, with the remedy.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum TooOld {
    #[error("this node does not {0}, which need feature level {1}; upgrade every node")]
    Level(&'static str, u32),
    #[error("this node is too old to {0} over gRPC; upgrade every node, or use the HTTP API")]
    HttpOnly(&'static str),
    #[error("the node runs an older atelierd, which has no model registry; upgrade every node")]
    Registry,
}

impl<S> Service<S> {
    pub(crate) const fn new(stub: fn(Line) -> S) -> Self {
        Self { stub, too_old: None }
    }

    /// Sets the error for a node that lacks the service or the method.
    pub(crate) const fn if_missing(self, too_old: TooOld) -> Self {
        Self { too_old: Some(too_old), ..self }
    }

    pub(crate) fn explain(&self, status: Status) -> Status {
        match (status.code(), self.too_old) {
            (Code::Unimplemented, Some(too_old)) => {
                Status::failed_precondition(too_old.to_string())
            }
            _ => status,
        }
    }
}

impl From<TooOld> for Error {
    fn from(too_old: TooOld) -> Self {
        Self::Conflict { message: too_old.to_string(), leader: None }
    }
}

/// Refuses a cluster below a feature level. `what_needs` is a subject with its verb.
pub(crate) fn check_level(what_needs: &str, needed: u32, features: u32) -> Result<(), Error> {
    if features >= needed {
        return Ok(());
    }

    let message = format!(
        "{what_needs} feature level {needed}, but the cluster is at level {features}; upgrade \
         every node"
    );
    Err(Error::Conflict { message, leader: None })
}

/// Returns `None` for a node that lacks the method.
pub(crate) fn if_implemented<R>(
    response: Result<Response<R>, Status>,
) -> Result<Response<Option<R>>, Status> {
    match response {
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        response => Ok(response?.map(Some)),
    }
}
