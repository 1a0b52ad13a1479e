//! What can go wrong, told apart by what the caller can do next.

use std::fmt;
use std::time::Duration;

use tonic::Code;

use crate::types::{Job, JobId};

/// A client could not be made: an address cannot be dialled.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// There was no address at all.
    #[error("no endpoint was given; expected at least one such as http://127.0.0.1:7861")]
    NoEndpoints,
    /// More addresses than a client holds.
    #[error("{got} endpoints were given; the limit is {max}")]
    TooManyEndpoints {
        /// How many came.
        got: usize,
        /// How many fit.
        max: usize,
    },
    /// Not an address of gRPC.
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

/// One endpoint that was asked in vain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    /// Its address.
    pub address: String,
    /// What came of it, the last time.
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

/// A call to the cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is wrong; mend it.
    #[error("{message}")]
    Invalid {
        /// What was expected, what came, what to do.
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
        /// Who leads, where it is known.
        leader: Option<String>,
    },
    /// The same idempotency key came with another request; use another key.
    #[error("{message}")]
    AlreadyExists {
        /// Which job has the key.
        message: String,
    },
    /// A bound is reached, and was until the deadline; come back later.
    #[error("{message}")]
    Full {
        /// Which bound.
        message: String,
        /// When to come back, if the cluster said so.
        retry_after: Option<Duration>,
    },
    /// No endpoint could serve the call, and certainly nothing was done; try again later.
    #[error(
        "no node could serve the request and nothing was changed; retry later: {}",
        list(.tried)
    )]
    Unavailable {
        /// Every endpoint that was asked.
        tried: Vec<Tried>,
        /// Who leads, where it is known.
        leader: Option<String>,
    },
    /// No endpoint is answered by a leader with its quorum, and nothing was sent; only with
    /// [`crate::Options::leader_confirmed`]. Without it a read takes one peer's word.
    #[error("no leader with a quorum was found; nothing was changed: {}", list(.tried))]
    NoLeader {
        /// Every endpoint that was asked.
        tried: Vec<Tried>,
        /// Who leads, where it is known.
        leader: Option<String>,
    },
    /// A read was not answered in time; nothing was to be changed by it.
    #[error("the request timed out; increase the deadline or retry: {}", list(.tried))]
    Deadline {
        /// Every endpoint that was asked.
        tried: Vec<Tried>,
    },
    /// The job may have been accepted or not; submit again under the same id.
    #[error(
        "outcome unknown: job {job} may have been accepted; resubmit it with the same id: {}",
        list(.tried)
    )]
    UnknownOutcome {
        /// The id to submit again with: the job is then accepted once, whatever happened.
        job: JobId,
        /// Every endpoint that was asked.
        tried: Vec<Tried>,
    },
    /// A change may have happened or not; look before doing it again.
    #[error(
        "outcome unknown: the request to {} may have taken effect; check before retrying: {}",
        action(.change),
        list(.tried)
    )]
    UnknownChange {
        /// Which change.
        change: &'static str,
        /// Every endpoint that was asked.
        tried: Vec<Tried>,
    },
    /// The peer answered what this client cannot read: their versions differ too much.
    #[error("cannot parse the response; compare the client and server versions: {what}")]
    Malformed {
        /// Expected and got.
        what: String,
    },
    /// The node failed, or it denied the request: see [`Error::denial`].
    #[error("{}: {message}", internal(.address, .code))]
    Internal {
        /// Who.
        address: String,
        /// The name of the gRPC status.
        code: String,
        /// What it says.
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

    /// The leader's address, where the cluster named it.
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
    /// No peer could be asked, or none has it.
    #[error(transparent)]
    Call(#[from] Error),
    /// The bytes are not those that the digest names; they were thrown away.
    #[error("artifact {digest} from {address} is corrupt: its digest is {got}; it was discarded")]
    Digest {
        /// Asked for.
        digest: String,
        /// Of what came.
        got: String,
        /// From whom.
        address: String,
    },
    /// Fewer or more bytes than the job names; they were thrown away.
    #[error(
        "artifact {digest} has {expected} bytes, but {got} came from {address}; they were \
         discarded"
    )]
    Length {
        /// Asked for.
        digest: String,
        /// As the job names it.
        expected: u64,
        /// As it came; counting stops beyond the bound.
        got: u64,
        /// From whom.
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

/// A job was submitted and its pictures are not here.
#[derive(Debug, thiserror::Error)]
pub enum GenerateError {
    /// The job could not be submitted.
    #[error(transparent)]
    Submit(Error),
    /// The job was accepted and lost from sight; it goes on, and can be watched again.
    #[error("could not follow job {job}: {source}")]
    Watch {
        /// The job.
        job: JobId,
        /// Why.
        source: Error,
    },
    /// The job is done and its picture could not be fetched; it can be fetched again.
    #[error("job {job} succeeded, but its image could not be fetched: {source}")]
    Fetch {
        /// The job.
        job: JobId,
        /// Why.
        source: ArtifactError,
    },
    /// The cluster gave the job up.
    #[error("job {} failed{}: {}", .0.job, after(.0.attempts), .0.error)]
    Failed(Box<Job>),
    /// Somebody cancelled the job.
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
