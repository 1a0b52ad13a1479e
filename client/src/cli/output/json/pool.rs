//! JSON output for pools and workflows.

use std::path::Path;

use atelier_client::{PoolInfo, WorkflowFile, WorkflowInfo};
use atelier_json::views;

use crate::cli::output::text::rfc3339;

views! {
    PoolView(pool: &PoolInfo) {
        pub(super) name: String,
        protocol: String,
        tenants: Vec<String>,
        queued: u64,
        delayed: u64,
        leased: u64,
        oldest: Option<String> = pool.oldest_ms.map(rfc3339),
        jobs_max: u64,
        workers: u32,
        slots: u32,
    };

    WorkflowView(workflow: &WorkflowInfo) {
        nodes: u32,
        summary: String,
        inputs: Vec<String>,
        request: String,
        manifest: Option<String>,
    };

    OutputFileView(file: &WorkflowFile, path: &Path) {
        path: String = path.display().to_string(),
        node: String,
        media_type: String = file.artifact.media_type.clone(),
        /// False for a preview.
        saved: bool = file.is_saved,
    };
}
