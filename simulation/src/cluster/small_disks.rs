//! I67: a result that no disk can hold fills none, and its job succeeds once the disks have grown.

use super::context::{Context, persist};
use super::deeds::{Deed, DeedKind};
use super::features::Feature;
use super::plan::{Act, ActKind, FaultKind, Plan};
use super::pools::Workflow;
use super::rest::Broken;
use crate::world::Rng;
use atelier_ports::blob_store::{MemoryShelf, Shelf};
use atelier_state::setbacks::WaitingReason;
use futures_util::FutureExt;
use std::sync::atomic::Ordering;

/// The size of each file of a large workflow.
pub(super) const FILE_BYTES: usize = 3 << 20;
/// The size of a small disk, of which the node keeps a quarter for its log.
const DISK_BYTES: u64 = 64 << 20;
/// What else is free on it: less than a large workflow's four files.
const SPARE_BYTES: u64 = 10 << 20;

impl Plan {
    /// Replaces the acts by a pool on small disks, with two workflows whose results do not fit.
    #[must_use]
    pub fn with_small_disks(mut self) -> Plan {
        let rng = &mut Rng::of(self.shape.seed, "cluster small disks");

        // The promise holds in an upgraded cluster whose members have reported their space.
        self.shape.level = 0;
        self.acts = vec![Act { at_ms: 0, kind: ActKind::Enable { feature: Feature::SmallDisks } }];
        self.faults.retain(|it| !matches!(it.kind, FaultKind::OldDisk { .. }) && rng.chance(30));

        let mut plan = self.with_pool();
        for number in [101, 102] {
            let workflow = Workflow { number, files: 4, large: true, ..Workflow::default() };
            let at_ms = rng.between(plan.shape.heal_ms / 10..=plan.shape.heal_ms / 2);
            plan.deeds.push(Deed {
                at_ms,
                client: 0,
                peer: 1,
                kind: DeedKind::Workflow { workflow },
            });
        }
        plan.deeds.sort_by_key(|deed| deed.at_ms);
        plan
    }
}

/// Returns the free and the total bytes of a small disk.
pub(super) fn space(images: &MemoryShelf) -> (u64, u64) {
    ((DISK_BYTES / 4 + SPARE_BYTES).saturating_sub(stored_bytes(images)), DISK_BYTES)
}

fn stored_bytes(images: &MemoryShelf) -> u64 {
    let files = images.list().now_or_never().and_then(Result::ok).unwrap_or_default();
    files.iter().filter_map(|(file, _)| images.length(*file).now_or_never()?.ok()?).sum()
}

/// Waits until the cluster knows that its disks are small, or they have grown.
pub(super) async fn until_reported(context: &Context) {
    let is_reported = || context.newest()?.state.free_space().space.free_bytes.map(drop);
    let has_grown = || (context.now_ms() > context.plan.shape.heal_ms).then_some(());
    persist(|_| async { is_reported().or_else(has_grown) }).await;
}

/// Checks that no small disk is being filled. All other files together are far smaller.
pub(super) fn check(context: &Context) -> Result<(), Broken> {
    let mut small =
        context.hosts.iter().filter(|it| it.hardware.is_disk_small.load(Ordering::SeqCst));
    match small.find(|host| stored_bytes(&host.hardware.shelf) >= FILE_BYTES as u64) {
        Some(host) => Err(("space", format!("a result that cannot fit fills machine {}", host.id))),
        None => Ok(()),
    }
}

/// Lets the disks grow.
pub(super) fn heal(context: &Context) {
    if let Some(view) = context.newest().filter(|_| context.setup.has(Feature::SmallDisks)) {
        let waits = |(_, job)| view.state.waiting_reason(job) == Some(WaitingReason::Storage);
        view.state.jobs().any(waits).then(|| context.count("a result waits for space"));
    }
    context.hosts.iter().for_each(|it| it.hardware.is_disk_small.store(false, Ordering::SeqCst));
}
