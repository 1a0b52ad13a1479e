//! JSON output for `usage`, `cluster scaling` and `worker list`.

use atelier_client::{EphemeralWorker, Scaling, Usage, UsageRow};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(crate) struct ScalingView {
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
}

#[derive(Debug, Serialize)]
pub(crate) struct WorkerView {
    pub(super) node: u64,
    host: String,
    /// Null if it has the cluster token.
    key: Option<String>,
    region: Option<String>,
    attached_to: Option<u64>,
    alive: bool,
    draining: bool,
    engine_state: Option<String>,
    fault: Option<String>,
    gpu: Option<String>,
    celsius: Option<i32>,
    slots: u32,
    leases: u32,
    restarts: u64,
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pool: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu_fallback: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct UsageView {
    since: String,
    until: String,
    rows: Vec<UsageRowView>,
}

#[derive(Debug, Serialize)]
struct UsageRowView {
    day: Option<String>,
    /// Null for the sum of the tenants that a day does not record by name.
    tenant: Option<String>,
    jobs: u64,
    images: u64,
    megapixel_steps: f64,
    engine_seconds: f64,
    tokens: u64,
}

impl From<Scaling> for ScalingView {
    fn from(scaling: Scaling) -> Self {
        Self {
            slots_needed: scaling.slots_needed,
            ephemeral_slots_needed: scaling.ephemeral_slots_needed,
            slots: scaling.slots,
            ephemeral_workers: scaling.ephemeral_workers,
            jobs_waiting: scaling.jobs_waiting,
            jobs_running: scaling.jobs_running,
            backlog_s: scaling.backlog_s,
            drain_s: scaling.drain_s,
            stale: scaling.stale,
            oldest_wait_s: scaling.oldest_wait_s,
            unusable_workers: scaling.unusable_workers,
        }
    }
}

impl From<EphemeralWorker> for WorkerView {
    fn from(worker: EphemeralWorker) -> Self {
        let member = worker.member;
        Self {
            node: member.node,
            host: worker.host,
            key: worker.key,
            region: member.labels.get("region").cloned(),
            attached_to: worker.attached_to,
            alive: member.alive,
            draining: member.draining,
            engine_state: worker.engine_state,
            fault: worker.fault,
            gpu: worker.gpu,
            celsius: worker.celsius,
            slots: member.slots,
            leases: member.leases,
            restarts: worker.restarts,
            version: worker.version,
            pool: worker.pool,
            cpu_fallback: worker.cpu_fallback,
        }
    }
}

impl From<Usage> for UsageView {
    fn from(Usage { since, until, rows, .. }: Usage) -> Self {
        let view = |row: UsageRow| UsageRowView {
            day: row.day,
            tenant: row.tenant,
            jobs: row.jobs,
            images: row.images,
            megapixel_steps: row.megapixel_steps,
            engine_seconds: row.engine_seconds,
            tokens: row.tokens,
        };
        Self { since, until, rows: rows.into_iter().map(view).collect() }
    }
}
