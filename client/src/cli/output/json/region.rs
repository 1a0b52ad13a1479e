//! JSON output for regions, worker health and the last drill.

use atelier_client::{Drill, Region, RegionSwitch, RegionsStatus, Worker};
use serde::Serialize;

use crate::cli::output::text::rfc3339;

#[derive(Debug, Serialize)]
pub(crate) struct RegionsView {
    primary: Option<String>,
    active: Option<String>,
    held: bool,
    last_switch: Option<SwitchView>,
    relapses: u32,
    failback_s: u64,
    standby_capacity_percent: Option<u32>,
    regions: Vec<RegionView>,
    workers: Vec<WorkerView>,
    last_drill: Option<LastDrillView>,
}

#[derive(Debug, Serialize)]
struct SwitchView {
    from: String,
    cause: &'static str,
    at: String,
}

#[derive(Debug, Serialize)]
struct RegionView {
    name: String,
    nodes: Vec<u64>,
    voters: u32,
    ready_slots: u32,
    leases: u32,
    healthy: bool,
    models: Vec<String>,
}

#[derive(Debug, Serialize)]
struct WorkerView {
    node: u64,
    region: Option<String>,
    alive: bool,
    in_rotation: bool,
    unresponsive: bool,
    breaker_open: bool,
    responds_slowly: bool,
    slow: bool,
    cost_ns: Option<u64>,
}

#[derive(Debug, Serialize)]
struct LastDrillView {
    target: String,
    passed: bool,
    rto_ms: u64,
    at: String,
}

impl From<RegionsStatus> for RegionsView {
    fn from(status: RegionsStatus) -> Self {
        let switch = |RegionSwitch { from, cause, at_ms, .. }| SwitchView {
            from,
            cause: cause.word(),
            at: rfc3339(at_ms),
        };
        let drill = |Drill { target, passed, rto_ms, at_ms, .. }| LastDrillView {
            target,
            passed,
            rto_ms,
            at: rfc3339(at_ms),
        };
        Self {
            primary: status.primary,
            active: status.active,
            held: status.held,
            last_switch: status.last_switch.map(switch),
            relapses: status.relapses,
            failback_s: status.failback_s,
            standby_capacity_percent: status.standby_capacity_percent,
            regions: status.regions.into_iter().map(Into::into).collect(),
            workers: status.workers.into_iter().map(Into::into).collect(),
            last_drill: status.last_drill.map(drill),
        }
    }
}

impl From<Region> for RegionView {
    fn from(region: Region) -> Self {
        let Region { name, nodes, voters, ready_slots, leases, healthy, models, .. } = region;
        Self { name, nodes, voters, ready_slots, leases, healthy, models }
    }
}

impl From<Worker> for WorkerView {
    fn from(worker: Worker) -> Self {
        Self {
            node: worker.node,
            region: worker.region,
            alive: worker.alive,
            in_rotation: worker.in_rotation,
            unresponsive: worker.unresponsive,
            breaker_open: worker.breaker_open,
            responds_slowly: worker.responds_slowly,
            slow: worker.slow,
            cost_ns: worker.cost_ns,
        }
    }
}
