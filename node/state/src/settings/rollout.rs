//! The limits of a rollout's phases.

use super::{DAY_S, Field, Settings, number};

pub(super) static FIELDS: [Field; 2] = [
    number(
        "models.phase_timeout_s",
        2 * 60 * 60,
        (1, 30 * DAY_S),
        "s",
        "roll back if a phase of a rollout takes this much longer than planned",
    ),
    number(
        "models.canary_jobs_min",
        0,
        (0, 1_000_000),
        "jobs",
        "jobs that must succeed on a candidate before it is promoted automatically",
    ),
];

impl Settings {
    /// Returns how long a phase of a rollout may take, beyond its soak time.
    pub fn models_phase_timeout_s(&self) -> u64 {
        self.number(&FIELDS[0])
    }

    /// Returns how many jobs an automatic promotion needs.
    pub fn models_canary_jobs_min(&self) -> u64 {
        self.number(&FIELDS[1])
    }
}
