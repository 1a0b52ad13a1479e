//! Counts finished jobs. No event announces them, so they are found in each new state.

use super::outputs::Outputs;
use super::{Durations, Outcome, Scrape, seconds, starting_at_zero};
use atelier_state::{Job, JobId, LogIndex, State};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use std::time::Duration;

const OUTCOMES: [&str; 3] = ["succeeded", "failed", "cancelled"];

/// A pool or a served model, and an outcome.
type Labels = [(&'static str, String); 2];

pub(super) struct Finished {
    /// Jobs that ended up to this entry are counted. Nothing is counted while it is `None`.
    pub(super) counted: Option<LogIndex>,
    jobs: Family<Outcome, Counter>,
    durations: Durations<Outcome>,
    served_requests: Family<Labels, Counter>,
    pool_jobs: Family<Labels, Counter>,
    /// The pools that have series.
    pools: Vec<String>,
    outputs: Outputs,
}

impl Finished {
    pub(super) fn new() -> Finished {
        Finished {
            counted: None,
            jobs: starting_at_zero(Family::default(), &OUTCOMES),
            durations: starting_at_zero(Durations::new_with_constructor(seconds), &OUTCOMES),
            served_requests: Family::default(),
            pool_jobs: Family::default(),
            pools: Vec::new(),
            outputs: Outputs::default(),
        }
    }

    pub(super) fn report(&mut self, scrape: &mut Scrape, state: &State) {
        self.count(state);
        self.update_pools(state);

        scrape.add(
            "jobs",
            "Jobs in the cluster that ended while this node ran, by outcome",
            self.jobs.clone(),
        );
        scrape.add(
            "job_duration_seconds",
            "Time from a job's acceptance to its end, by the nodes' wall clocks",
            self.durations.clone(),
        );
        scrape.add(
            "served_requests",
            "Finished requests to a served model",
            self.served_requests.clone(),
        );
        scrape.add(
            "pool_jobs",
            "Jobs of a pool that ended while this node ran, by outcome",
            self.pool_jobs.clone(),
        );
        self.outputs.report(scrape);
    }

    /// Counts the jobs that ended since the last call.
    pub(super) fn count(&mut self, state: &State) {
        let Some(counted) = self.counted else { return };
        // Of two concurrent calls, the one with the older state may come second.
        self.counted = Some(counted.max(state.applied()));

        // Newest first, so that the cost does not grow with the number of retained jobs.
        let is_new = |(_, job): &(&JobId, &Job)| job.finished > counted;
        for (_, job) in state.served_ended().rev().take_while(is_new) {
            let model = job.submit.queue.as_deref().unwrap_or_default();
            self.served_requests.get_or_create(&labels("model", model, job.phase.name())).inc();
        }

        let mut ended = Vec::from_iter(state.succeeded().rev().take_while(is_new));
        ended.extend(state.failed().rev().take_while(is_new));
        ended.extend(state.cancelled().rev().take_while(is_new));
        ended.sort_by_key(|(_, job)| job.finished);

        for (id, job) in ended {
            let outcome = job.phase.name();
            if let Some(pool) = job.submit.pool() {
                if state.pool(pool).is_some() {
                    // So that a scrape ends the series, if the pool is removed before it.
                    if !self.pools.iter().any(|known| known == pool) {
                        self.pools.push(pool.to_owned());
                    }
                    self.pool_jobs.get_or_create(&labels("pool", pool, outcome)).inc();
                }
                continue;
            }

            let took =
                Duration::from_millis(job.finished_ms.saturating_sub(job.submit.submitted_ms));
            self.jobs.get_or_create(&Outcome { outcome }).inc();
            self.durations.get_or_create(&Outcome { outcome }).observe(took.as_secs_f64());
            self.outputs.compare(state, *id, job);
        }
    }

    /// Ends the series of removed pools, and starts those of new pools at zero.
    fn update_pools(&mut self, state: &State) {
        for outcome in OUTCOMES {
            for removed in self.pools.iter().filter(|name| state.pool(name).is_none()) {
                self.pool_jobs.remove(&labels("pool", removed, outcome));
            }
            for (name, _) in state.pools() {
                drop(self.pool_jobs.get_or_create(&labels("pool", name, outcome)));
            }
        }
        self.pools = state.pools().map(|(name, _)| name.to_owned()).collect();
    }
}

fn labels(key: &'static str, queue: &str, outcome: &str) -> Labels {
    [(key, queue.to_owned()), ("outcome", outcome.to_owned())]
}
