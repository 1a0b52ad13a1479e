//! The tenants' usage and the scaling signal.

use super::wire;
use atelier_json::{list, non_empty, responses};

responses! {
    Usage(reply: &wire::GetUsageReply) {
        /// The first day, in UTC
        since: String,
        /// The last day
        until: String,
        /// By day and tenant
        rows: Vec<UsageRow> = list(&reply.rows, UsageRow::new),
    };

    /// The sums over the jobs that delivered output
    UsageRow(row: &wire::UsageRow) {
        /// null unless the request was daily
        day: Option<String> = non_empty(&row.day),
        /// Empty: the tenants beyond the 4,096 that a day names
        tenant: String,
        /// Image jobs and requests to served models
        jobs: u64,
        images: u64,
        megapixel_steps: f64,
        engine_seconds: f64,
        /// Prompt and completion
        tokens: u64,
    };

    Scaling(scaling: &wire::Scaling, pool: &str) {
        /// To finish the backlog of the queue within drain_s
        slots_needed: u64,
        /// Of those, what the permanent workers do not provide, plus the slots of unusable workers
        ephemeral_slots_needed: u64,
        /// Ready now
        slots: u64,
        /// Including those that still load their model
        ephemeral_workers: u64,
        jobs_waiting: u64,
        jobs_running: u64,
        /// Estimated engine time of those jobs; null until a job is measured
        backlog_s: Option<f64>,
        /// The setting scaling.drain_s
        drain_s: u64,
        /// This node is cut off or behind; ask another, and do not scale on it
        stale: bool,
        /// Of the jobs that could start
        oldest_wait_s: u64,
        /// Ephemeral workers that are drained or out of rotation
        unusable_workers: u64,
        /// null for the image queue
        pool: Option<String> = non_empty(pool),
    };
}
