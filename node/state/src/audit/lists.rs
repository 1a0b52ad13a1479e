//! Checks the lists of jobs and the tenants' ranks against the jobs.

use super::{Invariant, Violation, ensure};
use crate::job::{Job, JobId, Phase};
use crate::lists::{Key, Order, PhaseKind, Pool, Queue};
use crate::results::{Holdings, KeptJobs};
use crate::state::State;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn check(state: &State) -> Result<(), Violation> {
    let mut listed = 0;
    for (key, list) in state.lists.lists.iter() {
        let mut bytes = 0;
        for (number, id) in list.entries.iter() {
            let id = JobId::from_bytes(*id);
            let job = state.job(id).filter(|job| belongs(state, job, key, *number));
            ensure(job.is_some(), Invariant::S7, || format!("job {id} is wrongly in {key:?}"))?;
            bytes += job.map_or(0, Job::bytes);
        }
        ensure(bytes > 0 && bytes == list.bytes, Invariant::S7, || {
            format!("the jobs of {key:?} take {bytes} bytes, and {} were counted", list.bytes)
        })?;
        listed += list.entries.len();
    }
    // Every entry is right, so none is missing if their number is.
    let entries = |job: &Arc<Job>| match (job.phase.is_terminal(), &job.submit.queue) {
        (false, _) if job.submit.pool().is_some() => 4,
        (true, _) if job.submit.pool().is_some() => 7,
        (false, _) => 2,
        (true, None) => 3,
        (true, Some(_)) => 5,
    };
    let expected: usize = state.jobs.values().map(entries).sum();
    ensure(listed == expected, Invariant::S7, || {
        format!("the lists of jobs have {listed} entries, expected {expected}")
    })?;
    let are_indexed = state.holdings == Holdings::of(state) && state.kept == KeptJobs::of(state);
    ensure(are_indexed, Invariant::S7, || "the results are indexed wrongly".to_owned())?;
    check_ranks(state)
}

fn belongs(state: &State, job: &Job, key: &Key, number: u64) -> bool {
    let is_by_end = key.order != Order::Accepted;
    let fits_order = match key.order {
        Order::Accepted => number == job.sequence,
        Order::Finished => number == job.finished.0 && state.can_purge(job),
        Order::Backlog => {
            number == job.finished.0 && job.phase.is_terminal() && !state.can_purge(job)
        }
    };
    let served = job.submit.queue.as_ref().filter(|_| job.submit.is_transient());
    let fits_queue = match (&key.queue, served) {
        (Queue::Pool(name), None) => job.submit.pool() == Some(&**name),
        (Queue::Images, None) => !is_by_end || key.tenant.is_some(),
        (Queue::Served(name), Some(own)) => name == own,
        (Queue::AnyServed, Some(_)) => is_by_end && key.tenant.is_some(),
        _ => false,
    };
    fits_order
        && fits_queue
        && key.phase == PhaseKind::of(&job.phase)
        && key.tenant.as_ref().is_none_or(|tenant| *tenant == job.submit.tenant)
}

fn check_ranks(state: &State) -> Result<(), Violation> {
    for (pool, is_request, is_cancelled) in [
        (Pool::CancelledImages, false, true),
        (Pool::OtherImages, false, false),
        (Pool::CancelledRequests, true, true),
        (Pool::OtherRequests, true, false),
    ] {
        // Jobs, bytes and the earliest end.
        let mut tenants: BTreeMap<&Arc<str>, ([u64; 2], u64)> = BTreeMap::new();
        for job in state.jobs.values().filter(|job| state.can_purge(job)) {
            let kind = (job.submit.is_transient(), job.phase == Phase::Cancelled);
            if kind == (is_request, is_cancelled) {
                let (held, oldest) =
                    tenants.entry(&job.submit.tenant).or_insert(([0; 2], u64::MAX));
                *held = [held[0] + 1, held[1] + job.bytes()];
                *oldest = job.finished.0.min(*oldest);
            }
        }
        let ranks = &state.lists.ranks[pool as usize];
        for (at, ranking) in [&ranks.jobs, &ranks.bytes].into_iter().enumerate() {
            let are_ranked = tenants.iter().all(|(tenant, (held, oldest))| {
                ranking.tenants.contains(&(held[at], Reverse(*oldest), Arc::clone(tenant)))
            });
            let total: u64 = tenants.values().map(|(held, _)| held[at]).sum();
            let fits = ranking.tenants.len() == tenants.len() && ranking.total == total;
            ensure(are_ranked && fits, Invariant::S7, || {
                format!("the tenants of {pool:?} are not ranked by their jobs")
            })?;
        }
    }
    Ok(())
}
