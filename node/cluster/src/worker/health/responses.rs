//! The rule for the mean time that a node takes to accept a request.

use super::monitor::Rules;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The longest period over which one mean is taken.
const PERIOD_MAX: Duration = Duration::from_secs(10);

/// Collects the times that this node took to accept requests, for the worker's health report.
#[derive(Debug, Default)]
pub struct AcceptTimes(Mutex<Tally>);

impl AcceptTimes {
    /// Records one accepted request.
    pub fn record(&self, elapsed: Duration) {
        let mut tally = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tally.add(Tally { requests: 1, elapsed });
    }

    /// Returns what was recorded since the last call.
    pub(super) fn take(&self) -> Tally {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A number of requests and their total time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) requests: u32,
    pub(super) elapsed: Duration,
}

impl Tally {
    fn add(&mut self, other: Tally) {
        self.requests = self.requests.saturating_add(other.requests);
        self.elapsed = self.elapsed.saturating_add(other.elapsed);
    }

    fn mean_exceeds(&self, limit: Duration) -> bool {
        self.elapsed > limit.saturating_mul(self.requests)
    }
}

/// Finds a node slow when the mean of every period in a window exceeded the limit.
///
/// One mean over the whole window would let a short outage with many requests count for minutes.
#[derive(Debug, Default)]
pub(super) struct Responses {
    /// The current period, which begins with its first request.
    period: Option<(Duration, Tally)>,
    last_request_at: Duration,
    /// The beginning of the slow periods in a row.
    slow_since: Option<Duration>,
    fast_periods: u64,
    is_slow: bool,
}

impl Responses {
    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// Takes the requests that were accepted since the last call.
    pub(super) fn advance(&mut self, now: Duration, accepted: Tally, rules: &Rules) {
        // A load balancer sends nothing to a node that is out of rotation, so only time can end that.
        let idle_max = if self.is_slow { rules.open } else { rules.window };
        if rules.response_max.is_zero() || now.saturating_sub(self.last_request_at) >= idle_max {
            *self = Responses::default();
        }
        let length = PERIOD_MAX.min(rules.window / 2);
        if let Some((begun, tally)) = self.period.take_if(|it| now.saturating_sub(it.0) >= length) {
            self.end_period(begun, tally, rules);
        }
        if accepted.requests == 0 {
            return;
        }
        self.last_request_at = now;
        let (_, tally) = self.period.get_or_insert((now, Tally::default()));
        tally.add(accepted);
        let is_long = self.slow_since.is_some_and(|it| now.saturating_sub(it) >= rules.window);
        self.is_slow |= is_long && tally.mean_exceeds(rules.response_max);
    }

    fn end_period(&mut self, begun: Duration, tally: Tally, rules: &Rules) {
        if tally.mean_exceeds(rules.response_max) {
            self.slow_since.get_or_insert(begun);
            self.fast_periods = 0;
        } else {
            self.slow_since = None;
            self.fast_periods += 1;
            self.is_slow &= self.fast_periods < rules.successes;
        }
    }
}
