//! I66: the object storage is unmounted for a while, and leaves a writable mount point.
//!
//! The checks of kept results, backups and erasures look at the real storage, so they find whatever
//! a node has written to the mount point, or has failed to delete behind it.

use super::bucket::BucketFault;
use super::context::Context;
use super::deeds::DeedKind;
use super::features::Task;
use super::plan::{Fault, FaultKind, Plan};
use crate::world::Rng;

const UNMOUNTED: FaultKind = FaultKind::Bucket { how: BucketFault::Unmounted };

/// Unmounts the storage in a third of the plans, just before a job is kept or a tenant erased.
pub(super) fn draw(rng: &mut Rng, mut plan: Plan) -> Plan {
    let keeps = |kind| matches!(kind, DeedKind::Order { order } if order.keep);
    let kept = plan.deeds.iter().filter(|deed| keeps(deed.kind)).map(|deed| deed.at_ms);
    let erased = plan.tasks().filter(|(_, task)| *task == Task::EraseTenant).map(|it| it.0 + 5_000);
    let moments = Vec::from_iter(kept.chain(erased));
    if moments.is_empty() || !rng.chance(33) {
        return plan;
    }

    let fault =
        Fault { at_ms: *rng.pick(&moments), for_ms: rng.between(5_000..=30_000), kind: UNMOUNTED };
    if fault.at_ms + fault.for_ms < plan.shape.heal_ms {
        plan.faults.retain(|other| !other.ends_with(&fault));
        plan.faults.push(fault);
        plan.faults.sort_by_key(|fault| fault.at_ms);
    }
    plan
}

/// Whether a plan's storage is a directory.
pub(super) fn has_directory(plan: &Plan) -> bool {
    plan.faults.iter().any(|fault| fault.kind == UNMOUNTED)
}

/// Whether a fault can begin. Nothing tells a bare mount point from a storage that is new.
pub(super) fn may_begin(context: &Context, how: BucketFault) -> bool {
    let has_marker = context.newest().is_some_and(|view| {
        view.state.cluster().markers.values().any(|marker| marker.writer().is_some())
    });
    how != BucketFault::Unmounted || has_marker
}
