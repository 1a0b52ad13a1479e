//! Stores the images of a worker's jobs, and sends it their inputs.

use super::access::leased_job;
use super::account::Account;
use super::receipt::{MEDIA_TYPE, Receipts, probe_lease};
use super::{LeaseKey, Service, invalid, lease_from_wire};
use atelier_artifacts::{FetchError, Kept, digest_of};
use atelier_engine::text_to_image::{JobSpec, SIDE_MAX, pictures_of};
use atelier_proto::peer::v1 as pb;
use atelier_state::limits::ARTIFACTS_MAX;
use atelier_state::mutants::FeatureBug;
use atelier_state::registry::{PROBE_PROMPTS, RolloutPhase};
use atelier_state::{ArtifactRef, Digest, Job, NodeId, State};
use bytes::{Bytes, BytesMut};
use tonic::{Status, Streaming};

/// Bytes of a `PutImage`: the largest image without compression, and the framing.
pub(super) const REQUEST_BYTES_MAX: usize = 4 * (SIDE_MAX as usize).pow(2) + (1 << 20);
/// Images that are copied to other nodes at a time; others wait. A node accepts as many at a time.
pub(super) const COPYING_MAX: usize = 8;
/// Images that a lease may store beyond twice its job's: a checkpoint's may be generated again.
const SPARE_IMAGES: usize = 4;

impl Service {
    pub(super) async fn put_image(
        &self,
        account: &Account,
        mut chunks: Streaming<pb::PutImageChunk>,
    ) -> Result<pb::StoredImage, Status> {
        let worker = account.identity.node;
        let first = chunks.message().await?.ok_or_else(|| invalid("expected a chunk, got none"))?;
        let named = first.lease.as_ref().map(lease_from_wire).transpose()?;
        self.confirmed(|state| allowance(state, worker, named)).await?;
        let mut data = BytesMut::from(&first.data[..]);
        drop(first);
        while let Some(chunk) = chunks.message().await? {
            data.extend_from_slice(&chunk.data);
        }
        let data = data.freeze();
        let (digest, bytes) = (digest_of(&data).await, data.len() as u64);
        // The lease may have ended during the upload.
        let (lease, images_max) = allowance(&self.state(), worker, named)?;
        account.count_image((lease, images_max), (digest, bytes), self.parts.clock.now())?;
        let turn = self.copying.acquire().await.expect("it is never closed");
        let kept = self.parts.artifacts.keep(data).await;
        drop(turn);
        let Kept { mut holders, .. } = kept.map_err(|error| {
            tracing::warn!(%worker, %error, "cannot store a worker's image");
            Status::internal("no node can store the image; check their disks with `atelier doctor`")
        })?;
        // If this node is the one that is cut off, the worker could commit its result through
        // another, and the majority would have no copy.
        if !self.parts.artifacts.has_enough_copies(&holders) {
            self.catch_up().await?;
        }
        if FeatureBug::EphemeralCopyCounts.is_on() {
            holders = vec![worker, holders[0]];
        }
        let image = ArtifactRef { digest, bytes, media_type: MEDIA_TYPE.to_owned(), holders };
        let receipt = Receipts::of(&self.state(), worker)?.sign(lease, &image);
        Ok(pb::StoredImage {
            digest: Bytes::copy_from_slice(&digest.0),
            holders: image.holders.iter().map(|node| node.0).collect(),
            receipt: Bytes::copy_from_slice(receipt.as_bytes()),
        })
    }

    pub(super) async fn get_image(
        &self,
        worker: NodeId,
        request: pb::GetImageRequest,
    ) -> Result<Bytes, Status> {
        let lease = lease_from_wire(&request.lease.unwrap_or_default())?;
        let digest = Digest(atelier_codec::array("digest", &request.digest).map_err(invalid)?);
        let inputs = self.confirmed(|state| {
            let submit = &leased_job(state, worker, lease)?.submit;
            Ok(pictures_of(&submit.kind, &submit.parameters))
        });
        let is_input = inputs.await?.contains(&digest);
        if !is_input && !self.parts.checkpoints.names_image(lease.0, digest).await {
            let text = "neither the job nor its checkpoint names the image";
            return Err(Status::permission_denied(text));
        }
        // Not UNAVAILABLE: every node has been asked, so the worker gains nothing by moving.
        self.parts.artifacts.fetch(digest).await.map_err(|error| match error {
            FetchError::Archive { .. } => {
                tracing::warn!(%worker, %error, "cannot fetch an image for a worker");
                Status::not_found(format!("cannot read the archived image {digest}"))
            }
            _ => Status::not_found(error.to_string()),
        })
    }
}

/// Returns the lease under which a worker may store an image, and how many images that allows.
fn allowance(
    state: &State,
    worker: NodeId,
    named: Option<LeaseKey>,
) -> Result<(LeaseKey, usize), Status> {
    if let Some(lease) = named {
        let images = images_of(leased_job(state, worker, lease)?).unwrap_or(ARTIFACTS_MAX);
        return Ok((lease, 2 * images + SPARE_IMAGES));
    }
    // Both versions are probed, and again if an engine restarts.
    let lease = probing(state, worker).map(|lease| (lease, 4 * PROBE_PROMPTS.len()));
    lease.ok_or_else(|| {
        Status::permission_denied("an image needs a lease, unless a rollout's canary is probing")
    })
}

/// Returns the lease of the probe images, if the worker is the canary and has to generate them.
pub(super) fn probing(state: &State, worker: NodeId) -> Option<LeaseKey> {
    let rollout = state.registry().rollout_in_progress()?;
    let is_probing = rollout.phase == RolloutPhase::Probing && rollout.canary == Some(worker);
    is_probing.then(|| probe_lease(rollout.number))
}

/// Returns how many images a job asks for; `None` if this node cannot read its parameters.
pub(super) fn images_of(job: &Job) -> Option<usize> {
    let spec = JobSpec::decode(&job.submit.kind, &job.submit.parameters);
    spec.ok().map(|spec| spec.images.max(1) as usize)
}
