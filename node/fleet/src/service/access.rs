//! Decides who sends a request, whether this node may serve it, and which jobs are the sender's.

use super::{LeaseKey, Service};
use atelier_proto::credentials::{Fingerprint, NODE_CREDENTIAL};
use atelier_proto::metadata::{WORKER, WORKER_KEY};
use atelier_state::{Job, NodeId, State, features};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// What a worker is admitted with.
#[derive(Clone, Copy, Debug)]
pub(super) enum Credential {
    /// Not verified yet.
    Key(Fingerprint),
    /// The node credential, which has been verified.
    ClusterToken,
}

/// A worker's claim to an id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Identity {
    pub(super) node: NodeId,
    pub(super) credential: Credential,
    nonce: u64,
}

impl Credential {
    /// Returns the id of the key, as an admission records it.
    pub(super) fn key(self) -> Option<u64> {
        match self {
            Credential::Key(fingerprint) => Some(fingerprint.id),
            Credential::ClusterToken => None,
        }
    }

    pub(super) fn check(self, state: &State, now_ms: u64) -> Result<(), Status> {
        let Credential::Key(Fingerprint { id, hash }) = self else { return Ok(()) };
        match state.fleet().keys.get(&id).filter(|key| hash == key.hash.0) {
            Some(key) if key.is_expired(now_ms) => Err(bad_key("has expired")),
            Some(_) => Ok(()),
            None => Err(unknown_key()),
        }
    }
}

impl Identity {
    /// Reads the metadata `atelier-worker`.
    pub(super) fn of(credential: Credential, headers: &HeaderMap) -> Result<Identity, Status> {
        let parse = |text: &str| {
            let (node, nonce) = text.split_once(':')?;
            let (node, nonce) = (NodeId(node.parse().ok()?), nonce.parse().ok()?);
            Some(Identity { node, credential, nonce })
        };
        text(headers, WORKER).and_then(parse).ok_or_else(|| {
            Status::invalid_argument(format!("{WORKER}: expected NODE:NONCE; enroll first"))
        })
    }

    /// A wrong nonce or credential gets the response of an unknown id.
    pub(super) fn check(&self, state: &State, now_ms: u64) -> Result<(), Status> {
        self.credential.check(state, now_ms)?;
        let is_admitted = state.admission(self.node).map(|it| it.key)
            == Some(self.credential.key())
            && state.fleet().ephemeral.get(&self.node) == Some(&self.nonce);
        is_admitted.then_some(()).ok_or_else(|| removed(self.node))
    }
}

impl Service {
    /// Reads a request's credential. A key takes precedence, because it allows less.
    pub(super) fn credential_of(&self, headers: &HeaderMap) -> Result<Credential, Status> {
        if headers.contains_key(WORKER_KEY) {
            let fingerprint = text(headers, WORKER_KEY).and_then(Fingerprint::of_key);
            return fingerprint.map(Credential::Key).ok_or_else(|| bad_key("is malformed"));
        }
        match text(headers, NODE_CREDENTIAL) {
            Some(text) if self.parts.host.is_node_credential(text) => Ok(Credential::ClusterToken),
            Some(_) => Err(Status::unauthenticated(
                "the cluster token is not this node's; set the same cluster_token on the worker \
                 and on every node, or use a token from `atelier worker token NAME`",
            )),
            None => Err(Status::unauthenticated(
                "a worker needs a credential; create one with `atelier worker token NAME`",
            )),
        }
    }

    /// Returns the state if this node may serve workers. One that may be behind fails closed.
    pub(super) fn current_state(&self) -> Result<State, Status> {
        let (parts, state) = (&self.parts, self.state());
        let cause = if parts.is_witness {
            "this node is a witness, and serves no workers; use another node".to_owned()
        } else if parts.host.is_leaving() {
            return Err(shutting_down());
        } else if state.features() < features::WORKER_CLIENTS {
            format!(
                "workers need feature level {}, and the cluster is at {}; upgrade every node, or \
                 wait some seconds if the cluster is new",
                features::WORKER_CLIENTS,
                state.features()
            )
        } else if !parts.liveness.is_current(parts.clock.now()) {
            "this node has not heard from a leader with a quorum; use another node".to_owned()
        } else {
            return Ok(state);
        };
        Err(Status::unavailable(cause))
    }
}

/// Returns the job of a lease that a worker holds. The error reveals nothing about other jobs.
pub(super) fn leased_job(
    state: &State,
    worker: NodeId,
    (job, token): LeaseKey,
) -> Result<&Job, Status> {
    let is_held = |job: &&Job| job.lease().is_some_and(|it| (it.node, it.token) == (worker, token));
    state.job(job).filter(is_held).ok_or_else(|| {
        Status::permission_denied("this worker does not hold the lease; it may have ended")
    })
}

/// Refuses a worker that does not support the cluster's feature level.
pub(super) fn check_features(state: &State, supported: u32) -> Result<(), Status> {
    let level = state.features();
    if supported >= level {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the cluster is at feature level {level}, and this worker supports {supported}; upgrade \
         the worker to the version that the nodes run"
    )))
}

pub(super) fn unknown_key() -> Status {
    bad_key("was revoked, or belongs to another cluster")
}

pub(super) fn removed(worker: NodeId) -> Status {
    Status::failed_precondition(format!(
        "the cluster has no worker {worker}: an operator removed it, it was unreachable for \
         members.ephemeral_ttl_s, or the cluster was restored; start it again to rejoin"
    ))
}

pub(super) fn shutting_down() -> Status {
    Status::unavailable("this node is shutting down; use another node")
}

fn bad_key(cause: &str) -> Status {
    Status::unauthenticated(format!(
        "the worker's key {cause}; create a new token with `atelier worker token NAME`"
    ))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
