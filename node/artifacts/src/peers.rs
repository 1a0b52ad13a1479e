//! Tracks which peers respond, and ranks them for transfers.
//!
//! These opinions decide only who is asked first and how long it is waited for.

use atelier_ports::RaftStatus;
use atelier_state::State;
use atelier_state::roster::NodeId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A peer that may be called.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    pub(crate) address: String,
    pub(crate) is_witness: bool,
    /// The leader does not hear from it.
    pub(crate) is_unresponsive: bool,
    /// A request from this node to it failed recently.
    pub(crate) has_failed: bool,
}

impl Candidate {
    /// Describes a peer that is called by other means than its address.
    pub(crate) fn responsive(node: NodeId) -> Candidate {
        let address = String::new();
        Candidate { node, address, is_witness: false, is_unresponsive: false, has_failed: false }
    }
}

/// The leader's last report and this node's own recent failures.
pub(crate) struct PeerHealth {
    /// How long a failure or a report counts.
    memory: Duration,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    failed_at: BTreeMap<NodeId, Duration>,
    reported: BTreeSet<NodeId>,
    reported_at: Duration,
}

impl PeerHealth {
    pub(crate) fn new(memory: Duration) -> PeerHealth {
        PeerHealth { memory, known: Mutex::default() }
    }

    pub(crate) fn note_failure(&self, now: Duration, node: NodeId) {
        self.known(now).failed_at.insert(node, now);
    }

    /// Replaces the leader's report. A node that is back is cleared of its failures.
    pub(crate) fn report(&self, now: Duration, unresponsive: &BTreeSet<NodeId>) {
        let known = &mut *self.known(now);
        for node in known.reported.difference(unresponsive) {
            known.failed_at.remove(node);
        }
        known.reported.clone_from(unresponsive);
        known.reported_at = now;
    }

    /// Returns the nodes that the leader has reported, or that failed its health checks.
    pub(crate) fn unresponsive(&self, now: Duration, state: &State) -> BTreeSet<NodeId> {
        &self.known(now).reported | &state.regions().unresponsive
    }

    /// Lists each of `nodes` once, with those last that may not respond. It leaves out this node, and
    /// ephemeral workers, which cannot be dialled.
    pub(crate) fn rank(
        &self,
        now: Duration,
        (status, state): (&RaftStatus, &State),
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> Vec<Candidate> {
        let unresponsive = self.unresponsive(now, state);
        let known = self.known(now);
        let mut seen = BTreeSet::from([status.node]);
        let candidate = |node: NodeId| {
            let record = state.node(node);
            let address = status.addresses.get(&node).or(record.map(|it| &it.address))?;
            seen.insert(node).then(|| Candidate {
                node,
                address: address.clone(),
                is_witness: record.is_some_and(|it| it.witness),
                is_unresponsive: unresponsive.contains(&node),
                has_failed: known.failed_at.contains_key(&node),
            })
        };
        let nodes = nodes.into_iter().filter(|node| !state.is_ephemeral(*node));
        let mut candidates: Vec<Candidate> = nodes.filter_map(candidate).collect();
        candidates.sort_by_key(|it| (it.is_unresponsive, it.has_failed));
        candidates
    }

    fn known(&self, now: Duration) -> MutexGuard<'_, Known> {
        let mut known = self.known.lock();
        known.failed_at.retain(|_, at| now.saturating_sub(*at) < self.memory);
        if now.saturating_sub(known.reported_at) >= self.memory {
            known.reported.clear();
        }
        known
    }
}
