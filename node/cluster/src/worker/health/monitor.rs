//! Decides when a worker reports its health and when it generates a probe image.

use super::breaker::Breaker;
use super::evidence::Evidence;
use super::responses::{Responses, Tally};
use super::speed::Speed;
use atelier_state::JobId;
use atelier_state::part::{Outcome, Part, Peers, WorkerSettings};
use atelier_state::regions::WorkerHealth;
use std::collections::BTreeSet;
use std::time::Duration;

/// The shortest time between two reports that change only the cost.
const COST_INTERVAL: Duration = Duration::from_secs(10);
/// Smaller changes of the cost are not reported.
const COST_CHANGE_PERCENT: u64 = 30;
/// Time without a job before a worker measures its speed with a probe.
const IDLE_MIN: Duration = Duration::from_secs(2);

/// The `health.*` settings that a worker applies to itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) failures: u64,
    pub(super) successes: u64,
    pub(super) open: Duration,
    pub(super) response_max: Duration,
    pub(super) window: Duration,
}

impl Rules {
    pub(super) fn of(settings: &WorkerSettings) -> Rules {
        Rules {
            failures: settings.breaker_failures,
            successes: settings.breaker_successes,
            open: Duration::from_secs(settings.breaker_open_s),
            response_max: Duration::from_millis(settings.response_ms_max),
            window: Duration::from_secs(settings.response_window_s),
        }
    }
}

/// All that a worker knows about its own health.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    pub(super) breaker: Breaker,
    pub(super) evidence: Evidence,
    /// The unfinished jobs that failed here since the last success, presumably by their own fault.
    pub(super) unblamed: BTreeSet<JobId>,
    pub(super) speed: Speed,
    responses: Responses,
    reported_at: Option<Duration>,
    busy_at: Duration,
    probe_failed_at: Option<Duration>,
}

impl Monitor {
    /// Applies the current rules and the requests that were accepted since the last call.
    pub(super) fn advance(&mut self, now: Duration, accepted: Tally, rules: &Rules) {
        self.responses.advance(now, accepted, rules);
        if rules.failures == 0 {
            self.breaker = Breaker::default();
        }
    }

    /// Returns the jobs whose outcomes are evidence about this worker.
    pub(super) fn followed(&self) -> BTreeSet<JobId> {
        &self.unblamed | &self.evidence.unfinished
    }

    /// Counts the jobs that failed here and have succeeded elsewhere.
    pub(super) fn settle_blame(&mut self, now: Duration, part: &Part, rules: &Rules) {
        let may_wait =
            |id: &JobId| matches!(part.outcomes.get(id), None | Some(Outcome::Unfinished));
        self.evidence.unfinished.retain(may_wait);

        self.unblamed.retain(|id| match part.outcomes.get(id) {
            None | Some(Outcome::Unfinished) => true,
            Some(Outcome::SucceededElsewhere | Outcome::SucceededHere(_)) => {
                self.breaker.job_failed(now, *id, rules);
                if self.breaker.is_open() {
                    self.evidence.distrust_probe();
                }
                false
            }
            Some(_) => false,
        });
    }

    /// Returns the report that should replace `known`, if one is due.
    pub(super) fn report(
        &mut self,
        now: Duration,
        known: WorkerHealth,
        peers: Peers,
    ) -> Option<WorkerHealth> {
        // A cost at the floor matters only for comparison with a worker that is above it.
        let is_needed =
            known.cost_ns > 0 || peers != Peers::Unmeasured || !self.speed.is_at_floor();
        let cost_ns = if is_needed { self.speed.cost_ns() } else { 0 };
        let change = cost_ns.abs_diff(known.cost_ns).saturating_mul(100);
        let is_due = change > known.cost_ns.saturating_mul(COST_CHANGE_PERCENT)
            && self.reported_at.is_none_or(|at| now.saturating_sub(at) >= COST_INTERVAL);
        let health = WorkerHealth {
            cost_ns: if is_due { cost_ns } else { known.cost_ns },
            breaker_open: self.breaker.is_open(),
            responds_slowly: self.responses.is_slow(),
        };
        // The reset after a restart does not delay the first measurement.
        if is_due && cost_ns > 0 {
            self.reported_at = Some(now);
        }
        (health != known).then_some(health)
    }

    /// Whether a worker that has no job should generate a probe image.
    pub(super) fn wants_probe(&self, now: Duration, peers: Peers, rules: &Rules) -> bool {
        if self.breaker.is_open() {
            return self.breaker.is_half_open(now, rules);
        }
        let has_waited = |since: Duration| now.saturating_sub(since) >= rules.open;
        let needs_sample = match peers {
            // A standby gets no jobs, but a slow worker can only be recognized by comparison with it.
            Peers::Measured => self.speed.cost_ns() == 0,
            Peers::Faster => has_waited(self.speed.sampled_at()),
            _ => false,
        };
        (needs_sample || self.speed.is_stale())
            && now.saturating_sub(self.busy_at) >= IDLE_MIN
            && self.probe_failed_at.is_none_or(has_waited)
    }

    pub(super) fn was_busy(&mut self, now: Duration) {
        self.busy_at = now;
    }

    pub(super) fn probe_failed(&mut self, now: Duration) {
        self.breaker.probe_failed(now);
        self.probe_failed_at = Some(now);
    }
}
