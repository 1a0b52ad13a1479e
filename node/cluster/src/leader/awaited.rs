//! Ends the wait for workers that have left and have not returned within an hour.
//!
//! A new leader counts again, which makes a job wait longer and never fails it sooner.

use atelier_state::capacity::{AWAITED_WORKER, WorkerMemory};
use atelier_state::fleet::FleetChange;
use atelier_state::pools::PoolChange;
use atelier_state::{Command, NodeId, State};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long jobs wait for a worker that has left.
const WAIT_MAX: Duration = Duration::from_secs(60 * 60);

/// The workers that one leadership waits for.
#[derive(Debug, Default)]
pub(super) struct Awaited {
    since: BTreeMap<Worker, Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Worker {
    /// The largest image worker, by its spare memory. A larger one that leaves starts a new wait.
    Largest(u64),
    OfPool(NodeId),
}

impl Awaited {
    /// Returns the command that ends one wait, if one is over.
    pub(super) fn decide(&mut self, now: Duration, state: &State) -> Option<Command> {
        let largest = state.fleet().memory.get(&AWAITED_WORKER);
        let largest = largest.map(|memory| Worker::Largest(memory.spare_bytes));
        let of_pools = state.pools().flat_map(|(_, pool)| pool.awaited.keys().copied());
        let workers = of_pools.map(Worker::OfPool).chain(largest);
        self.since = workers.map(|it| (it, *self.since.get(&it).unwrap_or(&now))).collect();

        let (worker, _) = self.since.iter().find(|(_, at)| now.saturating_sub(**at) > WAIT_MAX)?;
        Some(match *worker {
            Worker::OfPool(node) => Command::pools(PoolChange::StopAwaiting(node)),
            // Every cluster has a worker of no size, so this report ends the wait.
            Worker::Largest(_) => {
                let no_size = WorkerMemory::default();
                Command::ChangeFleet(FleetChange::ReportMemory(AWAITED_WORKER, no_size))
            }
        })
    }
}
