//! Encodes and decodes regions, worker health and their changes.

use super::DecodeError;
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::regions_change::Change;
use atelier_state::NodeId;
use atelier_state::regions::{
    Drill, RegionSwitch, Regions, RegionsChange, SwitchCause, WorkerHealth,
};

pub(crate) fn change_to_proto(change: &RegionsChange) -> pb::RegionsChange {
    let change = match change.clone() {
        RegionsChange::SetPrimary(region) => Change::SetPrimary(region),
        RegionsChange::InitPrimary(region) => Change::InitPrimary(region),
        RegionsChange::Switch(to, cause) => {
            Change::SwitchRegion(pb::SwitchRegion { to, cause: cause as u32 })
        }
        RegionsChange::RecordDrill(drill) => Change::RecordDrill(drill_to_proto(drill)),
        RegionsChange::Report(node, health) => Change::Report(worker_to_proto((node, health))),
        RegionsChange::SetUnresponsive(node, true) => Change::Unresponsive(node.0),
        RegionsChange::SetUnresponsive(node, false) => Change::Responsive(node.0),
    };
    pb::RegionsChange { change: Some(change) }
}

pub(crate) fn change_from_proto(
    change: Option<pb::RegionsChange>,
) -> Result<RegionsChange, DecodeError> {
    let change = change.and_then(|change| change.change);
    Ok(match change.ok_or_else(|| DecodeError::missing("regions.change").newer())? {
        Change::SetPrimary(region) => RegionsChange::SetPrimary(region),
        Change::InitPrimary(region) => RegionsChange::InitPrimary(region),
        Change::SwitchRegion(it) => RegionsChange::Switch(it.to, cause_from_proto(it.cause)?),
        Change::RecordDrill(drill) => RegionsChange::RecordDrill(drill_from_proto(drill)),
        Change::Report(worker) => {
            let (node, health) = worker_from_proto(worker);
            RegionsChange::Report(node, health)
        }
        Change::Unresponsive(node) => RegionsChange::SetUnresponsive(NodeId(node), true),
        Change::Responsive(node) => RegionsChange::SetUnresponsive(NodeId(node), false),
    })
}

/// Encodes the regions for a snapshot.
pub fn regions_to_proto(regions: &Regions) -> pb::RegionsSnapshot {
    let regions = regions.clone();
    let switch =
        |RegionSwitch { from, cause, at_ms }| pb::SwitchRecord { from, cause: cause as u32, at_ms };
    pb::RegionsSnapshot {
        primary: regions.primary,
        active: regions.active,
        is_configured: regions.is_configured,
        last_switch: regions.last_switch.map(switch),
        relapses: regions.relapses,
        last_drill: regions.last_drill.map(drill_to_proto),
        workers: regions.workers.into_iter().map(worker_to_proto).collect(),
        unresponsive: regions.unresponsive.into_iter().map(|node| node.0).collect(),
    }
}

/// Decodes the regions of a snapshot.
///
/// # Errors
/// A cause is unknown.
pub fn regions_from_proto(regions: pb::RegionsSnapshot) -> Result<Regions, DecodeError> {
    let switch = |pb::SwitchRecord { from, cause, at_ms }| {
        cause_from_proto(cause).map(|cause| RegionSwitch { from, cause, at_ms })
    };
    Ok(Regions {
        primary: regions.primary,
        active: regions.active,
        is_configured: regions.is_configured,
        last_switch: regions.last_switch.map(switch).transpose()?,
        relapses: regions.relapses,
        last_drill: regions.last_drill.map(drill_from_proto),
        workers: regions.workers.into_iter().map(worker_from_proto).collect(),
        unresponsive: regions.unresponsive.into_iter().map(NodeId).collect(),
    })
}

fn cause_from_proto(number: u32) -> Result<SwitchCause, DecodeError> {
    use SwitchCause::{Failback, Requested, Slow, Unhealthy};
    let cause = [Unhealthy, Slow, Requested, Failback].into_iter().find(|it| *it as u32 == number);
    cause.ok_or_else(|| DecodeError::missing("regions.switch.cause"))
}

fn drill_to_proto(Drill { target, passed, rto_ms, at_ms }: Drill) -> pb::DrillRecord {
    pb::DrillRecord { target, passed, rto_ms, at_ms }
}

fn drill_from_proto(pb::DrillRecord { target, passed, rto_ms, at_ms }: pb::DrillRecord) -> Drill {
    Drill { target, passed, rto_ms, at_ms }
}

pub(crate) fn worker_to_proto((node, health): (NodeId, WorkerHealth)) -> pb::WorkerRecord {
    let WorkerHealth { cost_ns, breaker_open, responds_slowly } = health;
    pb::WorkerRecord { node: node.0, cost_ns, breaker_open, responds_slowly }
}

pub(crate) fn worker_from_proto(record: pb::WorkerRecord) -> (NodeId, WorkerHealth) {
    let pb::WorkerRecord { node, cost_ns, breaker_open, responds_slowly } = record;
    (NodeId(node), WorkerHealth { cost_ns, breaker_open, responds_slowly })
}
