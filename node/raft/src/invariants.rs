//! Checks the invariants of a running node at each write.
//!
//! The checks only compare two numbers, so every build has them. A violation is a bug here or in a
//! lower layer: the write is refused, and the node stops and reports why.

use super::types::{LogId, Vote};
use std::cmp::Ordering;
use std::fmt::Display;
use std::io;

/// The prefix of the stop reason after a violation.
pub const BROKEN: &str = "an invariant of Raft is broken";

/// The end of the stop reason if the cluster has lost entries that this node knows are committed.
const ONLY_COPY: &str = "the other voters have lost committed entries, probably because \
    one was restored from a snapshot or cloned. This data directory may hold the only copy of \
    acknowledged jobs, so do not delete it. To keep them, stop all nodes and run `atelier cluster \
    recover` here; to give them up, replace this node";

/// Checks that the vote never decreases. Otherwise two candidates could win one election.
pub(super) fn vote_rises(promised: Option<&Vote>, now: &Vote) -> io::Result<()> {
    match promised {
        Some(promised) if promised.partial_cmp(now) == Some(Ordering::Greater) => {
            broken(format!("the vote would go back from {promised} to {now}"))
        }
        _ => Ok(()),
    }
}

/// Checks that an entry follows the last one, from the same or a later leader. Conflicting entries
/// are truncated first.
pub(super) fn follows(last: Option<&LogId>, next: &LogId) -> io::Result<()> {
    rises("the log", last, next)
}

/// Checks that a truncation removes no committed entry.
pub(super) fn keeps_committed(committed: Option<&LogId>, first_cut: u64) -> io::Result<()> {
    match committed {
        Some(committed) if first_cut <= committed.index() => broken(format!(
            "the log would be cut at {first_cut}, and {committed} is committed; {ONLY_COPY}"
        )),
        _ => Ok(()),
    }
}

/// Checks that entries are applied once, in log order.
pub(super) fn applied_once(applied: Option<&LogId>, next: &LogId) -> io::Result<()> {
    rises("the state", applied, next)
}

/// Checks that a received snapshot does not move the state backwards.
pub(super) fn brings_on(applied: Option<&LogId>, snapshot: Option<&LogId>) -> io::Result<()> {
    match (applied, snapshot) {
        (Some(applied), Some(snapshot)) if snapshot.index() >= applied.index() => Ok(()),
        (None, _) => Ok(()),
        (Some(applied), snapshot) => {
            let to = snapshot.map_or_else(|| "the beginning".to_owned(), LogId::to_string);
            broken(format!("a snapshot would bring the state back from {applied} to {to}"))
        }
    }
}

/// Checks an entry of the current leader against the newest one that is known to be committed.
///
/// openraft takes every index up to that one for a match. So a leader that lacks committed entries
/// would continue this log with its own, and the states would differ unnoticed.
pub(super) fn agrees_with_committed(committed: &LogId, id: &LogId) -> io::Result<()> {
    if id.partial_cmp(committed) == Some(id.index().cmp(&committed.index())) {
        return Ok(());
    }
    broken(format!("the leader has {id}, and {committed} is committed; {ONLY_COPY}"))
}

fn rises(what: &str, last: Option<&LogId>, next: &LogId) -> io::Result<()> {
    match last {
        Some(last) if next.index() <= last.index() || next < last => {
            broken(format!("{what} is at {last}, and {next} would come next"))
        }
        _ => Ok(()),
    }
}

fn broken(how: impl Display) -> io::Result<()> {
    Err(io::Error::other(format!("{BROKEN}: {how}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::impls::leader_id_adv::LeaderId;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }

    #[test]
    fn what_raft_does_is_allowed() {
        let (older, newer) = (Vote::new(3, 1), Vote::new(4, 2));
        vote_rises(None, &older).expect("the first vote");
        vote_rises(Some(&older), &older).expect("the same again");
        vote_rises(Some(&older), &newer).expect("a later term");
        follows(None, &id(1, 0)).expect("the first entry");
        follows(Some(&id(1, 7)), &id(2, 8)).expect("a new leader's entry");
        for (term, index) in [(1, 3), (2, 6), (2, 7), (2, 8), (3, 8)] {
            agrees_with_committed(&id(2, 7), &id(term, index)).expect("of one history");
        }
        keeps_committed(Some(&id(1, 7)), 8).expect("what nobody has acknowledged");
        applied_once(Some(&id(1, 7)), &id(1, 8)).expect("the next one");
        brings_on(Some(&id(1, 7)), Some(&id(1, 7))).expect("where it is already");
    }

    #[test]
    fn what_would_lose_or_repeat_something_is_refused() {
        let text = |result: io::Result<()>| result.expect_err("it is refused").to_string();
        let back = text(vote_rises(Some(&Vote::new(4, 2)), &Vote::new(3, 1)));
        assert!(back.contains("the vote would go back"), "{back}");
        text(follows(Some(&id(1, 7)), &id(1, 7)));
        text(follows(Some(&id(2, 7)), &id(1, 8)));
        text(keeps_committed(Some(&id(1, 7)), 7));
        for (term, index) in [(3, 6), (3, 7), (1, 7), (1, 8)] {
            text(agrees_with_committed(&id(2, 7), &id(term, index)));
        }
        let again = text(applied_once(Some(&id(1, 7)), &id(1, 5)));
        assert!(again.contains("the state is at"), "{again}");
        text(brings_on(Some(&id(1, 7)), Some(&id(1, 6))));
        text(brings_on(Some(&id(1, 7)), None));
    }
}
