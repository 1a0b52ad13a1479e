//! The leader's record of the ephemeral workers, whose heartbeats their nodes relay.
//!
//! A worker needs up to one lease time to notice that its node is lost, and then moves to another.
//! So the leader waits three times as long for it as for a member.

use super::{BEAT_LEASES_MAX, EngineWarnings, Heard, Liveness, LivenessTable};
use crate::peer_service::{vitals_from_wire, vitals_to_wire};
use atelier_proto::peer::v1::{PeerLiveness, RelayedHeartbeat, RunningLease, WorkerStatus};
use atelier_state::limits::WORKERS_MAX;
use atelier_state::{FencingToken, JobId, NodeId, State};
use std::sync::Arc;
use std::time::Duration;

const PATIENCE_LEASES: u32 = 3;
/// Workers in the table, with room for those that were removed since the last check. At the limit
/// a new one is not heard.
const HEARD_MAX: usize = 2 * WORKERS_MAX;

#[derive(Clone, Debug)]
pub(super) struct Worker {
    pub(super) heard: Heard,
    // Without the vitals and the CPU fallback.
    status: Arc<WorkerStatus>,
    attached_to: NodeId,
    pub(super) detached_at: Option<Duration>,
}

impl Liveness {
    /// Notes a worker's heartbeat that `node` has relayed. Returns whether that changes which
    /// processes may be given jobs.
    pub fn hear_worker(&mut self, now: Duration, node: NodeId, beat: RelayedHeartbeat) -> bool {
        let id = NodeId(beat.node);
        let before = self.available_process(now, id);
        let known = self.workers.get(&id);
        if beat.detached {
            // The node that it has left may notice that only after it has attached to another.
            if known.is_some_and(|it| it.attached_to == node && it.detached_at.is_none()) {
                let workers = Arc::make_mut(&mut self.workers);
                workers.entry(id).and_modify(|worker| worker.detached_at = Some(now));
            }
        } else {
            let has_room = self.workers.len() < HEARD_MAX;
            let counts = known.map_or(has_room, |it| beat.incarnation >= it.heard.incarnation);
            if counts && self.leads() {
                Arc::make_mut(&mut self.workers).insert(id, Worker::new(now, node, beat));
            }
        }
        before != self.available_process(now, id)
    }

    /// Describes an ephemeral worker as `Peer.Liveness` does. Only a live one has a status.
    pub fn worker(&self, now: Duration, id: NodeId) -> PeerLiveness {
        let Some(worker) = self.workers.get(&id).filter(|_| self.is_alive(now, id)) else {
            return PeerLiveness { node: id.0, ..PeerLiveness::default() };
        };
        PeerLiveness {
            node: id.0,
            alive: true,
            matched_index: 0,
            features: worker.heard.features,
            vitals: vitals_to_wire(worker.heard.vitals),
            cpu_fallback: self.cpu_fallback(now, id),
            self_test_warning: self.self_test_warning(now, id),
            worker: Some(WorkerStatus::clone(&worker.status)),
            attached_to: if worker.detached_at.is_some() { 0 } else { worker.attached_to.0 },
        }
    }

    /// Returns how long a worker may be unresponsive.
    pub(crate) fn worker_patience(&self) -> Duration {
        PATIENCE_LEASES * self.lease
    }

    /// Whether a worker has detached, and has used up its lease time to attach elsewhere.
    pub(crate) fn has_left(&self, now: Duration, id: NodeId) -> bool {
        let detached_at = self.workers.get(&id).and_then(|worker| worker.detached_at);
        detached_at.is_some_and(|at| now.saturating_sub(at) > self.lease)
    }

    /// Whether this leadership has not heard a worker yet, and is too young to hold that against
    /// it.
    pub(crate) fn awaits_worker(&self, now: Duration, id: NodeId) -> bool {
        let is_young = |since| now.saturating_sub(since) <= self.worker_patience();
        self.led_since.is_some_and(is_young) && !self.workers.contains_key(&id)
    }

    /// Returns when this leadership last heard a worker.
    pub(crate) fn worker_heard_at(&self, id: NodeId) -> Option<Duration> {
        self.workers.get(&id).map(|worker| worker.heard.at)
    }
}

impl LivenessTable {
    /// Notes the heartbeats that `node` has relayed, and wakes the leader's loop if they change
    /// which workers may be given jobs.
    pub fn hear_workers(&self, now: Duration, node: NodeId, beats: Vec<RelayedHeartbeat>) {
        let mut liveness = self.lock();
        let mut is_news = false;
        for beat in beats {
            is_news |= liveness.hear_worker(now, node, beat);
        }
        drop(liveness);
        if is_news {
            self.arrivals.send_modify(|count| *count += 1);
        }
    }

    /// Drops the workers that are no longer in the state.
    pub(crate) fn drop_removed_workers(&self, state: &State) {
        let workers = &mut self.lock().workers;
        if !workers.keys().all(|id| state.is_ephemeral(*id)) {
            Arc::make_mut(workers).retain(|id, _| state.is_ephemeral(*id));
        }
    }
}

impl Worker {
    /// Skips malformed leases: one worker must not fail the request that carries all the others.
    fn new(at: Duration, attached_to: NodeId, beat: RelayedHeartbeat) -> Worker {
        let RelayedHeartbeat { incarnation, running, features, status, .. } = beat;
        let lease = |it: &RunningLease| {
            Some((JobId::from_bytes(it.job[..].try_into().ok()?), FencingToken(it.token)))
        };
        let running = Arc::new(running.iter().take(BEAT_LEASES_MAX).filter_map(lease).collect());
        let mut status = status.unwrap_or_default();
        let vitals = vitals_from_wire(status.vitals.take());
        let warnings =
            EngineWarnings::new(status.cpu_fallback.take(), status.self_test_warning.take());
        let heard = Heard { incarnation, at, running, features, clock_ms: None, vitals, warnings };
        Worker { heard, status: Arc::new(status), attached_to, detached_at: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::LogIndex;

    const WORKER: NodeId = NodeId(70);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn leading() -> Liveness {
        let mut liveness = Liveness::new(at(2_000));
        liveness.lead(at(0));
        liveness
    }

    fn heartbeat(detached: bool) -> RelayedHeartbeat {
        RelayedHeartbeat { node: WORKER.0, incarnation: 1, detached, ..RelayedHeartbeat::default() }
    }

    #[test]
    fn a_worker_is_alive_for_three_lease_times_and_a_new_leader_waits_as_long() {
        let mut liveness = leading();
        assert!(liveness.awaits_worker(at(6_000), WORKER));
        assert!(!liveness.awaits_worker(at(6_001), WORKER));
        assert!(liveness.hear_worker(at(100), NodeId(1), heartbeat(false)));
        assert!(!liveness.hear_worker(at(100), NodeId(1), heartbeat(false)));
        assert!(liveness.is_alive(at(6_100), WORKER));
        assert!(!liveness.is_alive(at(6_101), WORKER));
        liveness.lead(at(200));
        assert!(!liveness.is_alive(at(200), WORKER));
    }

    #[test]
    fn only_the_last_node_can_detach_a_worker() {
        let mut liveness = leading();
        liveness.hear_worker(at(0), NodeId(1), heartbeat(false));
        liveness.hear_worker(at(10), NodeId(2), heartbeat(false));
        assert!(!liveness.hear_worker(at(20), NodeId(1), heartbeat(true)));
        assert_eq!(liveness.worker(at(3_000), WORKER).attached_to, 2);

        assert!(liveness.hear_worker(at(30), NodeId(2), heartbeat(true)));
        assert_eq!(liveness.worker(at(30), WORKER).attached_to, 0);
        assert!(liveness.is_alive(at(2_030), WORKER));
        assert!(!liveness.is_alive(at(2_031), WORKER));
        assert!(liveness.hear_worker(at(40), NodeId(1), heartbeat(false)));
        assert!(liveness.is_alive(at(6_040), WORKER));
    }

    #[test]
    fn a_malformed_lease_does_not_hide_the_others() {
        let mut liveness = leading();
        let jobs = [vec![1], JobId(5).to_bytes().to_vec()];
        let running = jobs.map(|job| RunningLease { job: job.into(), token: 9 }).to_vec();
        liveness.hear_worker(at(7), NodeId(1), RelayedHeartbeat { running, ..heartbeat(false) });
        assert_eq!(liveness.confirmed(WORKER, 1, (JobId(5), FencingToken(9))), Some(at(7)));
    }

    #[test]
    fn the_table_is_bounded_and_removed_workers_make_room() {
        let table = LivenessTable::new(at(2_000));
        table.lead(at(0), LogIndex(1));
        let last = HEARD_MAX as u64 + 1;
        let beat = |node| RelayedHeartbeat { node, ..heartbeat(false) };
        table.hear_workers(at(0), NodeId(1), (1..=last).map(beat).collect());
        assert!(!table.get().is_alive(at(0), NodeId(last)));
        table.drop_removed_workers(&State::new());
        table.hear_workers(at(0), NodeId(1), vec![beat(last)]);
        assert!(table.get().is_alive(at(0), NodeId(last)));
    }
}
