//! Checks that the history is bounded, and agrees with the jobs.

use super::{Invariant, Violation, ensure};
use crate::events::EVENTS_MAX;
use crate::history::{History, LEASES_MAX, LeaseRecord};
use crate::job::Job;
use crate::state::State;

pub(super) fn check(state: &State) -> Result<(), Violation> {
    let history = &state.history;
    ensure(state.records_facts() || *history == History::default(), Invariant::S7, || {
        "the state has a history below feature level 27".to_owned()
    })?;
    ensure(history.events.len() <= EVENTS_MAX, Invariant::S6, || "too many events".to_owned())?;

    for (id, records) in &history.leases {
        let is_sound = records.len() <= LEASES_MAX
            && state.job(*id).is_some_and(|job| agrees(job, records))
            && records.iter().any(LeaseRecord::is_undated) == state.undated.contains(id);
        ensure(is_sound, Invariant::S6, || format!("job {id} has the leases {records:?}"))?;
    }
    Ok(())
}

/// Whether the records end with the job's last lease, and no other one is open.
fn agrees(job: &Job, records: &[LeaseRecord]) -> bool {
    let Some((last, earlier)) = records.split_last() else { return false };
    last.number == job.leases
        && Some(last.node) == job.last_node
        && last.end.is_none() == job.lease().is_some()
        && earlier.iter().all(|record| record.end.is_some())
}
