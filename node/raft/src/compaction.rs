//! Decides when to take a snapshot and when to purge the log.
//!
//! openraft counts the entries since the last snapshot. All nodes have the same entries, so all would be busy at once,
//! and calls would wait for them. Here each node makes its snapshots at entries of its own:
//!
//! ```text
//!   entries     0 ─────────── interval ─────────── 2 × interval ───►
//!   node 1             ▲                    ▲
//!   node 2        ▲                    ▲                    ▲
//!   node 3                 ▲                    ▲
//! ```

use super::types::{Raft, TypeConfig};
use openraft::RaftMetrics;

/// 2^64 divided by the golden ratio: its multiples, cut to 64 bits, stay apart for any run of numbers.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// What openraft is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ask {
    Snapshot,
    /// To cut the log up to an index.
    Purge(u64),
}

/// Makes snapshots in time, and bounds the bytes of the log.
pub(super) struct Compaction {
    interval: u64,
    // Entries by which this node is ahead of the multiples of the interval.
    ahead: u64,
    bytes_max: u64,
    // The snapshot that there was, and what was applied, when another one was asked for.
    asked_at: Option<(Option<u64>, Option<u64>)>,
    purged: Option<u64>,
}

impl Compaction {
    /// Of a node that makes a snapshot every `interval` entries, above 0, and early where its log takes more than
    /// `bytes_max`.
    pub(super) fn new(node: u64, interval: u64, bytes_max: u64) -> Compaction {
        let part = u128::from(node.wrapping_mul(GOLDEN)) * u128::from(interval);
        let ahead = (part >> 64) as u64;
        Compaction { interval, ahead, bytes_max, asked_at: None, purged: None }
    }

    /// Asks openraft for what is due.
    pub(super) async fn keep(&mut self, raft: &Raft, now: &RaftMetrics<TypeConfig>, bytes: u64) {
        let snapshot = now.snapshot.map(|id| id.index());
        let applied = now.last_applied.map(|id| id.index());
        let asked = match self.next(snapshot, applied, bytes) {
            Some(Ask::Purge(index)) => raft.trigger().purge_log(index).await,
            Some(Ask::Snapshot) => raft.trigger().snapshot().await,
            None => Ok(()),
        };
        if let Err(error) = asked {
            tracing::warn!(%error, "no snapshot could be asked for, or the log not be cut");
        }
    }

    /// Above the bytes, what is kept behind a snapshot goes first: it is there for followers that lag, and these can be
    /// sent the snapshot.
    ///
    /// openraft drops a request without a word while a snapshot is being made, be it one that an operator wanted. So it
    /// is made again at the next entry for one.
    fn next(&mut self, snapshot: Option<u64>, applied: Option<u64>, bytes: u64) -> Option<Ask> {
        let is_large = self.is_large(bytes);
        if is_large && snapshot > self.purged {
            self.purged = snapshot;
            return snapshot.map(Ask::Purge);
        }
        let is_asked = self.asked_at.is_some_and(|(before, applied_then)| {
            before == snapshot && !self.is_due(applied_then, applied)
        });
        if is_asked || applied <= snapshot || !(is_large || self.is_due(snapshot, applied)) {
            return None;
        }
        self.asked_at = Some((snapshot, applied));
        Some(Ask::Snapshot)
    }

    /// Whether the log takes more bytes than it should.
    pub(super) fn is_large(&self, bytes: u64) -> bool {
        bytes > self.bytes_max
    }

    /// Whether one of this node's entries for snapshots lies between.
    fn is_due(&self, snapshot: Option<u64>, applied: Option<u64>) -> bool {
        let passed = |index: Option<u64>| (index.unwrap_or(0) + self.ahead) / self.interval;
        passed(applied) > passed(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entries up to `last` at which a node makes a snapshot, if each is made at once.
    fn made(node: u64, interval: u64, last: u64) -> Vec<u64> {
        let compaction = Compaction::new(node, interval, u64::MAX);
        let mut made = Vec::new();
        for index in 1..=last {
            if compaction.is_due(made.last().copied(), Some(index)) {
                made.push(index);
            }
        }
        made
    }

    #[test]
    fn snapshots_are_an_interval_apart_and_no_two_nodes_make_them_together() {
        for ids in [[1, 2, 3], [2, 3, 4], [4, 5, 6], [7, 8, 9]] {
            let mut all: Vec<u64> = Vec::new();
            for node in ids {
                let made = made(node, 5_000, 50_000);
                assert!(made.len() >= 10 && made[0] <= 5_000, "node {node}: {made:?}");
                assert!(
                    made.windows(2).all(|two| two[1] - two[0] == 5_000),
                    "node {node}: {made:?}"
                );
                all.extend(made);
            }
            all.sort_unstable();
            let nearest = all.windows(2).map(|two| two[1] - two[0]).min();
            assert!(nearest >= Some(1_000), "nodes {ids:?} come as near as {nearest:?} entries");
        }
    }

    #[test]
    fn a_snapshot_that_came_otherwise_does_not_move_the_next() {
        let compaction = Compaction::new(1, 100, u64::MAX);
        let next = made(1, 100, 200)[0] + 100;
        assert!(!compaction.is_due(Some(next - 1), Some(next - 1)));
        assert!(compaction.is_due(Some(next - 1), Some(next)));
        assert!(compaction.is_due(None, Some(next + 1_000)));
    }

    #[test]
    fn a_request_that_was_dropped_is_made_again() {
        for bytes in [0, 1_001] {
            let mut compaction = Compaction::new(1, 100, 1_000);
            let due = made(1, 100, 200)[0];
            compaction.purged = Some(due - 1);
            let mut asked = Vec::new();
            for applied in due..due + 250 {
                // One that began before it was due ends without a word of the request.
                if let Some(ask) = compaction.next(Some(due - 1), Some(applied), bytes) {
                    assert_eq!(ask, Ask::Snapshot);
                    asked.push(applied);
                }
            }
            assert_eq!(asked, [due, due + 100, due + 200]);
            assert_eq!(compaction.next(Some(due + 249), Some(due + 249), 0), None);
        }
    }

    #[test]
    fn a_log_that_is_large_is_cut_before_another_snapshot_is_made() {
        let mut compaction = Compaction::new(1, 100, 1_000);
        assert_eq!(compaction.next(None, Some(2), 1_001), Some(Ask::Snapshot));
        assert_eq!(compaction.next(Some(2), Some(4), 1_001), Some(Ask::Purge(2)));
        assert_eq!(compaction.next(Some(2), Some(4), 1_000), None);
        assert_eq!(compaction.next(Some(2), Some(4), 1_001), Some(Ask::Snapshot));
        assert_eq!(compaction.next(Some(2), Some(5), 1_001), None);
    }

    #[test]
    fn each_entry_may_have_its_snapshot() {
        assert_eq!(made(3, 1, 5), [1, 2, 3, 4, 5]);
    }
}
