//! The circuit breaker of a worker.

use super::monitor::Rules;
use atelier_state::job::JobId;
use std::collections::BTreeSet;
use std::time::Duration;

/// Opens after failures in a row, and closes after successes in a row once its open time is over.
#[derive(Debug)]
pub(super) enum Breaker {
    /// Holds the failures since the last success. A job counts once, however often it fails.
    Closed {
        jobs: BTreeSet<JobId>,
        probes: u64,
    },
    Open {
        since: Duration,
        successes: u64,
    },
}

impl Default for Breaker {
    fn default() -> Breaker {
        Breaker::Closed { jobs: BTreeSet::new(), probes: 0 }
    }
}

impl Breaker {
    pub(super) fn is_open(&self) -> bool {
        matches!(self, Breaker::Open { .. })
    }

    /// Whether the open time is over, so that results count again.
    pub(super) fn is_half_open(&self, now: Duration, rules: &Rules) -> bool {
        matches!(self, Breaker::Open { since, .. } if now.saturating_sub(*since) >= rules.open)
    }

    /// Records a probe or a job that succeeded. Jobs still arrive if every worker is out of rotation.
    pub(super) fn succeeded(&mut self, now: Duration, rules: &Rules) {
        let is_half_open = self.is_half_open(now, rules);
        match self {
            Breaker::Open { .. } if !is_half_open => {}
            Breaker::Open { successes, .. } if *successes + 1 < rules.successes => *successes += 1,
            _ => *self = Breaker::default(),
        }
    }

    pub(super) fn job_failed(&mut self, now: Duration, job: JobId, rules: &Rules) {
        if let Breaker::Closed { jobs, .. } = self
            && rules.failures > 0
        {
            jobs.insert(job);
        }
        self.open_if_due(now, rules);
    }

    /// Records a failure that a probe or other jobs share. Otherwise a worker that has few jobs would
    /// fail them again and again, and look healthy.
    pub(super) fn sickness_confirmed(&mut self, now: Duration, rules: &Rules) {
        if let Breaker::Closed { probes, .. } = self {
            *probes += 1;
        }
        self.open_if_due(now, rules);
    }

    fn open_if_due(&mut self, now: Duration, rules: &Rules) {
        let opens = match self {
            _ if rules.failures == 0 => false,
            Breaker::Closed { jobs, probes } => (jobs.len() as u64).max(*probes) >= rules.failures,
            Breaker::Open { .. } => self.is_half_open(now, rules),
        };
        if opens {
            *self = Breaker::Open { since: now, successes: 0 };
        }
    }

    /// Starts the open time again. A probe that only measures speed does not open the breaker.
    pub(super) fn probe_failed(&mut self, now: Duration) {
        if self.is_open() {
            *self = Breaker::Open { since: now, successes: 0 };
        }
    }
}
