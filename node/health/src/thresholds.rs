//! The limits of the rules. A test holds the Prometheus alerts to those that they share.

use std::time::Duration;

/// Clocks further apart than this are a warning.
pub const SKEW_WARN_MS: u64 = 1_000;
/// An fsync above this is slow for a disk that every acknowledgement waits for.
pub const FSYNC_WARN: Duration = Duration::from_millis(50);
/// An fsync above this is close to an election timeout.
pub const FSYNC_FAIL: Duration = Duration::from_millis(500);
/// Less free disk space than this is a warning.
pub const DISK_WARN_BYTES: u64 = 2 << 30;
/// With less free disk space than this, the log may soon not be written.
pub const DISK_FAIL_BYTES: u64 = 200 << 20;
/// A certificate that expires within this many days is a warning.
pub const CERTIFICATE_WARN_DAYS: i64 = 14;
/// A certificate that expires within this many days is a failure.
pub const CERTIFICATE_FAIL_DAYS: i64 = 2;
/// A longer wait for archiving is a warning, even if no attempt has failed.
pub const ARCHIVE_WARN_S: u64 = 15 * 60;
/// A webhook that has been due for longer is a warning.
pub const WEBHOOK_WARN_S: u64 = 5 * 60;
/// A longer round trip from a client is a warning: the node is not in the client's region.
pub const ROUND_TRIP_WARN: Duration = Duration::from_millis(200);
/// A standby with a smaller share of the primary's ready slots is a warning.
pub const STANDBY_PERCENT_MIN: u32 = 50;
/// A drill is due this many days after the last one.
pub const DRILL_DAYS_MAX: u64 = 90;
/// An API key that expires within this many days is a warning.
pub const KEY_WARN_DAYS: u64 = 14;
/// A queue that holds this share of `queue.jobs_max` is a warning.
pub const QUEUE_WARN_PERCENT: u64 = 90;
/// A worker whose GPU is hotter than this is a warning.
pub const GPU_WARN_CELSIUS: i32 = 90;
/// A worker whose engines have restarted this often is a warning.
pub const RESTARTS_WARN: u64 = 3;
/// Workers that still load are a warning once a job has waited this long without a ready slot.
pub const LOADING_WARN_S: u64 = 15 * 60;
/// The most ephemeral workers that a cluster admits. The nodes assert that it is their limit.
pub const WORKERS_MAX: usize = 2_048;
/// A fleet with this share of [`WORKERS_MAX`] is a warning.
pub const WORKERS_WARN_PERCENT: usize = 90;

pub(crate) const DAY_MS: u64 = 86_400_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alerts_have_the_same_thresholds() {
        let rules = include_str!("../../deploy/monitoring/rules.yml");
        let limits = |comparison: &str| -> Vec<&str> {
            rules.lines().filter_map(|line| Some(line.split_once(comparison)?.1.trim())).collect()
        };
        let standby = f64::from(STANDBY_PERCENT_MIN) / 100.0;
        assert_eq!(limits("(atelier_standby_capacity_ratio) <"), [standby.to_string()]);
        assert_eq!(
            limits("(atelier_last_drill_timestamp_seconds) >"),
            [format!("{DRILL_DAYS_MAX} * 86400")]
        );
        assert_eq!(limits("(atelier_archive_oldest_age_seconds) >"), [ARCHIVE_WARN_S.to_string()]);
        assert_eq!(limits("(atelier_webhook_oldest_age_seconds) >"), [WEBHOOK_WARN_S.to_string()]);
        assert_eq!(
            limits("(atelier_key_expiry_timestamp_seconds) - time() <"),
            [format!("{KEY_WARN_DAYS} * 86400")]
        );
        assert_eq!(limits("_temperature_max_celsius) >"), [GPU_WARN_CELSIUS.to_string()]);
        assert_eq!(
            limits("atelier_certificate_expiry_timestamp_seconds - time() <"),
            [CERTIFICATE_WARN_DAYS, CERTIFICATE_FAIL_DAYS].map(|days| format!("{days} * 86400"))
        );
    }
}
