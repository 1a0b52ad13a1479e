//! Metrics of pools. Their number is limited, and a removed pool loses its series.

use super::Observed;
use atelier_cluster::status::scaling;
use atelier_state::{Job, State};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::{Mutex, PoisonError};

type Labels<const N: usize> = [(&'static str, String); N];

const GAUGES: [(&str, &str); 6] = [
    ("pool_queue_depth", "Jobs that wait in a pool"),
    ("pool_jobs_running", "Jobs that a pool is working on"),
    ("pool_queue_oldest_age_seconds", "Age of the oldest job of a pool that could start"),
    ("pool_slots_ready", "Slots of a pool that can be given jobs"),
    ("pool_slots_needed", "Slots that would finish a pool's backlog within scaling.drain_s"),
    ("pool_ephemeral_slots_needed", "Needed slots that a pool's permanent workers do not provide"),
];
const OUTCOMES: [&str; 3] = ["succeeded", "failed", "cancelled"];

#[derive(Default)]
pub(super) struct Pools {
    gauges: [Family<Labels<1>, Gauge>; GAUGES.len()],
    finished: Family<Labels<2>, Counter>,
    /// The pools of the last scrape.
    names: Mutex<Vec<String>>,
}

impl Pools {
    pub(super) fn register(&self, registry: &mut Registry) {
        for ((name, help), family) in GAUGES.into_iter().zip(&self.gauges) {
            registry.register(name, help, family.clone());
        }
        let help = "Jobs of a pool that ended while this node ran, by outcome";
        registry.register("pool_jobs", help, self.finished.clone());
    }

    pub(super) fn scrape(&self, &Observed { state, now_ms, .. }: &Observed<'_>, is_stale: bool) {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        for removed in names.iter().filter(|name| state.pool(name).is_none()) {
            for outcome in OUTCOMES {
                self.finished.remove(&labels(removed, outcome));
            }
        }
        *names = state.pools().map(|(name, _)| name.to_owned()).collect();
        self.gauges.iter().for_each(Family::clear);
        for name in names.iter() {
            // A rate then starts with the first event.
            for outcome in OUTCOMES {
                drop(self.finished.get_or_create(&labels(name, outcome)));
            }
            // Rules and autoscalers take the maximum over the nodes, which a stale value could set.
            let Some(it) = scaling::of_pool(state, name, now_ms).filter(|_| !is_stale) else {
                continue;
            };
            let queue = [it.jobs_waiting, it.jobs_running, it.oldest_wait_s];
            let slots = [it.slots, it.slots_needed, it.ephemeral_slots_needed];
            for (family, value) in self.gauges.iter().zip(queue.into_iter().chain(slots)) {
                family.get_or_create(&[("pool", name.clone())]).set(value as i64);
            }
        }
    }

    /// Counts a job that has ended, unless its pool has been removed since.
    pub(super) fn count_finished(&self, state: &State, job: &Job) {
        if let Some(pool) = job.submit.pool().filter(|name| state.pool(name).is_some()) {
            self.finished.get_or_create(&labels(pool, job.phase.name())).inc();
        }
    }
}

fn labels(pool: &str, outcome: &str) -> Labels<2> {
    [("pool", pool.to_owned()), ("outcome", outcome.to_owned())]
}
