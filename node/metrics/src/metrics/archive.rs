//! Metrics of kept results.

use super::{Observed, Scrape};
use atelier_cluster::status::backlog_age_s;

pub(super) fn report(scrape: &mut Scrape, &Observed { state, now_ms, .. }: &Observed<'_>) {
    scrape.gauge(
        "archive_backlog_jobs",
        "Kept jobs that have succeeded and await archiving",
        state.archive_backlog_count(),
    );
    scrape.gauge(
        "archive_oldest_age_seconds",
        "Time since the oldest job that awaits archiving succeeded; 0 if there is none",
        backlog_age_s(state, now_ms),
    );

    let stars = state.star_usage(None);
    scrape.gauge(
        "starred_jobs",
        "Jobs that are kept without object storage; stars.jobs_max limits them",
        stars.jobs,
    );
    scrape.gauge(
        "starred_bytes",
        "Size of the results of starred jobs; stars.mb_max limits it",
        stars.bytes,
    );
}
