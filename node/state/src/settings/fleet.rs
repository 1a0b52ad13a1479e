//! The settings of ephemeral workers and scaling, and the limits of API keys.

use super::{DAY_S, Field, SettingValue, Settings, number};
use crate::auth::API_KEYS_MAX;
use crate::usage::KeyLimit;

/// What the keys of all limits of API keys begin with.
pub(super) const LIMITS_PREFIX: &str = "limits.";
/// Limits that are set. A limit outlives its key, so that the key can be replaced under its name.
pub(super) const LIMITS_MAX: usize = KeyLimit::ALL.len() * API_KEYS_MAX;

pub(super) static FIELDS: [Field; 2] = [
    number(
        "members.ephemeral_ttl_s",
        60,
        (5, DAY_S),
        "s",
        "remove an ephemeral worker that has been unresponsive for this long",
    ),
    number(
        "scaling.drain_s",
        120,
        (1, DAY_S),
        "s",
        "the scaling signal asks for enough slots to finish the backlog within this time",
    ),
];

pub(super) static LIMITS: [(&str, Field); 2] = [
    (
        "limits.jobs_per_minute.",
        number(
            "limits.jobs_per_minute.<key>",
            0,
            (0, 10_000_000),
            "jobs",
            "jobs that the API key of this name may submit in a minute; 0: no limit",
        ),
    ),
    (
        "limits.images_per_day.",
        number(
            "limits.images_per_day.<key>",
            0,
            (0, 1_000_000_000),
            "images",
            "images that the API key of this name may request in a day (UTC); 0: no limit",
        ),
    ),
];

/// Returns the name of the API key that a setting limits.
pub(crate) fn limited_key(setting: &str) -> Option<&str> {
    LIMITS.iter().find_map(|(prefix, _)| setting.strip_prefix(prefix))
}

impl Settings {
    /// Returns how long an ephemeral worker may be unresponsive before it is removed.
    pub fn members_ephemeral_ttl_s(&self) -> u64 {
        self.number(&FIELDS[0])
    }

    /// Returns the time in which the scaling signal aims to finish the backlog.
    pub fn scaling_drain_s(&self) -> u64 {
        self.number(&FIELDS[1])
    }

    /// Returns a limit of the API key with this name; 0: none.
    pub fn limit(&self, kind: KeyLimit, key: &str) -> u64 {
        let (prefix, _) = match kind {
            KeyLimit::JobsPerMinute => &LIMITS[0],
            KeyLimit::ImagesPerDay => &LIMITS[1],
        };
        match self.values.get(format!("{prefix}{key}").as_str()) {
            Some((SettingValue::Number(limit), _)) => *limit,
            _ => 0,
        }
    }
}
