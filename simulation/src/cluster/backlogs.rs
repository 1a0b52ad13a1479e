//! Plans in which deep backlogs meet faults that leave every process alive.

use super::deeds::{Deed, DeedKind};
use super::features::Feature;
use super::greedy::FloodKind;
use super::plan::{ActKind, Fault, FaultKind, Plan};
use super::pools::Workflow;
use crate::world::{Rng, Trouble};
use atelier_ports::blob_store::{MemoryShelf, Shelf, ShelfError};
use atelier_state::Digest;
use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The backlogs of one plan. Each has a fault of its own.
const BACKLOGS: u64 = 3;
/// The size of a disk for images.
const DISK_BYTES: u64 = 1 << 40;

impl Plan {
    /// Adds a pool, backlogs of image jobs and workflows, and a fault during each backlog.
    #[must_use]
    pub fn with_backlogs(mut self) -> Plan {
        let rng = &mut Rng::of(self.shape.seed, "cluster backlogs");

        // The promise holds in a cluster that is fully upgraded.
        self.shape.level = 0;
        self.acts.retain(|act| !matches!(act.kind, ActKind::Upgrade { .. }));
        self.shape.step_ms = self.shape.step_ms.min(100);
        self.faults.retain(|it| !matches!(it.kind, FaultKind::OldDisk { .. }) && rng.chance(20));

        let mut plan = self.with_features().with_pool();
        plan.enable_for_floods(Feature::Backlogs);
        let period_ms = plan.shape.heal_ms / BACKLOGS;
        for backlog in 0..BACKLOGS {
            let at_ms = backlog * period_ms + rng.between(period_ms / 5..=period_ms / 3);
            plan.add_backlog(rng, at_ms);

            let at_ms = at_ms + rng.between(500..=2_000).min(period_ms / 10);
            let for_ms = rng.between(period_ms / 10..=period_ms / 2);
            for kind in plan.partial_failure(rng) {
                let fault = Fault { at_ms, for_ms, kind };
                plan.faults.retain(|other| !other.ends_with(&fault));
                plan.faults.push(fault);
            }
        }

        plan.deeds.sort_by_key(|deed| deed.at_ms);
        plan.faults.sort_by_key(|fault| fault.at_ms);
        plan
    }

    fn add_backlog(&mut self, rng: &mut Rng, at_ms: u64) {
        self.add_flood(at_ms, rng.between(20..=60), FloodKind::Images);
        if rng.chance(30) {
            self.add_flood(at_ms, rng.between(6..=10), FloodKind::Faulty);
        }

        let first = self.workflows().count() as u64;
        for number in first..first + rng.between(8..=16) {
            // Only the last worker has model 2.
            let workflow = Workflow { number, model: *rng.pick(&[0, 2, 2]), ..Workflow::default() };
            let peer = rng.between(1..=self.shape.peers);
            self.deeds.push(Deed { at_ms, client: 0, peer, kind: DeedKind::Workflow { workflow } });
        }
    }

    /// Generates faults that begin and end together.
    fn partial_failure(&self, rng: &mut Rng) -> Vec<FaultKind> {
        let mut machines = match rng.below(5) {
            0 => return vec![FaultKind::Stop { peer: self.shape.machines() }],
            1 | 2 => {
                Vec::from_iter(self.shape.permanent().map(|peer| FaultKind::FullStore { peer }))
            }
            _ => {
                let broken = |peer| FaultKind::Engine { peer, trouble: Trouble::Memory };
                Vec::from_iter((1..=self.shape.machines()).map(broken))
            }
        };

        if rng.chance(40) {
            machines.retain(|_| rng.chance(60));
        }
        machines
    }
}

/// An image store on a disk that something else can fill.
pub(super) struct FillingShelf {
    pub(super) images: MemoryShelf,
    pub(super) is_full: Arc<AtomicBool>,
    pub(super) is_small: Arc<AtomicBool>,
    /// As with a quota, the disk reports free space while its writes fail.
    pub(super) has_quota: bool,
}

impl Shelf for FillingShelf {
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>> {
        if self.has_quota && self.is_full.load(Ordering::SeqCst) {
            let (what, error) = ("cannot write".to_owned(), "disk quota exceeded".to_owned());
            return Box::pin(ready(Err(ShelfError::Medium { what, error })));
        }
        self.images.put(digest, bytes)
    }

    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>> {
        self.images.get(digest)
    }

    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>> {
        self.images.length(digest)
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>> {
        self.images.list()
    }

    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.images.remove(digest)
    }

    fn owners(&self, digest: Digest) -> BoxFuture<'_, Result<BTreeSet<String>, ShelfError>> {
        self.images.owners(digest)
    }

    fn set_owners(
        &self,
        digest: Digest,
        owners: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.images.set_owners(digest, owners)
    }

    fn space(&self) -> BoxFuture<'_, Option<(u64, u64)>> {
        if self.is_small.load(Ordering::SeqCst) {
            return Box::pin(ready(Some(super::small_disks::space(&self.images))));
        }

        // What is left of a full disk is the log's.
        let looks_full = self.is_full.load(Ordering::SeqCst) && !self.has_quota;
        let free_bytes = if looks_full { 1 << 20 } else { DISK_BYTES };
        Box::pin(ready(Some((free_bytes, DISK_BYTES))))
    }
}
