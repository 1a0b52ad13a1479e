//! Checks the setbacks of jobs, the workers that pools wait for, and the reports of disk space.

use super::{Invariant, Violation, ensure};
use crate::file_names::{NAMES_MAX, TENANT_NAMES_MAX};
use crate::pools::AWAITED_MAX;
use crate::setbacks::ERROR_BYTES_MAX;
use crate::state::State;

pub(super) fn check(state: &State) -> Result<(), Violation> {
    let is_empty = state.setbacks.is_empty()
        && state.pools.values().all(|pool| pool.contents.is_empty() && pool.awaited.is_empty())
        && state.cluster.space.is_empty()
        && state.cluster.erasures.is_empty()
        && state.file_names.is_empty()
        && state.cluster.restored_ms == 0;
    ensure(state.is_resilient() || is_empty, Invariant::S7, || {
        "the state has records of feature level 26 below that level".to_owned()
    })?;

    for (id, setbacks) in state.setbacks.iter() {
        let job = state.job(*id).filter(|job| !job.phase.is_terminal());
        let is_sound = job.is_some_and(|job| !job.submit.is_transient())
            && setbacks.error.len() <= ERROR_BYTES_MAX;
        ensure(is_sound, Invariant::S6, || format!("job {id} has the setbacks {setbacks:?}"))?;
    }

    for (name, pool) in state.pools() {
        let is_worker = |id| state.node(id).is_some_and(|it| it.serves.as_deref() == Some(name));
        let is_sound = pool.contents.keys().copied().all(is_worker)
            && !pool.awaited.keys().copied().any(is_worker)
            && pool.awaited.len() <= AWAITED_MAX;
        ensure(is_sound, Invariant::S6, || {
            format!("pool {name:?} confuses its workers: {pool:?}")
        })?;
    }

    let is_bounded = state.file_names_count() <= NAMES_MAX
        && state.file_names.values().all(|names| (1..=TENANT_NAMES_MAX).contains(&names.len()));
    ensure(is_bounded, Invariant::S6, || "there are too many file names".to_owned())?;

    let result_bytes: u64 = state.jobs.values().map(|job| job.result_bytes()).sum();
    let is_sound = result_bytes == state.results.total
        && state.cluster.space.keys().all(|node| state.node(*node).is_some());
    ensure(is_sound, Invariant::S6, || "the space for results is counted wrongly".to_owned())
}
