//! Writes a line for every administrative act that the cluster agrees upon, at each peer.
//!
//! The trail in the state remembers the last ones; a log outlives them, and goes where logs go.

use atelier_ports::view::ViewHandle;
use atelier_state::{LogIndex, TrailRecord};

/// What the lines are filed under.
const TARGET: &str = "atelier::audit";

pub(super) async fn run(mut view: ViewHandle) {
    // What was agreed upon before this process was told by the one before it, or by other peers.
    let mut told = view.get_and_mark_seen().applied;
    while view.changed().await.is_ok() {
        let state = view.get_and_mark_seen().state;
        for record in newer(state.trail(), told) {
            let (who, why) = (&*record.author.who, &*record.author.why);
            let (index, at_ms) = (record.index.0, record.author.at_ms);
            tracing::info!(target: TARGET, act = record.act, who, why, index, at_ms, "administrative act");
            told = record.index;
        }
    }
}

/// The records behind an entry, oldest first. The trail is short, and mostly nothing of it is new.
fn newer<'a>(
    trail: impl DoubleEndedIterator<Item = &'a TrailRecord>,
    told: LogIndex,
) -> Vec<&'a TrailRecord> {
    let mut newer: Vec<_> = trail.rev().take_while(|record| record.index > told).collect();
    newer.reverse();
    newer
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::Author;

    #[test]
    fn each_act_is_told_once_and_in_order() {
        let record = |index| TrailRecord {
            index: LogIndex(index),
            act: format!("act {index}"),
            author: Author::default(),
        };
        let trail: Vec<_> = [3, 5, 9].map(record).into();
        let told = |after| {
            newer(trail.iter(), LogIndex(after)).iter().map(|it| it.index.0).collect::<Vec<_>>()
        };
        assert_eq!(told(0), [3, 5, 9]);
        assert_eq!(told(3), [5, 9]);
        assert_eq!(told(9), [0_u64; 0]);
    }
}
