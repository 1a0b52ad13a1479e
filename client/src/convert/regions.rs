//! Regions, worker health and drills. An enum value of a newer server becomes `Unknown`.

use atelier_proto::client::v1 as wire;
use wire::region_switch::Cause;

use super::models::filled;
use super::some;
use crate::types::{Drill, Region, RegionSwitch, RegionsStatus, SwitchCause, Worker};

pub(crate) fn regions(reply: wire::RegionsReply) -> RegionsStatus {
    let drill =
        |wire::Drill { target, passed, rto_ms, at_ms }| Drill { target, passed, rto_ms, at_ms };
    RegionsStatus {
        primary: filled(reply.primary),
        active: filled(reply.active),
        held: reply.held,
        last_switch: reply.last_switch.map(switch),
        relapses: reply.relapses,
        failback_s: reply.failback_s,
        regions: reply.regions.into_iter().map(region).collect(),
        workers: reply.workers.into_iter().map(worker).collect(),
        last_drill: reply.last_drill.map(drill),
        standby_capacity_percent: reply.standby_capacity_percent,
        features: reply.features,
    }
}

fn switch(switch: wire::RegionSwitch) -> RegionSwitch {
    let cause = match switch.cause() {
        Cause::Unspecified => SwitchCause::Unknown,
        Cause::Unhealthy => SwitchCause::Unhealthy,
        Cause::Slow => SwitchCause::Slow,
        Cause::Requested => SwitchCause::Requested,
        Cause::Failback => SwitchCause::Failback,
    };
    RegionSwitch { from: switch.from, cause, at_ms: switch.at_ms }
}

fn region(region: wire::Region) -> Region {
    let wire::Region { name, nodes, voters, ready_slots, leases, healthy, models } = region;
    Region { name, nodes, voters, ready_slots, leases, healthy, models }
}

fn worker(worker: wire::Worker) -> Worker {
    Worker {
        node: worker.node,
        region: filled(worker.region),
        alive: worker.alive,
        in_rotation: worker.in_rotation,
        unresponsive: worker.unresponsive,
        breaker_open: worker.breaker_open,
        responds_slowly: worker.responds_slowly,
        slow: worker.slow,
        cost_ns: some(worker.cost_ns),
    }
}
