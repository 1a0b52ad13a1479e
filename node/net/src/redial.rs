//! Drops connections that have reached the wrong node.
//!
//! 1. A node restarts at a new IP address, and another node gets its old one.
//! 2. A peer connects while DNS still has the old address.
//! 3. The connection is healthy, so it is kept, although every request is refused.
//!
//! So a refusal that only another node would give replaces all connections to that address, and the
//! new ones resolve the name again. Requests that are under way finish on the old ones.

use atelier_ports::{Clock, Dial, DialError, Line, Purpose};
use atelier_proto::metadata::LEADER;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tower::{ServiceExt, service_fn};

/// The shortest time between two replacements, since the right node may refuse for good too.
const INTERVAL: Duration = Duration::from_secs(1);
const PEER_SERVICES: &str = "/atelier.peer.v1.";
const RAFT_SERVICE: &str = "/atelier.peer.v1.Raft/";

/// A [`Dial`] whose lines connect again when they have reached the wrong node or cluster.
pub struct Redial {
    inner: Arc<dyn Dial>,
    clock: Arc<dyn Clock>,
    targets: Mutex<BTreeMap<String, Weak<Target>>>,
}

/// What all lines to one address share.
struct Target {
    address: String,
    inner: Arc<dyn Dial>,
    clock: Arc<dyn Clock>,
    /// When its connections were last given up.
    dropped_at: Mutex<Option<Duration>>,
}

struct Connection {
    target: Arc<Target>,
    purpose: Purpose,
    /// A line lives on the runtime that created it, and so does its replacement.
    runtime: Option<Handle>,
    /// The line, and [`Target::dropped_at`] when it was created.
    current: Mutex<(Line, Option<Duration>)>,
}

impl Redial {
    /// Wraps a dialer.
    pub fn new(inner: Arc<dyn Dial>, clock: Arc<dyn Clock>) -> Redial {
        Redial { inner, clock, targets: Mutex::default() }
    }

    fn target(&self, address: &str) -> Arc<Target> {
        let mut targets = lock(&self.targets);
        if let Some(target) = targets.get(address).and_then(Weak::upgrade) {
            return target;
        }
        targets.retain(|_, target| target.strong_count() > 0);
        let (inner, clock, address) = (self.inner.clone(), self.clock.clone(), address.to_owned());
        let target = Arc::new(Target { address, inner, clock, dropped_at: Mutex::default() });
        targets.insert(target.address.clone(), Arc::downgrade(&target));
        target
    }
}

impl Dial for Redial {
    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, DialError> {
        let (line, target) = (self.inner.line(address, purpose)?, self.target(address));
        let current = Mutex::new((line, *lock(&target.dropped_at)));
        let runtime = Handle::try_current().ok();
        let connection = Arc::new(Connection { target, purpose, runtime, current });
        Ok(Line::new(service_fn(move |request: Request<Body>| {
            let (target, uri) = (connection.target.clone(), request.uri().clone());
            let line = connection.line().map_response(move |response: Response<Body>| {
                target.observe(uri.path(), response.headers());
                response
            });
            line.oneshot(request)
        })))
    }
}

impl Connection {
    fn line(&self) -> Line {
        let Target { address, inner, dropped_at, .. } = &*self.target;
        let (dropped_at, mut current) = (*lock(dropped_at), lock(&self.current));
        if current.1 < dropped_at {
            let _entered = self.runtime.as_ref().map(Handle::enter);
            if let Ok(line) = inner.line(address, self.purpose) {
                *current = (line, dropped_at);
            }
        }
        current.0.clone()
    }
}

impl Target {
    fn observe(&self, path: &str, headers: &HeaderMap) {
        if !self.is_another_node(path, headers) {
            return;
        }
        let (now, mut dropped_at) = (self.clock.now(), lock(&self.dropped_at));
        if dropped_at.is_none_or(|at| now >= at + INTERVAL) {
            *dropped_at = Some(now);
            tracing::debug!(address = self.address, path, "another node answered; reconnecting");
        }
    }

    /// Every release refuses with these codes.
    fn is_another_node(&self, path: &str, headers: &HeaderMap) -> bool {
        match headers.get("grpc-status").map(|status| Code::from_bytes(status.as_bytes())) {
            // Raft's requests name their node. Others are sent on to the address that they went to.
            Some(Code::FailedPrecondition) => {
                let names_itself = headers.get(LEADER).is_some_and(|it| *it == *self.address);
                path.starts_with(RAFT_SERVICE) || names_itself
            }
            // Another cluster's name, or its token.
            Some(Code::PermissionDenied | Code::Unauthenticated) => path.starts_with(PEER_SERVICES),
            _ => false,
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel_pool::Lines;
    use atelier_ports::LineError;
    use atelier_proto::peer::v1::raft_client::RaftClient;
    use atelier_proto::peer::v1::{DiskRequest, GreetRequest};
    use futures_util::future::BoxFuture;
    use tonic::Status;

    const ADDRESS: &str = "http://peer-3:7861";
    /// What the right node answers.
    const RIGHT: Code = Code::NotFound;

    /// Each line keeps the answer that was set when it was created.
    struct Network(Mutex<Status>);

    impl Dial for Network {
        fn line(&self, _: &str, _: Purpose) -> Result<Line, DialError> {
            let status = lock(&self.0).clone();
            Ok(Line::new(service_fn(move |_: Request<Body>| {
                std::future::ready(Ok::<_, LineError>(status.clone().into_http::<Body>()))
            })))
        }
    }

    struct Stopped;

    impl Clock for Stopped {
        fn now(&self) -> Duration {
            Duration::ZERO
        }

        fn wall_ms(&self) -> u64 {
            0
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            Box::pin(std::future::pending())
        }
    }

    fn network(status: Status) -> (Arc<Network>, Arc<Redial>, Lines) {
        let network = Arc::new(Network(Mutex::new(status)));
        let dial = Arc::new(Redial::new(network.clone(), Arc::new(Stopped)));
        (network, dial.clone(), Lines::new(dial))
    }

    async fn greet(lines: &Lines) -> Code {
        let mut peer = lines.peer(ADDRESS, Purpose::Control).expect("an address");
        peer.greet(GreetRequest::default()).await.expect_err("it always refuses").code()
    }

    fn not_leader(leader: &'static str) -> Status {
        let mut status = Status::failed_precondition("");
        status.metadata_mut().insert(LEADER, leader.parse().expect("metadata"));
        status
    }

    #[tokio::test]
    async fn a_refusal_by_raft_replaces_every_connection_to_the_address() {
        let (network, dial, lines) = network(Status::failed_precondition(""));
        let mut raft = RaftClient::new(dial.line(ADDRESS, Purpose::Election).expect("an address"));
        greet(&lines).await;
        *lock(&network.0) = Status::new(RIGHT, "");
        assert_eq!(greet(&lines).await, Code::FailedPrecondition, "a follower answers this too");

        for expected in [Code::FailedPrecondition, RIGHT] {
            let refused = raft.disk(DiskRequest::default()).await.expect_err("it always refuses");
            assert_eq!(refused.code(), expected);
        }
        assert_eq!(greet(&lines).await, RIGHT);
    }

    #[tokio::test]
    async fn only_what_another_node_would_answer_replaces_a_connection() {
        for (status, is_replaced) in [
            (Status::permission_denied(""), true),
            (Status::unauthenticated(""), true),
            (not_leader(ADDRESS), true),
            (not_leader("http://peer-1:7861"), false),
            (Status::unavailable(""), false),
        ] {
            let (network, _, lines) = network(status.clone());
            greet(&lines).await;
            *lock(&network.0) = Status::new(RIGHT, "");
            assert_eq!(greet(&lines).await == RIGHT, is_replaced, "{status:?}");
        }
    }

    #[tokio::test]
    async fn a_lasting_refusal_does_not_reconnect_for_each_request() {
        let (network, _, lines) = network(Status::unauthenticated(""));
        greet(&lines).await;
        greet(&lines).await;
        *lock(&network.0) = Status::new(RIGHT, "");
        assert_eq!(greet(&lines).await, Code::Unauthenticated);
    }
}
