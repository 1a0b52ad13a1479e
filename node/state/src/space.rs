//! The space for results, and how tenants share it.
//!
//! Only a node that is short of space reports it, from feature level 26 on. Nothing is deleted to
//! make space: the tenant that has most is refused first, and its accepted jobs wait.

use crate::job::{Job, Phase};
use crate::roster::NodeId;
use crate::state::State;
use imbl::OrdMap;
use std::sync::Arc;

/// The most free space that one tenant must leave to the others.
const HEADROOM_BYTES_MAX: u64 = 2 << 30;
/// A tenant leaves the others one part in so many of what it has.
const HEADROOM_PARTS: u64 = 4;
/// A disk with more free space than this is not reported.
pub const SCARCE_BYTES: u64 = 2 * HEADROOM_BYTES_MAX;

/// How much space a node has for results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// What is free on its disk; `None` if that is more than [`SCARCE_BYTES`].
    pub free_bytes: Option<u64>,
    /// The limit of its image store, if the store has reached it.
    pub full_store_bytes: Option<u64>,
}

impl Space {
    /// Creates a report.
    pub fn new(free_bytes: Option<u64>, full_store_bytes: Option<u64>) -> Space {
        Space { free_bytes, full_store_bytes }
    }
}

/// The size of the retained results. It is derived from the jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResultBytes {
    pub(crate) total: u64,
    // None is 0.
    tenants: OrdMap<Arc<str>, u64>,
}

impl ResultBytes {
    pub(crate) fn insert(&mut self, job: &Job) {
        let bytes = job.result_bytes();
        if bytes > 0 {
            self.total += bytes;
            *self.tenants.entry(Arc::clone(&job.submit.tenant)).or_default() += bytes;
        }
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        let bytes = job.result_bytes();
        if bytes == 0 {
            return;
        }

        self.total -= bytes;
        let own = self.tenants.get_mut(&job.submit.tenant).expect("the job was counted");
        *own -= bytes;
        if *own == 0 {
            self.tenants.remove(&job.submit.tenant);
        }
    }

    fn of(&self, tenant: &str) -> u64 {
        self.tenants.get(tenant).copied().unwrap_or(0)
    }
}

/// The space of the node that has most.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FreeSpace<'a> {
    /// Has a figure only if every node that stores results has one.
    pub space: Space,
    results: &'a ResultBytes,
}

impl FreeSpace<'_> {
    /// Whether the disks have space for more results of a tenant.
    pub fn admits(&self, tenant: &str) -> bool {
        let Some(free_bytes) = self.space.free_bytes else { return true };

        let own = self.results.of(tenant);
        let share = u128::from(HEADROOM_BYTES_MAX) * u128::from(own);
        let share = share.checked_div(self.results.total.into()).unwrap_or(0);
        u128::from(free_bytes) > share.min((own / HEADROOM_PARTS).into())
    }

    /// Whether a tenant has so few of the results that it is served although a store is full.
    pub fn is_minor(&self, tenant: &str) -> bool {
        is_below_share(self.results.of(tenant), self.results.total, self.results.tenants.len())
    }

    /// Whether a job must wait for space.
    pub(crate) fn holds_back(&self, job: &Job) -> bool {
        job.phase == Phase::Queued && !job.submit.is_transient() && !self.admits(&job.submit.tenant)
    }
}

/// Whether a tenant uses less than half of what it would get if all, and one newcomer, shared equally.
pub(crate) fn is_below_share(own: u64, total: u64, tenants: usize) -> bool {
    u128::from(own) * 2 * (tenants as u128 + 1) < u128::from(total)
}

impl State {
    /// Returns a node's last report, less the results that were stored since.
    pub fn space_of(&self, node: NodeId) -> Space {
        let space = self.cluster.space.get(&node).copied().unwrap_or_default();
        let free_bytes = space.free_bytes.map(|it| it.saturating_sub(self.results.total));
        Space { free_bytes, ..space }
    }

    /// Returns the space for new results. One node with space is enough for a job to finish.
    pub fn free_space(&self) -> FreeSpace<'_> {
        let mut free = FreeSpace { space: Space::default(), results: &self.results };
        if self.cluster.space.is_empty() {
            return free;
        }

        let stores = self.nodes().filter(|(id, node)| {
            node.is_registered()
                && !node.witness
                && !self.is_ephemeral(*id)
                && !self.regions.unresponsive.contains(id)
        });
        let larger = |one: Option<u64>, other: Option<u64>| Some(one?.max(other?));
        let largest = stores.map(|(id, _)| self.space_of(id)).reduce(|one, other| Space {
            free_bytes: larger(one.free_bytes, other.free_bytes),
            full_store_bytes: larger(one.full_store_bytes, other.full_store_bytes),
        });
        free.space = largest.unwrap_or_default();
        free
    }
}
