//! Limits the requests that this node handles at a time, and the memory of their bodies.
//!
//! Each kind of request has its own lane, so that a thousand workers which fetch a model delay no
//! result. A request waits for its turn; one that cannot gets RESOURCE_EXHAUSTED, and is retried.

use super::account::{Account, too_many};
use atelier_ports::Clock;
use parking_lot::Mutex;
use std::ops::Index;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Enrollments,
    Reports,
    /// Results that arrive.
    Images,
    /// Checkpoints that arrive.
    Checkpoints,
    /// Images and checkpoints that leave.
    Inputs,
    /// Model files, in both directions. A piece that leaves has 4 MiB.
    Files,
}

pub(super) struct Limits {
    /// Requests of one worker, including those that wait.
    pub(super) of_one: usize,
    active: usize,
    /// HTTP/2 buffers up to 4 MiB of each waiting request, so few uploads may wait.
    waiting: usize,
    /// For a request's turn; well below the worker's timeout.
    wait: Duration,
    /// Of the active requests' bodies.
    memory_mib: usize,
}

/// One value for each lane.
pub(super) struct Lanes<T>([T; 6]);

pub(super) struct Capacity(Lanes<Pool>);

struct Pool {
    open: Arc<Semaphore>,
    active: Arc<Semaphore>,
    /// In bytes.
    memory: Arc<Semaphore>,
}

/// A request's turn and memory, until it is dropped.
pub(super) struct Permit {
    _places: (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit, OwnedSemaphorePermit),
    memory: Arc<Semaphore>,
    held: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Lane {
    pub(super) fn limits(self) -> Limits {
        let (of_one, active, waiting, wait_s, memory_mib) = match self {
            Lane::Enrollments => (0, 256, 4_096, 5, 1),
            Lane::Reports => (32, 1_024, 4_096, 3, 32),
            Lane::Images => (4, 128, 128, 15, 192),
            Lane::Checkpoints => (4, 64, 32, 5, 96),
            Lane::Inputs => (8, 64, 4_096, 60, 384),
            Lane::Files => (8, 64, 8_192, 120, 48),
        };
        Limits { of_one, active, waiting, wait: Duration::from_secs(wait_s), memory_mib }
    }
}

impl<T> Lanes<T> {
    pub(super) fn new(of_lane: impl FnMut(Lane) -> T) -> Lanes<T> {
        use Lane::{Checkpoints, Enrollments, Files, Images, Inputs, Reports};
        Lanes([Enrollments, Reports, Images, Checkpoints, Inputs, Files].map(of_lane))
    }
}

impl<T> Index<Lane> for Lanes<T> {
    type Output = T;

    fn index(&self, lane: Lane) -> &T {
        &self.0[lane as usize]
    }
}

impl Capacity {
    pub(super) fn new() -> Capacity {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        Capacity(Lanes::new(|lane| {
            let Limits { active, waiting, memory_mib, .. } = lane.limits();
            let (open, memory) = (semaphore(active + waiting), semaphore(memory_mib << 20));
            Pool { open, active: semaphore(active), memory }
        }))
    }

    /// Waits for a request's turn, in the order of arrival.
    pub(super) async fn enter(
        &self,
        lane: Lane,
        account: Option<&Account>,
        clock: &dyn Clock,
    ) -> Result<Permit, Status> {
        let own = account.map(|account| account.lanes[lane].clone().try_acquire_owned());
        let own = own.transpose().map_err(|_| too_many("requests at a time"))?;
        let pool = &self.0[lane];
        let open = pool.open.clone().try_acquire_owned().map_err(|_| busy())?;
        let active = clock.timeout(lane.limits().wait, pool.active.clone().acquire_owned()).await;
        let Some(Ok(active)) = active else { return Err(busy()) };
        let (memory, held) = (pool.memory.clone(), Mutex::default());
        Ok(Permit { _places: (own, open, active), memory, held })
    }
}

impl Permit {
    /// Takes memory for more bytes. It never waits: requests that hold some could block each other.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), Status> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let more = self.memory.clone().try_acquire_many_owned(bytes).map_err(|_| busy())?;
        match &mut *self.held.lock() {
            Some(held) => held.merge(more),
            none => *none = Some(more),
        }
        Ok(())
    }
}

fn busy() -> Status {
    Status::resource_exhausted("this node is busy with the requests of other workers; retry later")
}
