//! Chooses the finished jobs to purge when a retention limit is exceeded.
//!
//! Cancelled jobs go first, then the others. In both groups the tenants with the most are reduced
//! to a common level, and so are a tenant's succeeded and failed jobs. Of each, the oldest go.
//!
//! The shares are computed as if every job could go now. A job that is too young stays for the time
//! being, and no other job takes its place. Jobs that cannot be purged are in no share.

use crate::job::JobId;
use crate::limits::FORGET_JOBS_MAX;
use crate::lists::{List, Pool};
use crate::mutants::FeatureBug;
use crate::reply::LogIndex;
use crate::state::State;
use std::cmp::Reverse;

/// The most tenants that one slice takes from. The others wait for a later slice.
const SLICE_TENANTS_MAX: usize = FORGET_JOBS_MAX;

/// By how much a limit is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Excess {
    /// Finished image jobs.
    Jobs(usize),
    /// Bytes of finished image jobs, as `Job::bytes` counts them.
    Bytes(u64),
    /// Finished requests to served models.
    Requests(usize),
}

/// Returns the jobs of one `Forget` that reduces an excess. None has finished, or had its webhook
/// delivered, after `finished_by`.
///
/// The cost is bounded by the size of a `Forget` and those deliveries, whatever the number of jobs
/// and tenants.
pub fn slice(state: &State, excess: Excess, finished_by: LogIndex) -> Vec<JobId> {
    let images = [Pool::CancelledImages, Pool::OtherImages];
    let (mut pools, mut left, by_bytes) = match excess {
        Excess::Jobs(jobs) => (images, jobs as u64, false),
        Excess::Bytes(bytes) => (images, bytes, true),
        Excess::Requests(jobs) => {
            ([Pool::CancelledRequests, Pool::OtherRequests], jobs as u64, false)
        }
    };
    if FeatureBug::CancelledJobsPurgedLast.is_on() {
        pools.reverse();
    }
    if FeatureBug::RetentionIgnoresTenants.is_on()
        && let Excess::Jobs(jobs) = excess
    {
        let old = state.terminal_oldest().take_while(|(_, job)| job.finished <= finished_by);
        let old = old.filter(|(_, job)| job.can_be_purged()).map(|(id, _)| *id);
        return old.take(jobs.min(FORGET_JOBS_MAX)).collect();
    }
    let mut slice = Slice { state, by_bytes, finished_by, jobs: Vec::new() };
    for pool in pools {
        left -= slice.take_from_pool(pool, left);
    }
    assert!(slice.jobs.len() <= FORGET_JOBS_MAX);
    slice.jobs
}

struct Slice<'a> {
    state: &'a State,
    by_bytes: bool,
    finished_by: LogIndex,
    jobs: Vec<JobId>,
}

impl Slice<'_> {
    /// Returns the part of `excess` that falls on the pool, including jobs that cannot go yet.
    fn take_from_pool(&mut self, pool: Pool, excess: u64) -> u64 {
        let state = self.state;
        let ranks = &state.lists.ranks[pool as usize];
        let ranking = if self.by_bytes { &ranks.bytes } else { &ranks.jobs };
        let due = excess.min(ranking.total);
        let tenants = ranking.tenants.iter().rev();
        // Whole jobs can exceed a share of bytes, so the last shares may not be needed.
        let mut left = due;
        for (tenant, share) in shares(tenants.map(|(amount, _, tenant)| (tenant, *amount)), due) {
            let lists = state.lists.pooled(pool, tenant).into_iter();
            let mut lists: Vec<_> = lists.map(|list| (list, self.amount_of(list))).collect();
            lists.sort_by_key(|(_, amount)| Reverse(*amount));
            for (list, share) in shares(lists.into_iter(), share) {
                left = left.saturating_sub(self.take_oldest(list, share.min(left)));
            }
        }
        if FeatureBug::YoungJobsDisplaceOld.is_on() { due - left } else { due }
    }

    fn amount_of(&self, list: &List) -> u64 {
        if self.by_bytes { list.bytes } else { list.entries.len() as u64 }
    }

    /// Returns the amount that was taken.
    fn take_oldest(&mut self, list: &List, share: u64) -> u64 {
        let mut taken = 0;
        for (finished, job) in list.entries.iter() {
            let is_full = self.jobs.len() == FORGET_JOBS_MAX;
            if taken >= share || is_full || *finished > self.finished_by.0 {
                break;
            }
            let job = JobId::from_bytes(*job);
            taken += if self.by_bytes { self.state.indexed(&job).bytes() } else { 1 };
            if !self.state.was_announced_after(job, self.finished_by) {
                self.jobs.push(job);
            }
        }
        taken
    }
}

/// Divides `excess` so that the largest of the descending, positive amounts end on one level.
///
/// If that takes more than `SLICE_TENANTS_MAX` of them, the level is just below the next amount, and
/// the shares add up to less than `excess`.
fn shares<T>(amounts: impl Iterator<Item = (T, u64)>, mut excess: u64) -> Vec<(T, u64)> {
    let (mut largest, mut sum) = (Vec::new(), 0);
    for (owner, amount) in amounts {
        let count = largest.len() as u64;
        let above = sum - count * amount;
        if above >= excess {
            break;
        }
        if largest.len() == SLICE_TENANTS_MAX {
            excess = excess.min(above + count);
            break;
        }
        largest.push((owner, amount));
        sum += amount;
    }
    let (count, kept) = (largest.len() as u64, sum.saturating_sub(excess));
    // The smallest keep the remainder of the division.
    for (place, (_, amount)) in (0..).zip(largest.iter_mut().rev()) {
        *amount -= kept / count + u64::from(place < kept % count);
    }
    largest
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn shares_equal_taking_from_the_largest_one_by_one(
            mut amounts in prop::collection::vec(1..30u64, 0..8),
            excess in 0..150u64,
        ) {
            amounts.sort_by_key(|amount| Reverse(*amount));
            let mut expected = amounts.clone();
            for _ in 0..excess {
                if let Some(largest) = expected.iter_mut().max() {
                    *largest = largest.saturating_sub(1);
                }
            }
            for (at, share) in shares(amounts.clone().into_iter().enumerate(), excess) {
                amounts[at] -= share;
            }
            amounts.sort_unstable();
            expected.sort_unstable();
            prop_assert_eq!(amounts, expected);
        }
    }

    #[test]
    fn a_million_equal_tenants_are_not_walked() {
        let mut visited = 0;
        let tenants = (0..1_000_000).map(|tenant| (tenant, 1)).inspect(|_| visited += 1);
        let taken: u64 = shares(tenants, 900_000).iter().map(|(_, share)| share).sum();
        assert_eq!((taken, visited), (SLICE_TENANTS_MAX as u64, SLICE_TENANTS_MAX + 1));
    }
}
