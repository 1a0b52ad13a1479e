//! The settings of kept results.

use super::{Field, SettingValue, Settings, number};

/// What the keys of tenants whose jobs are all kept begin with.
pub const KEEP_PREFIX: &str = "archive.keep.";

pub(super) const BACKLOG_MAX: Field = number(
    "archive.backlog_max",
    10_000,
    (1, 100_000),
    "jobs",
    "kept jobs that may await their copy to object storage; at this number, new jobs to be kept are rejected",
);

pub(super) static KEEP: Field = Field {
    key: "archive.keep.<tenant>",
    default: SettingValue::Flag(false),
    least: 0,
    most: 1,
    unit: "",
    about: "keep the results of every new job of the tenant in object storage",
};

impl Settings {
    /// Returns how many succeeded jobs may await archiving before new kept jobs are refused.
    pub fn archive_backlog_max(&self) -> usize {
        self.size(&BACKLOG_MAX)
    }

    /// Whether every new job of a tenant is kept.
    pub fn archive_keeps(&self, tenant: &str) -> bool {
        // The default is not stored, so a stored flag is true.
        !self.values.is_empty()
            && self.values.contains_key(format!("{KEEP_PREFIX}{tenant}").as_str())
    }
}
