//! A node's side of the workers that are attached to it: the heartbeats that it passes on to the
//! leader, and whether it is current enough to acknowledge them.

use super::LivenessTable;
use atelier_proto::peer::v1::{RelayedHeartbeat, WorkerStatus};
use atelier_state::{LogIndex, NodeId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Relay {
    // Each worker's last heartbeat, for one lease time.
    heartbeats: Mutex<BTreeMap<NodeId, Relayed>>,
    currency: Mutex<Currency>,
    urgent: Notify,
}

#[derive(Debug)]
struct Relayed {
    heartbeat: RelayedHeartbeat,
    taken_at: Option<Duration>,
}

#[derive(Debug, Default)]
struct Currency {
    // When the leader was asked and what it had applied, for the last lease time, oldest first.
    unreached: VecDeque<(Duration, LogIndex)>,
    // The last of those times whose index this node has applied.
    reached: Option<Duration>,
}

impl LivenessTable {
    /// Passes a worker's heartbeat on with this node's next one. It replaces any earlier one.
    ///
    /// The first heartbeat of a worker, the end of its stream, and the news that an engine is unfit
    /// do not wait for the usual time.
    pub fn relay(&self, heartbeat: RelayedHeartbeat) {
        let news = |it: &RelayedHeartbeat| {
            (it.detached, it.status.as_ref().is_some_and(|status| status.unfit_engines > 0))
        };
        let (node, newest) = (NodeId(heartbeat.node), news(&heartbeat));
        let relayed = Relayed { heartbeat, taken_at: None };
        let before = lock(&self.relay.heartbeats).insert(node, relayed);
        if before.is_none_or(|before| news(&before.heartbeat) != newest) {
            self.relay.urgent.notify_one();
        }
    }

    /// Lists the workers whose heartbeats this node relays now, by id.
    pub fn attached(&self) -> Vec<(NodeId, Arc<WorkerStatus>)> {
        let heartbeats = lock(&self.relay.heartbeats);
        let attached = heartbeats.iter().filter(|(_, it)| !it.heartbeat.detached);
        let status = |it: &Relayed| Arc::new(it.heartbeat.status.clone().unwrap_or_default());
        attached.map(|(node, it)| (*node, status(it))).collect()
    }

    /// Whether a leader with a quorum has answered within the lease time, and this node has applied
    /// what that leader had then.
    pub fn is_current(&self, now: Duration) -> bool {
        let reached = lock(&self.relay.currency).reached;
        reached.is_some_and(|asked| now.saturating_sub(asked) <= self.lease)
    }

    /// Records that a leader with a quorum had applied `leaders` when it was asked, and that this
    /// node has applied `own` by now. A busy follower reaches each index only by a later call.
    pub fn confirm(&self, asked: Duration, leaders: LogIndex, own: LogIndex) {
        let mut currency = lock(&self.relay.currency);
        currency.unreached.push_back((asked, leaders));
        while let Some(&(at, index)) = currency.unreached.front() {
            if index <= own {
                currency.reached = Some(at);
            } else if asked.saturating_sub(at) <= self.lease {
                break;
            }
            currency.unreached.pop_front();
        }
    }

    /// Takes the heartbeats that have come since the last call. With `repeats`, for a leader that
    /// has heard none yet, it adds the earlier ones that are younger than the lease time.
    pub(crate) fn take_relayed(&self, now: Duration, repeats: bool) -> Vec<RelayedHeartbeat> {
        let mut taken = Vec::new();
        lock(&self.relay.heartbeats).retain(|_, it| {
            let is_new = it.taken_at.is_none();
            let is_young = now.saturating_sub(*it.taken_at.get_or_insert(now)) < self.lease;
            if is_new || (repeats && is_young) {
                taken.push(it.heartbeat.clone());
            }
            is_young && !it.heartbeat.detached
        });
        taken
    }

    /// Returns when a worker has attached or detached since the last call returned.
    pub(crate) async fn relay_is_urgent(&self) {
        self.relay.urgent.notified().await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn table() -> LivenessTable {
        LivenessTable::new(Duration::from_secs(2))
    }

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn heartbeat(node: u64, incarnation: u64) -> RelayedHeartbeat {
        RelayedHeartbeat { node, incarnation, ..RelayedHeartbeat::default() }
    }

    #[test]
    fn the_newest_heartbeat_goes_out_once_and_again_to_a_new_leader_while_it_is_young() {
        let table = table();
        table.relay(heartbeat(7, 1));
        table.relay(heartbeat(7, 2));
        assert_eq!(table.take_relayed(at(0), false), [heartbeat(7, 2)]);
        table.relay(heartbeat(8, 1));
        assert_eq!(table.take_relayed(at(1_000), false), [heartbeat(8, 1)]);
        assert_eq!(table.take_relayed(at(1_999), true), [heartbeat(7, 2), heartbeat(8, 1)]);
        assert_eq!(table.take_relayed(at(2_000), true), [heartbeat(8, 1)]);
        assert_eq!(table.attached(), [(NodeId(8), Arc::default())]);
    }

    #[test]
    fn only_attaching_detaching_and_an_unfit_engine_are_urgent() {
        let table = table();
        let detached = RelayedHeartbeat { detached: true, ..heartbeat(7, 0) };
        let status = Some(WorkerStatus { unfit_engines: 1, ..WorkerStatus::default() });
        let unfit = RelayedHeartbeat { status, ..heartbeat(7, 1) };
        for (relayed, is_urgent) in [
            (heartbeat(7, 1), true),
            (heartbeat(7, 1), false),
            (unfit.clone(), true),
            (unfit, false),
            (detached.clone(), true),
        ] {
            table.relay(relayed);
            assert_eq!(table.relay_is_urgent().now_or_never().is_some(), is_urgent);
        }
        assert_eq!(table.attached(), []);
        assert_eq!(table.take_relayed(at(0), true), [detached]);
        assert_eq!(table.take_relayed(at(1), true), []);
    }

    #[test]
    fn a_node_is_current_for_one_lease_time_after_an_answer() {
        let table = table();
        assert!(!table.is_current(at(0)));
        table.confirm(at(100), LogIndex(5), LogIndex(5));
        assert!(table.is_current(at(2_100)));
        assert!(!table.is_current(at(2_101)));
    }

    #[test]
    fn a_busy_follower_is_current_and_one_that_lags_by_a_lease_time_is_not() {
        // The leader applies 100 entries between two answers.
        for (behind, is_current) in [(3, true), (700, true), (900, false)] {
            let table = table();
            for tick in 10..30 {
                table.confirm(at(250 * tick), LogIndex(100 * tick), LogIndex(100 * tick - behind));
            }
            assert_eq!(table.is_current(at(250 * 29)), is_current, "{behind}");
        }
    }
}
