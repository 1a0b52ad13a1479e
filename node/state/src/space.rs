//! The space for results, and how tenants share it.
//!
//! Only a node that is short of space reports it, from feature level 26 on. Nothing is deleted to
//! make space: the tenant that has most is refused first, and its accepted jobs wait.
//!
//! From level 27 on, a large result reserves its size before it is stored. If it does not fit, its
//! job is deferred, and its backoff lasts until it does.

use crate::job::{Job, JobId, Phase};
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
    /// Whether its store keeps to a limit that fits the disk, so that only a large result can fill
    /// that. From feature level 27 on.
    pub is_bounded: bool,
}

impl Space {
    /// Creates a report.
    pub fn new(free_bytes: Option<u64>, full_store_bytes: Option<u64>) -> Space {
        Space { free_bytes, full_store_bytes, is_bounded: false }
    }
}

/// What a lease says about the size of its result, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpaceClaim {
    /// Reserves it until the lease ends, or is refused. A repeat checks that the space is still there.
    Reserve(u64),
    /// Only records it, so that the job does not run again before it fits.
    Await(u64),
}

impl SpaceClaim {
    /// Returns the size.
    pub fn bytes(self) -> u64 {
        match self {
            SpaceClaim::Reserve(bytes) | SpaceClaim::Await(bytes) => bytes,
        }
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
        self.fits(tenant, 0)
    }

    /// Whether a tenant can store so many more bytes, and still leave the others their part.
    pub(crate) fn fits(&self, tenant: &str, bytes: u64) -> bool {
        let Some(free_bytes) = self.space.free_bytes else { return true };

        if self.space.is_bounded {
            return bytes == 0
                || free_bytes > bytes + HEADROOM_BYTES_MAX.min(bytes / HEADROOM_PARTS);
        }

        let own = self.results.of(tenant) + bytes;
        let share = u128::from(HEADROOM_BYTES_MAX) * u128::from(own);
        let share = share.checked_div((self.results.total + bytes).into()).unwrap_or(0);
        u128::from(free_bytes.saturating_sub(bytes)) > share.min((own / HEADROOM_PARTS).into())
    }

    fn take(&mut self, bytes: u64) {
        self.space.free_bytes = self.space.free_bytes.map(|free| free.saturating_sub(bytes));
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

    /// Returns the space for new results, less what is reserved. One node with space is enough for a
    /// job to finish.
    pub fn free_space(&self) -> FreeSpace<'_> {
        let mut free = FreeSpace { space: Space::default(), results: &self.results };
        if self.cluster.space.is_empty() {
            return free;
        }

        let larger = |one: Option<u64>, other: Option<u64>| Some(one?.max(other?));
        let largest = self.spaces().map(|(_, space)| space).reduce(|one, other| Space {
            free_bytes: larger(one.free_bytes, other.free_bytes),
            full_store_bytes: larger(one.full_store_bytes, other.full_store_bytes),
            is_bounded: one.is_bounded || other.is_bounded,
        });
        free.space = largest.unwrap_or_default();
        if free.space.free_bytes.is_some() {
            free.take(self.all_reserved_bytes());
        }
        free
    }

    /// Walks the space of each member that stores results and responds.
    pub fn spaces(&self) -> impl Iterator<Item = (NodeId, Space)> + '_ {
        let stores = self.nodes().filter(|(id, node)| {
            node.is_registered()
                && !node.witness
                && !self.is_ephemeral(*id)
                && !self.regions.unresponsive.contains(id)
        });
        stores.map(|(id, _)| (id, self.space_of(id)))
    }

    /// Returns the space that a job's current lease has reserved.
    pub fn reserved_bytes(&self, job: JobId) -> u64 {
        let Some(setbacks) = self.setbacks(job) else { return 0 };
        let lease = self.job(job).and_then(Job::lease);
        let is_held = lease.is_some_and(|lease| Some(lease.token) == setbacks.reserved_by);
        if is_held { setbacks.result_bytes } else { 0 }
    }

    /// Returns the space that all leases have reserved.
    pub fn all_reserved_bytes(&self) -> u64 {
        self.leases.iter().map(|(_, job)| self.reserved_bytes(*job)).sum()
    }

    /// Whether an unfinished job has claimed space for its result.
    pub fn has_space_claims(&self) -> bool {
        self.setbacks.values().any(|it| it.result_bytes > 0)
    }

    /// As [`State::delayed`], without the jobs whose results would not fit if the others ran.
    pub fn delayed_with_space(&self) -> impl Iterator<Item = (JobId, u64)> + '_ {
        let mut free = None;
        self.delayed().filter(move |(id, _)| {
            let bytes = self.setbacks(*id).map_or(0, |it| it.result_bytes);
            if bytes == 0 {
                return true;
            }

            let free = free.get_or_insert_with(|| self.space_after_released());
            let fits = free.fits(&self.indexed(id).submit.tenant, bytes);
            free.take(if fits { bytes } else { 0 });
            fits
        })
    }

    /// Returns the space that is left once the jobs with a known size, and no backoff, have run.
    fn space_after_released(&self) -> FreeSpace<'_> {
        let mut free = self.free_space();
        for (id, setbacks) in self.setbacks.iter().filter(|(_, it)| it.result_bytes > 0) {
            if !self.indexed(id).is_delayed() {
                free.take(setbacks.result_bytes - self.reserved_bytes(*id));
            }
        }
        free
    }
}
