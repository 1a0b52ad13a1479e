//! Metrics of the image queue and the retained jobs.

use super::{Observed, Scrape};
use std::time::Duration;

pub(super) fn report(scrape: &mut Scrape, &Observed { state, now_ms, .. }: &Observed<'_>) {
    scrape.gauge_by(
        "queue_depth",
        "Queued jobs in the cluster, by priority; 9 is the highest",
        "priority",
        state.priorities().map(|class| (class.priority, class.queued)),
    );
    scrape.gauge("queue_paused", "1 while the queue is paused", state.paused());

    let waiting = state.priorities().filter(|class| class.queued > 0);
    let age_ms = waiting.map(|class| now_ms.saturating_sub(class.oldest_ms)).max().unwrap_or(0);
    scrape.gauge(
        "queue_oldest_age_seconds",
        "Age of the oldest queued job, by the wall clock of the node that accepted it",
        Duration::from_millis(age_ms).as_secs_f64(),
    );

    let images = state.queue_counts(None);
    scrape.gauge("jobs_running", "Jobs in the cluster that are leased to a worker", images.leased);
    scrape.gauge_by(
        "jobs_remembered",
        "Jobs retained in the cluster's state, by phase",
        "phase",
        [
            ("queued", images.queued),
            ("leased", images.leased),
            ("succeeded", state.succeeded_count()),
            ("failed", state.failed_count()),
            ("cancelled", state.cancelled_count()),
        ],
    );
    scrape.gauge(
        "idempotency_keys",
        "Idempotency keys of purged jobs; above 1000000, the tenant with the most loses its oldest early",
        state.forgotten_keys_count(),
    );
}
