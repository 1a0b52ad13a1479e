//! The diagnostics of one node, and the constructor of a finding.

use std::time::Duration;

use atelier_client::{Examination, FindingLevel};

use crate::cli::output::json::cluster::CheckView;

/// One peer as it was found from here.
pub(super) struct Visit {
    pub(crate) node: u64,
    pub(crate) round_trip: Duration,
    /// Its clock against ours, where it is ahead; both in milliseconds.
    pub(crate) skew_ms: i64,
    pub(crate) examined: Result<Examination, String>,
}

pub(super) fn check(
    node: Option<u64>,
    check: &str,
    level: FindingLevel,
    found: String,
    fix: &str,
) -> CheckView {
    let fix = (!fix.is_empty()).then(|| fix.to_owned());
    CheckView { node, check: check.to_owned(), level: level.word(), found, fix }
}
