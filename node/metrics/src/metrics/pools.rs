//! Metrics of pools. Their number is limited, and a removed pool loses its series.

use super::{Observed, Scrape};
use atelier_cluster::status::scaling;

pub(super) fn report(
    scrape: &mut Scrape,
    &Observed { state, now_ms, .. }: &Observed<'_>,
    is_stale: bool,
) {
    // Rules and autoscalers take the maximum over the nodes, which a stale value could set.
    if is_stale {
        return;
    }

    let pools =
        state.pools().filter_map(|(name, _)| Some((name, scaling::of_pool(state, name, now_ms)?)));
    let mut pools =
        scrape.table(Vec::from_iter(pools), |&(name, _)| vec![("pool", name.to_owned())]);

    pools.gauge("pool_queue_depth", "Jobs that wait in a pool", |(_, pool)| pool.jobs_waiting);
    pools.gauge("pool_jobs_running", "Jobs that a pool is working on", |(_, pool)| {
        pool.jobs_running
    });
    pools.gauge(
        "pool_queue_oldest_age_seconds",
        "Age of the oldest job of a pool that could start",
        |(_, pool)| pool.oldest_wait_s,
    );

    pools.gauge("pool_slots_ready", "Slots of a pool that can be given jobs", |(_, pool)| {
        pool.slots
    });
    pools.gauge(
        "pool_slots_needed",
        "Slots that would finish a pool's backlog within scaling.drain_s",
        |(_, pool)| pool.slots_needed,
    );
    pools.gauge(
        "pool_ephemeral_slots_needed",
        "Needed slots that a pool's permanent workers do not provide",
        |(_, pool)| pool.ephemeral_slots_needed,
    );
}
