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
