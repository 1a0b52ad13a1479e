//! JSON output for `usage`, `cluster scaling` and `worker list`.

use atelier_client::{EphemeralWorker, Scaling, Usage, UsageRow};
use atelier_json::{list, views};

views! {
    ScalingView(scaling: &Scaling) {
        slots_needed: u64,
        ephemeral_slots_needed: u64,
        slots: u64,
        ephemeral_workers: u64,
        jobs_waiting: u64,
        jobs_running: u64,
        backlog_s: Option<f64>,
        drain_s: u64,
        stale: bool,
        oldest_wait_s: u64,
        unusable_workers: u64,
    };

    WorkerView(worker: &EphemeralWorker) {
        pub(super) node: u64 = worker.member.node,
        host: String,
        /// Null if it has the cluster token.
        key: Option<String>,
        region: Option<String> = worker.member.labels.get("region").cloned(),
        attached_to: Option<u64>,
        alive: bool = worker.member.alive,
        draining: bool = worker.member.draining,
        engine_state: Option<String>,
        fault: Option<String>,
        gpu: Option<String>,
        celsius: Option<i32>,
        slots: u32 = worker.member.slots,
        leases: u32 = worker.member.leases,
        restarts: u64,
        version: Option<String>,
    } optional {
        pool: String,
        cpu_fallback: String,
        self_test_warning: String,
    };

    UsageView(usage: &Usage) {
        since: String,
        until: String,
        rows: Vec<UsageRowView> = list(&usage.rows, UsageRowView::new),
    };

    UsageRowView(row: &UsageRow) {
        day: Option<String>,
        /// Null for the sum of the tenants that a day does not record by name.
        tenant: Option<String>,
        jobs: u64,
        images: u64,
        megapixel_steps: f64,
        engine_seconds: f64,
        tokens: u64,
    };
}
