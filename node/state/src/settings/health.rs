//! The settings of health checks and regions.

use super::{Field, Settings, number};

pub(super) const CHECK_INTERVAL_MS: Field = number(
    "health.check_interval_ms",
    1_000,
    (100, 60_000),
    "ms",
    "time between the leader's health checks of nodes and regions",
);
pub(super) const FAILED_CHECKS: Field = number(
    "health.failed_checks",
    3,
    (1, 1_000),
    "checks",
    "failed checks in a row that take a node out of rotation or fail a region over",
);
pub(super) const RESPONSE_MS_MAX: Field = number(
    "health.response_ms_max",
    2_000,
    (0, 600_000),
    "ms",
    "mean time to accept a request above which a node leaves rotation; 0: no limit",
);
pub(super) const RESPONSE_WINDOW_S: Field = number(
    "health.response_window_s",
    300,
    (1, 3_600),
    "s",
    "how long the mean must stay above health.response_ms_max",
);
pub(super) const BREAKER_FAILURES: Field = number(
    "health.breaker_failures",
    5,
    (0, 1_000),
    "attempts",
    "failed attempts in a row that open a worker's circuit breaker; 0: never",
);
pub(super) const BREAKER_SUCCESSES: Field = number(
    "health.breaker_successes",
    2,
    (1, 100),
    "probes",
    "successful probes or checks in a row that return a node to rotation",
);
pub(super) const BREAKER_OPEN_S: Field = number(
    "health.breaker_open_s",
    30,
    (1, 3_600),
    "s",
    "time before a worker that is out of rotation or slow is probed",
);
pub(super) const SLOW_FACTOR: Field = number(
    "health.slow_factor",
    4,
    (0, 1_000),
    "times",
    "a worker this many times slower than its class gets jobs only when the others are busy; 0: off",
);
pub(super) const FAILBACK_S: Field = number(
    "regions.failback_s",
    300,
    (1, 86_400),
    "s",
    "how long the primary region must be healthy before a failback; doubled at each relapse",
);
pub(super) const VOTE_MOVE_S: Field = number(
    "regions.vote_move_s",
    60,
    (0, 86_400),
    "s",
    "time after which an unresponsive voter's vote moves to a learner of its region; 0: never",
);

impl Settings {
    /// Returns `health.check_interval_ms`.
    pub fn health_check_interval_ms(&self) -> u64 {
        self.number(&CHECK_INTERVAL_MS)
    }

    /// Returns `health.failed_checks`.
    pub fn health_failed_checks(&self) -> u64 {
        self.number(&FAILED_CHECKS)
    }

    /// Returns `health.response_ms_max`.
    pub fn health_response_ms_max(&self) -> u64 {
        self.number(&RESPONSE_MS_MAX)
    }

    /// Returns `health.response_window_s`.
    pub fn health_response_window_s(&self) -> u64 {
        self.number(&RESPONSE_WINDOW_S)
    }

    /// Returns `health.breaker_failures`.
    pub fn health_breaker_failures(&self) -> u64 {
        self.number(&BREAKER_FAILURES)
    }

    /// Returns `health.breaker_successes`.
    pub fn health_breaker_successes(&self) -> u64 {
        self.number(&BREAKER_SUCCESSES)
    }

    /// Returns `health.breaker_open_s`.
    pub fn health_breaker_open_s(&self) -> u64 {
        self.number(&BREAKER_OPEN_S)
    }

    /// Returns `health.slow_factor`.
    pub fn health_slow_factor(&self) -> u64 {
        self.number(&SLOW_FACTOR)
    }

    /// Returns `regions.failback_s`.
    pub fn regions_failback_s(&self) -> u64 {
        self.number(&FAILBACK_S)
    }

    /// Returns `regions.vote_move_s`.
    pub fn regions_vote_move_s(&self) -> u64 {
        self.number(&VOTE_MOVE_S)
    }
}
