//! Ageing: which priority of a queue is served next.
//!
//! A priority's *age* counts the leases that others got while it waited, since it was last served.
//! It rises one level for every `queue.ageing_jobs` of them. The highest level is served, the
//! higher priority among equals, and falls back to its own. Waiting priorities rise equally fast,
//! so between two leases of a priority p:
//!
//! - each lower priority is served at most once, however long its backlog is;
//! - after (9 - p) × ageing leases, each higher one is also served at most once.
//!
//! Below feature level 26 the state has no ages, and each job ages instead. It is *due* once
//! (9 - p) × ageing leases were granted since it was accepted. Due jobs go first, in the order of
//! acceptance, and the others by how soon they will be due.

use crate::fair::PRIORITIES;
use crate::limits::PRIORITY_MAX;

/// A number of waiting jobs for each priority.
pub(crate) type Counts = [usize; PRIORITIES];

/// The age of each priority, in leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ages(pub(crate) [u64; PRIORITIES]);

/// What decides between the priorities of a queue at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ageing {
    /// Leases granted, ever.
    pub(crate) assigned: u64,
    /// Leases that are worth one level; 0: priorities are strict.
    pub(crate) jobs: u64,
    /// `None` below feature level 26.
    pub(crate) ages: Option<Ages>,
}

impl Ageing {
    /// Returns the sort key of a priority's first job: the least is served next.
    pub(crate) fn turn(&self, priority: u8, sequence: u64, stamp: u64) -> (u64, u64) {
        let below = u64::from(PRIORITY_MAX - priority);
        if self.jobs == 0 {
            return (below, 0);
        }

        if let Some(Ages(ages)) = &self.ages {
            let level = ages[usize::from(priority)].saturating_add(u64::from(priority) * self.jobs);
            return (u64::MAX - level, below);
        }

        let due = stamp.saturating_add(below.saturating_mul(self.jobs));
        if due <= self.assigned { (self.assigned, sequence) } else { (due, below) }
    }

    /// Looks ahead by one lease.
    pub(crate) fn serve(&mut self, priority: u8, waiting: &Counts) {
        self.assigned += 1;
        if let Some(ages) = &mut self.ages {
            ages.serve(priority, waiting);
        }
    }
}

impl Ages {
    /// Counts a lease. A priority without waiting jobs saves up nothing.
    pub(crate) fn serve(&mut self, priority: u8, waiting: &Counts) {
        for (age, jobs) in self.0.iter_mut().zip(waiting) {
            *age = if *jobs > 0 { age.saturating_add(1) } else { 0 };
        }
        self.0[usize::from(priority)] = 0;
    }

    /// Takes back a lease that a worker declined.
    ///
    /// Its priority gets the turn back, but behind one job of the higher priority that is being
    /// served. Otherwise a worker would decline a whole backlog while an urgent job waits.
    pub(crate) fn decline(&mut self, priority: u8, waiting: &Counts, ageing_jobs: u64) {
        self.0 = self.0.map(|age| age.saturating_sub(1));

        // The highest one may be waiting for another worker; the youngest was served last.
        let own = usize::from(priority);
        let higher = (own + 1..PRIORITIES).rev().filter(|other| waiting[*other] > 0);
        if let Some(served) = higher.min_by_key(|other| self.0[*other]) {
            self.0[own] = self.0[own].max((served - own) as u64 * ageing_jobs);
        }
    }

    /// Estimates how many jobs are served before one that has `ahead` before it in its priority.
    ///
    /// The priorities drain from the top, and meanwhile each lower one gets its share. This ignores
    /// that the lower ones age each other, which matters only if `ageing_jobs` is small.
    pub(crate) fn estimate_rank(
        self,
        priority: u8,
        ahead: usize,
        waiting: &Counts,
        ageing_jobs: u64,
    ) -> usize {
        let Ages(mut ages) = self;
        let own = usize::from(priority);
        let mut left = waiting.map(|jobs| jobs as u64);
        left[own] = ahead as u64;

        let mut rank = 0;
        for top in (own..PRIORITIES).rev().filter(|top| waiting[*top] > 0) {
            // Jobs of `top` between two turns of a lower priority.
            let period = |lower: usize| (top - lower) as u64 * ageing_jobs + 1;
            let until_served = (left[own] + 1) * period(own) - ages[own].min(period(own));
            let leases = left[top].min(until_served);
            rank += leases;

            for lower in 0..top {
                let age = ages[lower].min(period(lower)) + leases;
                let turns = left[lower].min(age / period(lower));
                ages[lower] = age % period(lower);
                left[lower] -= turns;
                rank += turns;
            }
            if leases == until_served {
                break;
            }
        }
        usize::try_from(rank).expect("it counts waiting jobs")
    }
}
