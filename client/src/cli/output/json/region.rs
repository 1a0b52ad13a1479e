//! JSON output for regions, worker health and the last drill.

use atelier_client::{Drill, Region, RegionSwitch, RegionsStatus, Worker};
use atelier_json::{list, views};

use crate::cli::output::text::rfc3339;

views! {
    RegionsView(status: &RegionsStatus) {
        primary: Option<String>,
        active: Option<String>,
        held: bool,
        last_switch: Option<SwitchView> = status.last_switch.as_ref().map(SwitchView::new),
        relapses: u32,
        failback_s: u64,
        standby_capacity_percent: Option<u32>,
        regions: Vec<RegionView> = list(&status.regions, RegionView::new),
        workers: Vec<WorkerView> = list(&status.workers, WorkerView::new),
        last_drill: Option<LastDrillView> = status.last_drill.as_ref().map(LastDrillView::new),
    };

    SwitchView(switch: &RegionSwitch) {
        from: String,
        cause: &'static str = switch.cause.word(),
        at: String = rfc3339(switch.at_ms),
    };

    RegionView(region: &Region) {
        name: String,
        nodes: Vec<u64>,
        voters: u32,
        ready_slots: u32,
        leases: u32,
        healthy: bool,
        models: Vec<String>,
    };

    WorkerView(worker: &Worker) {
        node: u64,
        region: Option<String>,
        alive: bool,
        in_rotation: bool,
        unresponsive: bool,
        breaker_open: bool,
        responds_slowly: bool,
        slow: bool,
        cost_ns: Option<u64>,
    };

    LastDrillView(drill: &Drill) {
        target: String,
        passed: bool,
        rto_ms: u64,
        at: String = rfc3339(drill.at_ms),
    };
}
