//! Metrics of the queues of served models.

use super::Observed;
use atelier_state::{LogIndex, State};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

type Labels<const N: usize> = [(&'static str, String); N];

/// One series of each metric for each served model.
#[derive(Default)]
pub(super) struct Served {
    queued: Family<Labels<1>, Gauge>,
    running: Family<Labels<1>, Gauge>,
    slots: Family<Labels<1>, Gauge>,
    oldest_age: Family<Labels<1>, Gauge>,
    mismatched: Family<Labels<1>, Gauge>,
    finished: Family<Labels<2>, Counter>,
}

impl Served {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Requests that wait for a served model";
        registry.register("served_queue_depth", help, self.queued.clone());
        let help = "Requests that a served model is working on";
        registry.register("served_requests_running", help, self.running.clone());
        let help = "Slots that the undrained nodes of a served model have registered";
        registry.register("served_slots", help, self.slots.clone());
        let help = "Age of the oldest request that waits for a served model; 0 if there is none";
        let age = self.oldest_age.clone();
        registry.register_with_unit("served_queue_oldest_age", help, Unit::Seconds, age);
        let help = "Workers of a served model whose upstream has another model than the reference";
        registry.register("served_workers_mismatched", help, self.mismatched.clone());
        let help = "Finished requests to a served model";
        registry.register("served_requests", help, self.finished.clone());
    }

    pub(super) fn scrape(&self, &Observed { state, now_ms, .. }: &Observed<'_>) {
        let gauges = [&self.queued, &self.running, &self.slots, &self.oldest_age, &self.mismatched];
        gauges.iter().for_each(|family| family.clear());
        for queue in atelier_cluster::status::served_queues(state) {
            let age_ms = if queue.queued > 0 { now_ms.saturating_sub(queue.oldest_ms) } else { 0 };
            let workers = state.nodes_of(Some(&queue.model));
            let mismatched = workers.filter(|(_, it)| state.has_other_served_model(it)).count();
            let values =
                [queue.queued, queue.leased, queue.slots.into(), age_ms / 1_000, mismatched as u64];
            let labels = [("model", queue.model)];
            for (family, value) in gauges.iter().zip(values) {
                family.get_or_create(&labels).set(value as i64);
            }
        }
    }

    /// Counts the requests that ended after an entry.
    pub(super) fn count_finished(&self, state: &State, counted: LogIndex) {
        for (_, job) in state.served_ended().rev().take_while(|(_, job)| job.finished > counted) {
            let model = job.submit.queue.as_deref().unwrap_or_default().to_owned();
            let labels = [("model", model), ("outcome", job.phase.name().to_owned())];
            self.finished.get_or_create(&labels).inc();
        }
    }
}
