//! Metrics of the queues of served models.

use super::{Observed, Scrape};
use atelier_cluster::status::served_queues;

pub(super) fn report(scrape: &mut Scrape, &Observed { state, now_ms, .. }: &Observed<'_>) {
    let mut queues =
        scrape.table(served_queues(state), |queue| vec![("model", queue.model.clone())]);

    queues
        .gauge("served_queue_depth", "Requests that wait for a served model", |queue| queue.queued);
    queues.gauge(
        "served_requests_running",
        "Requests that a served model is working on",
        |queue| queue.leased,
    );
    queues.gauge(
        "served_queue_oldest_age_seconds",
        "Age of the oldest request that waits for a served model; 0 if there is none",
        |queue| if queue.queued > 0 { now_ms.saturating_sub(queue.oldest_ms) / 1_000 } else { 0 },
    );

    queues.gauge(
        "served_slots",
        "Slots that the undrained nodes of a served model have registered",
        |queue| queue.slots,
    );
    queues.gauge(
        "served_workers_mismatched",
        "Workers of a served model whose upstream has another model than the reference",
        |queue| {
            let workers = state.nodes_of(Some(&queue.model));
            workers.filter(|(_, worker)| state.has_other_served_model(worker)).count()
        },
    );
}
