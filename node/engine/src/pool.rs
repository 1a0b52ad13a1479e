//! The parameters of a pool's jobs, and what a pool's engine tells its worker.

use crate::text_to_image::input_images;
use atelier_proto::client::v1 as wire;
use atelier_state::pools::Protocol;
use atelier_state::{Digest, Job};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// Precedes the id of a workflow's running node in the stage of a step.
pub const NODE_STAGE_PREFIX: &str = "node:";
/// Bytes of a catalog. A server with many custom nodes has about 10 MB.
pub const CATALOG_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The pool that an engine works for.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PoolRole {
    /// Its name.
    pub name: Arc<str>,
    /// The API of its servers.
    pub protocol: Protocol,
    /// The JSON `{object_info, models, system_stats}` of a ComfyUI server, without what differs between
    /// equal servers. It is empty until it has been read, and for other servers.
    pub catalog: watch::Receiver<Bytes>,
}

impl PoolRole {
    /// Creates the role of an engine.
    pub fn new(name: Arc<str>, protocol: Protocol, catalog: watch::Receiver<Bytes>) -> PoolRole {
        PoolRole { name, protocol, catalog }
    }
}

/// Decodes the parameters of a workflow; `None` for any other job.
pub fn workflow_of(kind: &str, parameters: &[u8]) -> Option<wire::Workflow> {
    (kind == Protocol::ComfyUi.kind()).then(|| wire::Workflow::decode(parameters).ok())?
}

/// Returns the hash of a workflow's models; 0 for any other job.
pub fn models_of(job: &Job) -> u64 {
    workflow_of(&job.submit.kind, &job.submit.parameters).map_or(0, |workflow| workflow.models)
}

/// Decodes the parameters of a job for an `openai-images` pool; `None` for any other job.
pub fn images_of(kind: &str, parameters: &[u8]) -> Option<wire::PoolImages> {
    (kind == Protocol::OpenAiImages.kind()).then(|| wire::PoolImages::decode(parameters).ok())?
}

/// Lists the artifacts that a pool's job needs: a workflow's request and files, or the input images.
pub(crate) fn inputs_of(kind: &str, parameters: &[u8]) -> Vec<Digest> {
    if let Some(workflow) = workflow_of(kind, parameters) {
        let files = workflow.inputs.iter().filter_map(|name| name.split('-').next());
        // One file may have several names.
        let files = BTreeSet::from_iter(files);
        return [&*workflow.request].into_iter().chain(files).flat_map(str::parse).collect();
    }
    let image = images_of(kind, parameters).and_then(|it| it.image);
    image.as_ref().map(input_images).unwrap_or_default()
}
