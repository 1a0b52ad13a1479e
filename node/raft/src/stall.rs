//! Detects a leader whose heartbeats succeed, but whose entries are not committed.
//!
//! A heartbeat touches no disk and is small. So it keeps the leader's lease while a disk hangs, or
//! while a link drops large packets.

use super::types::{LogId, TypeConfig};
use openraft::RaftMetrics;
use std::collections::BTreeMap;

/// The time without a commit that counts as a stall. An append has timed out by then.
const STALL_MS: u64 = super::network::APPEND_REPLY_MS;

/// Counts the heartbeats of one leadership, so that a paused process is no stall.
pub(super) struct Stall {
    ticks_max: u64,
    committed: Option<LogId>,
    ticks_without_commit: u64,
    /// The positions of the voters that lack committed entries.
    lagging: BTreeMap<u64, Option<LogId>>,
    ticks_without_progress: u64,
}

impl Stall {
    pub(super) fn new(heartbeat_ms: u64, election_ms_max: u64) -> Stall {
        Stall {
            ticks_max: STALL_MS.max(2 * election_ms_max) / heartbeat_ms,
            committed: None,
            ticks_without_commit: 0,
            lagging: BTreeMap::new(),
            ticks_without_progress: 0,
        }
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.ticks_without_commit > self.ticks_max
    }

    /// Records one heartbeat interval. Returns a voter to transfer leadership to, if that is due.
    ///
    /// A leader stays while a voter catches up, since the next commit may be waiting for that.
    pub(super) fn tick(
        &mut self,
        metrics: &RaftMetrics<TypeConfig>,
        responds: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        let committed = metrics.local_committed;
        let is_waiting = metrics.last_log_index > committed.map(|id| id.index());
        if !is_waiting || std::mem::replace(&mut self.committed, committed) != committed {
            (self.ticks_without_commit, self.ticks_without_progress) = (0, 0);
            return None;
        }
        self.ticks_without_commit += 1;
        self.ticks_without_progress += 1;

        let voters = Vec::from_iter(metrics.membership_config.membership().voter_ids());
        let mut others = metrics.replication.clone().unwrap_or_default();
        others.retain(|node, _| *node != metrics.id && voters.contains(node) && responds(*node));
        let mut lagging = others.clone();
        lagging.retain(|_, matched| *matched < committed);

        // A snapshot shows no progress until it is installed, and has a timeout of its own.
        let gets_snapshot = lagging.values().any(|matched| *matched < metrics.purged);
        let has_advanced = |(node, matched)| self.lagging.get(node).is_some_and(|it| it < matched);
        if gets_snapshot || lagging.iter().any(has_advanced) {
            self.ticks_without_progress = 0;
        }
        self.lagging = lagging;

        if self.ticks_without_progress <= self.ticks_max {
            return None;
        }
        self.ticks_without_progress = 0;
        others.into_iter().max_by_key(|(_, matched)| *matched).map(|(node, _)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Membership, StoredMembership};
    use openraft::impls::leader_id_adv::LeaderId;
    use std::sync::Arc;

    /// Node 1 leads and waits for entry 101. Node 2, which it needs for that, has reached `matched`.
    fn metrics(matched: u64) -> RaftMetrics<TypeConfig> {
        let at = |index| Some(LogId::new(LeaderId { term: 1, node_id: 1 }, index));
        let addresses = BTreeMap::from([(1, String::new()), (2, String::new())]);
        let voters = Membership::new(vec![[1, 2].into()], addresses).expect("a membership");
        let mut metrics = RaftMetrics::new_initial(1);
        metrics.membership_config = Arc::new(StoredMembership::new(at(0), voters));
        (metrics.local_committed, metrics.last_log_index) = (at(100), Some(101));
        metrics.replication = Some([(1, at(101)), (2, at(matched))].into());
        metrics
    }

    #[test]
    fn a_stalled_leader_stays_for_as_long_as_a_voter_catches_up() {
        let mut stall = Stall::new(1_000, 1_000);
        for matched in 1..=20 {
            assert_eq!(stall.tick(&metrics(matched), |_| true), None);
        }
        assert!(stall.is_stalled());

        let successors = [(); 6].map(|()| stall.tick(&metrics(20), |_| true));
        assert_eq!(successors, [None, None, None, None, None, Some(2)]);
    }
}
