//! JSON output for pools and workflows.

use std::path::Path;

use atelier_client::{PoolInfo, WorkflowFile, WorkflowInfo};
use serde::Serialize;

use crate::cli::output::text::rfc3339;

#[derive(Debug, Serialize)]
pub(crate) struct PoolView {
    pub(super) name: String,
    protocol: String,
    tenants: Vec<String>,
    queued: u64,
    delayed: u64,
    leased: u64,
    oldest: Option<String>,
    jobs_max: u64,
    workers: u32,
    slots: u32,
}

#[derive(Debug, Serialize)]
pub(super) struct WorkflowView {
    nodes: u32,
    summary: String,
    inputs: Vec<String>,
    request: String,
    manifest: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct OutputFileView {
    path: String,
    node: String,
    media_type: String,
    /// False for a preview.
    saved: bool,
}

impl From<&PoolInfo> for PoolView {
    fn from(pool: &PoolInfo) -> Self {
        Self {
            name: pool.name.clone(),
            protocol: pool.protocol.clone(),
            tenants: pool.tenants.clone(),
            queued: pool.queued,
            delayed: pool.delayed,
            leased: pool.leased,
            oldest: pool.oldest_ms.map(rfc3339),
            jobs_max: pool.jobs_max,
            workers: pool.workers,
            slots: pool.slots,
        }
    }
}

impl From<WorkflowInfo> for WorkflowView {
    fn from(WorkflowInfo { nodes, summary, inputs, request, manifest, .. }: WorkflowInfo) -> Self {
        Self { nodes, summary, inputs, request, manifest }
    }
}

impl OutputFileView {
    pub(crate) fn new(file: &WorkflowFile, path: &Path) -> Self {
        Self {
            path: path.display().to_string(),
            node: file.node.clone(),
            media_type: file.artifact.media_type.clone(),
            saved: file.is_saved,
        }
    }
}
