//! Removes the ephemeral workers that this leadership has not heard for `members.ephemeral_ttl_s`.
//!
//! A new leader counts again, which delays a removal and never hastens one.

use crate::liveness::Liveness;
use atelier_state::mutants::FeatureBug;
use atelier_state::{Author, Command, NodeId, RemoveNode, State};
use std::collections::BTreeMap;
use std::time::Duration;

/// The expiry of one leadership.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    // When each worker of the state was first seen there.
    known_since: BTreeMap<NodeId, Duration>,
}

impl Expiry {
    /// Returns at most `limit` removals. A worker that has enrolled and never attached is due too.
    pub(super) fn decide(
        &mut self,
        now: Duration,
        state: &State,
        liveness: &Liveness,
        limit: usize,
    ) -> Vec<Command> {
        let since = |id: &NodeId| (*id, *self.known_since.get(id).unwrap_or(&now));
        self.known_since = state.fleet().admissions.keys().map(since).collect();
        let ttl = Duration::from_secs(state.settings().members_ephemeral_ttl_s());
        // With a long lease time, a healthy worker sends its heartbeats less often than the
        // setting.
        let ttl = ttl.max(liveness.worker_patience());
        let is_due = |(id, since): &(&NodeId, &Duration)| {
            let last = liveness.worker_heard_at(**id).unwrap_or_default().max(**since);
            now.saturating_sub(last) > ttl && !FeatureBug::EphemeralNeverExpires.is_on()
        };
        let remove = |node| Command::RemoveNode(RemoveNode { node, author: Author::default() });
        self.known_since.iter().filter(is_due).map(|(id, _)| remove(*id)).take(limit).collect()
    }
}
