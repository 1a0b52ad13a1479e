//! What can go wrong, told apart by what the caller can do next.

use std::fmt;
use std::time::Duration;

use tonic::Code;

use crate::types::{Job, JobId};

/// A client could not be created from these addresses and options.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No address was given.
    #[error("no endpoint was given; expected at least one such as http://127.0.0.1:7861")]
    NoEndpoints,
    /// More addresses than a client supports.
    #[error("{got} endpoints were given; the limit is {max}")]
    TooManyEndpoints {
        /// The number given.
        got: usize,
        /// The limit.
        max: usize,
    },
    /// Not a valid gRPC address.
    #[error("{address:?} is not an endpoint ({reason}); expected http://host:port")]
    Address {
        /// As given.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The certificates or the key cannot be used.
    #[error(
        "TLS cannot be set up ({reason}); expected PEM certificates, and a matching private key"
    )]
    Tls {
        /// What is wrong with them.
        reason: String,
    },
}

/// A failed attempt at one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    /// Its address.
    pub address: String,
    /// The last error from it.
    pub why: String,
}

impl fmt::Display for Tried {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.address, self.why)
    }
}

fn list(tried: &[Tried]) -> String {
    tried.iter().map(Tried::to_string).collect::<Vec<_>>().join("; ")
}

/// The wording of a change in messages. Callers may match on the value itself, so that is fixed.
fn action(change: &str) -> &str {
    match change {
        "hand the lead over" => "transfer leadership",
        "send the picture" => "upload the image",
        other => other,
    }
}

/// A request to the cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is wrong; fix it.
    #[error("{message}")]
    Invalid {
        /// What is wrong, and how to fix it.
        message: String,
    },
    /// No such job, member or artifact.
    #[error("{message}")]
    NotFound {
        /// What was looked for.
        message: String,
    },
    /// The state of the cluster forbids it.
    #[error("{message}")]
    Conflict {
        /// Which state.
        message: String,
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// The same idempotency key came with another request; use another key.
    #[error("{message}")]
    AlreadyExists {
        /// Which job has the key.
        message: String,
    },
    /// A limit was reached until the deadline; retry later.
    #[error("{message}")]
    Full {
        /// Which limit.
        message: String,
        /// How long to wait before a retry, if the cluster reported it.
        retry_after: Option<Duration>,
    },
    /// No endpoint could serve the request, and nothing was changed; retry later.
    #[error(
        "no node could serve the request and nothing was changed; retry later: {}",
        list(.tried)
    )]
    Unavailable {
        /// Every endpoint that was tried.
        tried: Vec<Tried>,
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// No endpoint could confirm a leader with a quorum, and nothing was sent. Occurs only with
    /// [`crate::Options::leader_confirmed`]; without it, a read trusts one node's state.
    #[error("no leader with a quorum was found; nothing was changed: {}", list(.tried))]
    NoLeader {
        /// Every endpoint that was tried.
        tried: Vec<Tried>,
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// A read timed out. Nothing was changed.
    #[error("the request timed out; increase the deadline or retry: {}", list(.tried))]
    Deadline {
        /// Every endpoint that was tried.
        tried: Vec<Tried>,
    },
    /// The job may have been accepted or not; submit again under the same id.
    #[error(
        "outcome unknown: job {job} may have been accepted; resubmit it with the same id: {}",
        list(.tried)
    )]
    UnknownOutcome {
        /// The id to retry with, so that the job is accepted only once.
        job: JobId,
        /// Every endpoint that was tried.
        tried: Vec<Tried>,
    },
    /// A change may or may not have been applied; check before retrying.
    #[error(
        "outcome unknown: the request to {} may have taken effect; check before retrying: {}",
        action(.change),
        list(.tried)
    )]
    UnknownChange {
        /// Which change.
        change: &'static str,
        /// Every endpoint that was tried.
        tried: Vec<Tried>,
    },
    /// The client cannot decode the node's response: their versions differ too much.
    #[error("cannot parse the response; compare the client and server versions: {what}")]
    Malformed {
        /// What was expected and what was received.
        what: String,
    },
    /// The node failed, or it denied the request: see [`Error::denial`].
    #[error("{}: {message}", internal(.address, .code))]
    Internal {
        /// The node's address.
        address: String,
        /// The name of the gRPC status.
        code: String,
        /// The node's error message.
        message: String,
    },
}

/// Why a node refused the caller. Such a request is never retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Denial {
    /// The API key is missing, wrong, revoked or expired.
    Unauthenticated,
    /// The caller's role does not allow the request.
    PermissionDenied,
}

impl Denial {
    /// Reads the `code` of [`Error::Internal`].
    fn of(code: &str) -> Option<Self> {
        if code == Code::Unauthenticated.description() {
            return Some(Self::Unauthenticated);
        }
        (code == Code::PermissionDenied.description()).then_some(Self::PermissionDenied)
    }
}

fn internal(address: &str, code: &str) -> String {
    match Denial::of(code) {
        Some(Denial::Unauthenticated) => "not authenticated".to_owned(),
        Some(Denial::PermissionDenied) => "permission denied".to_owned(),
        None => format!("the node at {address} failed; see its log ({code})"),
    }
}

impl Error {
    /// Returns why the caller was refused, if the cause is its API key or the lack of one.
    pub fn denial(&self) -> Option<Denial> {
        match self {
            Self::Internal { code, .. } => Denial::of(code),
            _ => None,
        }
    }

    /// Returns the leader's address, if the cluster reported it.
    pub fn leader(&self) -> Option<&str> {
        match self {
            Self::Conflict { leader, .. }
            | Self::Unavailable { leader, .. }
            | Self::NoLeader { leader, .. } => leader.as_deref(),
            _ => None,
        }
    }
}

/// An artifact could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum ArtifactError {
    /// No node could be reached, or none has it.
    #[error(transparent)]
    Call(#[from] Error),
    /// The bytes do not match the digest, and were discarded.
    #[error("artifact {digest} from {address} is corrupt: its digest is {got}; it was discarded")]
    Digest {
        /// The requested digest.
        digest: String,
        /// The digest of the received bytes.
        got: String,
        /// The node that sent them.
        address: String,
    },
    /// The length differs from the one in the job, and the bytes were discarded.
    #[error(
        "artifact {digest} has {expected} bytes, but {got} came from {address}; they were \
         discarded"
    )]
    Length {
        /// The requested digest.
        digest: String,
        /// The length in the job.
        expected: u64,
        /// The received length; counting stops once it exceeds the limit.
        got: u64,
        /// The node that sent them.
        address: String,
    },
}

/// How often it was tried; nothing of a job that ended before anybody tried.
fn after(attempts: u32) -> String {
    match attempts {
        0 => String::new(),
        1 => " after 1 attempt".to_owned(),
        attempts => format!(" after {attempts} attempts"),
    }
}

/// A job did not yield its images.
#[derive(Debug, thiserror::Error)]
pub enum GenerateError {
    /// The job could not be submitted.
    #[error(transparent)]
    Submit(Error),
    /// The job was accepted, but watching it failed. It continues, and can be watched again.
    #[error("could not follow job {job}: {source}")]
    Watch {
        /// The job.
        job: JobId,
        /// The cause.
        source: Error,
    },
    /// The job is done and its image could not be fetched; it can be fetched again.
    #[error("job {job} succeeded, but its image could not be fetched: {source}")]
    Fetch {
        /// The job.
        job: JobId,
        /// The cause.
        source: ArtifactError,
    },
    /// The job failed permanently.
    #[error("job {} failed{}: {}", .0.job, after(.0.attempts), .0.error)]
    Failed(Box<Job>),
    /// The job was cancelled.
    #[error("job {} was cancelled", .0.job)]
    Cancelled(Box<Job>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_change_is_described_in_standard_terms() {
        let error = Error::UnknownChange { change: "hand the lead over", tried: Vec::new() };
        assert!(error.to_string().contains("the request to transfer leadership may have"));
    }

    #[test]
    fn attempts_are_counted_in_words_and_none_is_not_told() {
        let told = [0, 1, 3].map(after);
        assert_eq!(told, ["", " after 1 attempt", " after 3 attempts"]);
    }
}
