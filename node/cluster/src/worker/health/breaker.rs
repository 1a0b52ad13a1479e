//! The circuit breaker of a worker.

use super::monitor::Rules;
use atelier_state::job::JobId;
use std::collections::BTreeSet;
use std::time::Duration;

/// Opens after failures in a row, and closes after successes in a row once its open time is over.
#[derive(Debug)]
pub(super) enum Breaker {
    /// Holds the jobs that failed since the last success, so that each counts once.
    Closed(BTreeSet<JobId>),
    Open {
        since: Duration,
        successes: u64,
    },
}

impl Default for Breaker {
    fn default() -> Breaker {
        Breaker::Closed(BTreeSet::new())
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
        let opens = match self {
            _ if rules.failures == 0 => false,
            Breaker::Closed(failed) => {
                failed.insert(job);
                failed.len() as u64 >= rules.failures
            }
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
