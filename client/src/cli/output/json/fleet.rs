//! JSON output for `usage` and `cluster scaling`.

use atelier_client::{Scaling, Usage, UsageRow};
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
