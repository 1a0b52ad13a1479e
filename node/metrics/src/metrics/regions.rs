//! Metrics of regions, worker health and drills.

use super::{Observed, Scrape};
use atelier_cluster::status::standby;

pub(super) fn report(scrape: &mut Scrape, &Observed { state, raft, .. }: &Observed<'_>) {
    let regions = state.regions();
    if !regions.active.is_empty() {
        let role = if regions.active == regions.primary { "primary" } else { "standby" };
        scrape.info_gauge(
            "region_active",
            "1 for the active region, whose role is primary or standby",
            [vec![("region", regions.active.to_string()), ("role", role.to_owned())]],
        );
    }
    scrape.gauge(
        "region_relapses",
        "Times in a row that the primary region failed again soon after a failback",
        regions.relapses,
    );
    scrape.gauge(
        "last_drill_timestamp_seconds",
        "Time of the last drill; 0 before the first",
        regions.last_drill.as_ref().map_or(0, |drill| drill.at_ms / 1_000),
    );

    // A node that is down has no ready slots, because it is out of rotation. There is no ratio
    // while the primary has no ready slot.
    let ratio = standby::capacity_ratio(state, state.nodes().map(|(node, _)| node));
    scrape.gauge_by(
        "standby_capacity_ratio",
        "Ready slots outside the primary region, divided by those in it",
        "primary",
        [(&regions.primary, ratio)],
    );
    scrape.gauge(
        "standby_model_mismatch",
        "1 while a standby node has a model version that the primary region has not",
        standby::has_other_model(state),
    );

    scrape.gauge(
        "worker_in_rotation",
        "0 while a health rule takes this node out of rotation",
        regions.is_in_rotation(raft.node),
    );
    scrape.gauge(
        "worker_breaker_open",
        "1 while this node's circuit breaker is open",
        regions.worker(raft.node).breaker_open,
    );
    scrape.gauge(
        "worker_slow",
        "1 while this node is several times slower than the others of its class",
        state.is_slow_worker(raft.node),
    );
}
