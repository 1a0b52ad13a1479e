//! `/entrancez` and `/entrancez/active`: whether a load balancer should send clients to this node.
//!
//! Unlike readiness, they tolerate an election and ignore the engine: a node forwards every job to
//! the leader, so it only has to reach a leader that has a quorum.

use super::{answer, ok_if, readiness_schema};
use crate::HttpState;
use crate::routes::{self, Route, get};
use atelier_ports::RaftStatus;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use serde_json::json;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a confirmed quorum counts. Longer than an election.
const GRACE: Duration = Duration::from_secs(5);
/// Between two confirmations.
const PAUSE: Duration = Duration::from_millis(500);
/// For one confirmation, so that an unresponsive leader does not delay asking its successor.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// When a leader last confirmed its quorum to this node, by the monotonic clock.
#[derive(Clone, Default)]
pub struct Confirmed(Arc<Mutex<Option<Duration>>>);

impl Confirmed {
    fn lock(&self) -> MutexGuard<'_, Option<Duration>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub fn router(http: HttpState) -> Router {
    routes::router(declared()).with_state(http)
}

pub(super) fn declared() -> Vec<Route> {
    vec![
        get("/entrancez", any_region)
            .named("getEntrance", "Whether a load balancer should use this node")
            .probes(readiness_schema),
        get("/entrancez/active", active_region)
            .named("getActiveEntrance", "The same as /entrancez, in the active region only")
            .probes(readiness_schema),
    ]
}

async fn any_region(State(http): State<HttpState>) -> Response {
    respond(&http.entrance_reasons())
}

async fn active_region(State(http): State<HttpState>) -> Response {
    let mut reasons = http.entrance_reasons();
    if !http.gateway.regions.is_in_active_region() {
        reasons.push("this node is not in the active region".to_owned());
    }
    respond(&reasons)
}

fn respond(reasons: &[String]) -> Response {
    answer(ok_if(reasons.is_empty()), &json!({ "ready": reasons.is_empty(), "reasons": reasons }))
}

impl HttpState {
    /// Keeps `/entrancez` up to date; never returns.
    ///
    /// Heartbeats are no proof of a quorum: a leader that is cut off together with a learner still
    /// sends them. A read index is.
    ///
    /// # Cancel safety
    /// Safe. `/entrancez` fails five seconds later.
    pub async fn confirm_quorum(&self) {
        let clock = &self.probes.clock;
        loop {
            if clock.timeout(CONFIRM_TIMEOUT, self.gateway.replica.confirms_quorum()).await
                == Some(true)
            {
                *self.confirmed.lock() = Some(clock.now());
            }
            clock.sleep(PAUSE).await;
        }
    }

    fn entrance_reasons(&self) -> Vec<String> {
        let health = &self.probes.health;
        let age = self.confirmed.lock().map(|at| self.probes.clock.now().saturating_sub(at));
        let reasons = reasons(&health.raft.borrow(), *health.draining.borrow(), age);
        [reasons, self.gateway.access.unready_reasons()].concat()
    }
}

/// `age` is the time since the last confirmed quorum.
fn reasons(raft: &RaftStatus, leaving: bool, age: Option<Duration>) -> Vec<String> {
    let mut reasons = Vec::new();
    if leaving {
        reasons.push("this node is shutting down".to_owned());
    }
    if let Some(stopped) = &raft.stopped {
        reasons.push(format!("storage stopped: {stopped}"));
    }
    if age.is_none_or(|age| age > GRACE) {
        reasons.push(format!("no leader with a quorum in the last {} s", GRACE.as_secs()));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmed_quorum_outlasts_an_election() {
        let electing = RaftStatus { leader: None, ..RaftStatus::default() };
        assert!(reasons(&electing, false, Some(GRACE)).is_empty());
        for age in [None, Some(GRACE + Duration::from_millis(1))] {
            assert_eq!(reasons(&electing, false, age), ["no leader with a quorum in the last 5 s"]);
        }
    }

    #[test]
    fn a_leaving_or_stopped_node_fails_at_once() {
        let fresh = Some(Duration::ZERO);
        assert_eq!(reasons(&RaftStatus::default(), true, fresh), ["this node is shutting down"]);
        let stopped = RaftStatus { stopped: Some("disk full".to_owned()), ..RaftStatus::default() };
        assert_eq!(reasons(&stopped, false, fresh), ["storage stopped: disk full"]);
    }
}
