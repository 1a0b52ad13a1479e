//! Keeps the output for a terminal short when there are many workers.

use std::collections::BTreeMap;

use crate::cli::output::json::member::MemberView;
use crate::cli::output::text::{dash, joined};
use crate::cli::output::wording::Wording;

/// A table of members lists this many ephemeral workers; more are replaced by one line.
const LISTED_MAX: usize = 16;
/// A table with more rows, one for each node, merges those that are equal.
pub(crate) const ROWS_MAX: usize = 64;
/// A merged row names this many nodes; more are counted.
const NAMED_MAX: usize = 8;

/// Removes the ephemeral workers if they are many, and returns the line that stands for them.
pub(crate) fn take<T>(rows: &mut Vec<T>, member: impl Fn(&T) -> &MemberView) -> Option<String> {
    let workers = Vec::from_iter(rows.iter().map(&member).filter(|it| it.ephemeral));
    if workers.len() <= LISTED_MAX {
        return None;
    }
    let line = format!("{}\n`atelier worker list` lists them", line(workers, Wording::stderr()));
    rows.retain(|row| !member(row).ephemeral);
    Some(line)
}

/// Counts workers by state, and their slots.
pub(crate) fn line<'a>(
    workers: impl IntoIterator<Item = &'a MemberView>,
    wording: Wording,
) -> String {
    let (mut states, mut jobs, mut slots) = (BTreeMap::<_, usize>::new(), 0, 0);
    let mut in_advance = 0;
    for worker in workers {
        *states.entry(state(worker)).or_default() += 1;
        let [leases, own] = [worker.leases, worker.slots].map(|it| u64::from(it.unwrap_or(0)));
        let beyond = if own == 0 { 0 } else { leases.saturating_sub(own) };
        (jobs, slots, in_advance) = (jobs + leases - beyond, slots + own, in_advance + beyond);
    }
    let states = joined(states.iter().map(|(state, count)| format!("{count} {state}")));
    let line = format!("ephemeral workers: {}; {jobs} of {slots} slots in use", dash(states));
    let verb = wording.choose("assigned", "leased");
    if in_advance == 0 { line } else { format!("{line}, {in_advance} {verb} in advance") }
}

pub(super) fn state(worker: &MemberView) -> &'static str {
    match (worker.alive, worker.draining, worker.slots) {
        (Some(false), ..) => "unresponsive",
        (_, Some(true), _) => "draining",
        (.., Some(0)) => "not ready",
        _ => "up",
    }
}

/// Merges the rows of a long table that differ only in their first cell, which is a node's id.
pub(crate) fn merged(rows: Vec<Vec<String>>) -> Vec<Vec<String>> {
    if rows.len() <= ROWS_MAX {
        return rows;
    }
    let mut groups = BTreeMap::<&[String], Vec<&String>>::new();
    for (id, cells) in rows.iter().filter_map(|row| row.split_first()) {
        groups.entry(cells).or_default().push(id);
    }
    let row = |(cells, ids): (&[String], Vec<&String>)| {
        let ids = match ids.len() {
            0..=NAMED_MAX => dash(joined(ids)),
            count => format!("{count} nodes"),
        };
        std::iter::once(ids).chain(cells.iter().cloned()).collect()
    };
    groups.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_workers_become_one_line() {
        let node = |id: u64| {
            let mut view = MemberView::stranger("", Some(id));
            (view.ephemeral, view.alive) = (id > 3, Some(id != 9));
            (view.slots, view.leases) = (Some(u32::from(id != 10)), Some(u32::from(id == 11)));
            view
        };
        let mut few = Vec::from_iter((1..=19).map(node));
        assert_eq!((take(&mut few, |it| it), few.len()), (None, 19));
        let mut many = Vec::from_iter((1..=1_003).map(node));
        let expected = "ephemeral workers: 1 not ready, 1 unresponsive, 998 up; 1 of 999 slots in \
             use\n`atelier worker list` lists them";
        assert_eq!((take(&mut many, |it| it), many.len()), (Some(expected.to_owned()), 3));
    }

    #[test]
    fn a_lease_beyond_a_workers_slots_is_named_as_one_in_advance() {
        let mut worker = MemberView::stranger("", Some(4));
        (worker.slots, worker.leases) = (Some(1), Some(2));
        let expected = "ephemeral workers: 1 up; 1 of 1 slots in use, 1 leased in advance";
        assert_eq!(line([&worker], Wording::PIPE), expected);
    }

    #[test]
    fn equal_rows_of_a_long_table_are_merged() {
        let row = |id: u64| vec![id.to_string(), if id < 3 { "down" } else { "ok" }.to_owned()];
        assert_eq!(merged((1..=64).map(row).collect()).len(), 64);
        assert_eq!(merged((1..=1_000).map(row).collect()), [["1, 2", "down"], ["998 nodes", "ok"]]);
    }
}
