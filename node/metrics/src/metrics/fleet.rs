//! Metrics of the image queue's scaling signal.

use super::{Observed, Scrape};
use atelier_cluster::status::scaling;

pub(super) fn report(
    scrape: &mut Scrape,
    &Observed { state, now_ms, .. }: &Observed<'_>,
    is_stale: bool,
) {
    let scaling = scaling::at(state, now_ms);
    scrape.gauge(
        "scaling_drain_seconds",
        "The setting scaling.drain_s, once an ephemeral worker has joined",
        state.fleet().is_used.then_some(scaling.drain_s),
    );

    // Rules and autoscalers take the maximum over the nodes, which a stale value could set.
    if is_stale {
        return;
    }

    scrape.gauge(
        "slots_needed",
        "Slots that would finish the image queue's backlog within scaling.drain_s",
        scaling.slots_needed,
    );
    scrape.gauge(
        "ephemeral_slots_needed",
        "Needed slots that the permanent workers do not provide",
        scaling.ephemeral_slots_needed,
    );
    scrape.gauge("slots_ready", "Slots of the cluster that can be given image jobs", scaling.slots);
    scrape.gauge(
        "ephemeral_workers",
        "Ephemeral workers of the image queue, attached or not",
        scaling.ephemeral_workers,
    );
    scrape.gauge(
        "unusable_workers",
        "Ephemeral workers that are drained or out of rotation",
        scaling.unusable_workers,
    );

    let workers = state.fleet().ephemeral.keys();
    scrape.gauge(
        "ephemeral_breakers_open",
        "Ephemeral workers of any queue or pool whose circuit breaker is open",
        workers.filter(|id| state.regions().worker(**id).breaker_open).count(),
    );
}
