//! Decides what a worker may store under a lease, and which results a job may have.

use super::LeaseKey;
use super::access::leased_job;
use super::receipt::{CATALOG_LEASE, probe_lease};
use atelier_artifacts::ARTIFACT_BYTES_MAX;
use atelier_engine::pool::CATALOG_BYTES_MAX;
use atelier_engine::text_to_image::{JobSpec, SIDE_MAX};
use atelier_state::pools::Protocol;
use atelier_state::registry::{PROBE_PROMPTS, RolloutPhase};
use atelier_state::{Job, NodeId, State};
use atelier_workflow::media;
use tonic::Status;

/// Images that a lease may store beyond twice its job's: a checkpoint's may be generated again.
const SPARE_IMAGES: usize = 4;
/// Bytes of the built-in engine's largest image without compression, and of its framing.
const IMAGE_BYTES_MAX: usize = 4 * (SIDE_MAX as usize).pow(2) + (1 << 20);
/// The only type that the built-in engine produces.
const PNG: &str = "image/png";

/// What a worker may store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    /// What its receipts are for.
    pub(super) lease: LeaseKey,
    pub(super) content: Content,
    /// Different files under this lease.
    pub(super) files_max: usize,
}

/// What a file is to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// Of the built-in engine.
    Image,
    /// Of an `openai-images` pool.
    PoolImage,
    /// A workflow's file, or its manifest.
    Output,
    /// A ComfyUI server's classes and models. Only their rate is limited.
    Catalog,
}

impl Allowance {
    /// Without a lease, a pool's worker may store its catalog, and a canary its probe images.
    pub(super) fn of(
        state: &State,
        worker: NodeId,
        named: Option<LeaseKey>,
    ) -> Result<Allowance, Status> {
        let pool = state.node(worker).and_then(|node| state.pool(node.serves.as_deref()?));
        let (lease, content, files_max) = match (named, probing(state, worker)) {
            (Some(lease), _) => {
                let job = leased_job(state, worker, lease)?;
                let files = images_of(job).unwrap_or(job.submit.artifacts_max());
                match job.submit.protocol() {
                    None => (lease, Content::Image, 2 * files + SPARE_IMAGES),
                    Some(Protocol::ComfyUi) => (lease, Content::Output, files),
                    Some(_) => (lease, Content::PoolImage, files),
                }
            }
            _ if pool.is_some_and(|pool| pool.protocol == Protocol::ComfyUi) => {
                (CATALOG_LEASE, Content::Catalog, usize::MAX)
            }
            // Both versions are probed, and again if an engine restarts.
            (None, Some(lease)) => (lease, Content::Image, 4 * PROBE_PROMPTS.len()),
            (None, None) => {
                return Err(Status::permission_denied(
                    "a file needs a lease, unless it is a pool's catalog or a canary's probe image",
                ));
            }
        };
        Ok(Allowance { lease, content, files_max })
    }
}

impl Content {
    pub(super) fn bytes_max(self) -> usize {
        match self {
            Content::Image => IMAGE_BYTES_MAX,
            Content::PoolImage | Content::Output => ARTIFACT_BYTES_MAX,
            Content::Catalog => CATALOG_BYTES_MAX,
        }
    }

    /// Returns the type with which clients are sent a file, or why it cannot be such content.
    pub(super) fn media_type(self, data: &[u8]) -> Result<&'static str, String> {
        let found = if self == Content::Image { PNG } else { media::media_type(data) };
        let expected = match self {
            Content::PoolImage if !found.starts_with("image/") => "an image",
            Content::Catalog if found != media::JSON => "a JSON object",
            _ => return Ok(found),
        };
        Err(format!("expected {expected}, got {found}"))
    }
}

/// Returns the lease of the probe images, if the worker is the canary and has to generate them.
pub(super) fn probing(state: &State, worker: NodeId) -> Option<LeaseKey> {
    let rollout = state.registry().rollout_in_progress()?;
    let is_probing = rollout.phase == RolloutPhase::Probing && rollout.canary == Some(worker);
    is_probing.then(|| probe_lease(rollout.number))
}

/// Returns how many images a job asks for; `None` for a workflow, and for unreadable parameters.
pub(super) fn images_of(job: &Job) -> Option<usize> {
    let (kind, parameters) = (&job.submit.kind, &job.submit.parameters);
    let images = match atelier_engine::pool::images_of(kind, parameters) {
        Some(of_pool) => of_pool.image?.images,
        None => JobSpec::decode(kind, parameters).ok()?.images,
    };
    Some(images.max(1) as usize)
}
