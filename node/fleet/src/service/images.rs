//! Stores the files of a worker's jobs and its catalog, and sends it the inputs of its jobs.

use super::access::leased_job;
use super::account::Account;
use super::allowance::{Allowance, Content};
use super::receipt::Receipts;
use super::{Service, invalid, lease_from_wire};
use atelier_artifacts::{ARTIFACT_BYTES_MAX, FetchError, Kept, digest_of};
use atelier_engine::text_to_image::pictures_of;
use atelier_ports::tasks;
use atelier_proto::peer::v1 as pb;
use atelier_state::mutants::FeatureBug;
use atelier_state::{ArtifactRef, Digest, NodeId};
use atelier_workflow::{Manifest, media};
use bytes::{Bytes, BytesMut};
use tonic::{Status, Streaming};

/// Bytes of a `PutImage`: the largest file, and the framing.
pub(super) const REQUEST_BYTES_MAX: usize = ARTIFACT_BYTES_MAX + (1 << 20);
/// Images that are copied to other nodes at a time; others wait. A node accepts as many at a time.
pub(super) const COPYING_MAX: usize = 8;

impl Service {
    pub(super) async fn put_image(
        &self,
        account: &Account,
        mut chunks: Streaming<pb::PutImageChunk>,
    ) -> Result<pb::StoredImage, Status> {
        let worker = account.identity.node;
        let first = chunks.message().await?.ok_or_else(|| invalid("expected a chunk, got none"))?;
        let named = first.lease.as_ref().map(lease_from_wire).transpose()?;
        let allowed = self.confirmed(|state| Allowance::of(state, worker, named)).await?;
        let data = receive(first, chunks, allowed.content.bytes_max()).await?;
        let (digest, bytes) = (digest_of(&data).await, data.len() as u64);
        // The lease may have ended during the upload.
        Allowance::of(&self.state(), worker, named)?;
        let media_type = allowed.content.media_type(&data).map_err(invalid)?;
        account.count_file(allowed, (digest, bytes), self.parts.clock.now())?;
        let turn = self.copying.acquire().await.expect("it is never closed");
        let may_be_manifest = allowed.content == Content::Output && media_type == media::JSON;
        let listed = if may_be_manifest { files_listed_in(data.clone()).await } else { None };
        let kept = self.parts.artifacts.keep_output(named, data).await;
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
        let image = ArtifactRef { digest, bytes, media_type: media_type.to_owned(), holders };
        Ok(pb::StoredImage {
            digest: Bytes::copy_from_slice(&digest.0),
            holders: image.holders.iter().map(|node| node.0).collect(),
            receipt: Receipts::of(&self.state(), worker)?.issue(allowed.lease, &image, listed),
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
                Status::failed_precondition(format!("cannot read the archived image {digest}"))
            }
            FetchError::Unavailable { .. } => Status::failed_precondition(error.to_string()),
            FetchError::NotFound(_) => Status::not_found(error.to_string()),
        })
    }
}

async fn receive(
    first: pb::PutImageChunk,
    mut chunks: Streaming<pb::PutImageChunk>,
    bytes_max: usize,
) -> Result<Bytes, Status> {
    let (mut data, mut next) = (BytesMut::new(), Some(first));
    while let Some(chunk) = next {
        if data.len() + chunk.data.len() > bytes_max {
            return Err(invalid(format!("the file has more than {bytes_max} bytes")));
        }
        data.extend_from_slice(&chunk.data);
        next = chunks.message().await?;
    }
    Ok(data.freeze())
}

/// Returns how many files a manifest lists; `None` if it is no manifest.
async fn files_listed_in(data: Bytes) -> Option<usize> {
    let parse = move || Manifest::parse(&data).ok().map(|manifest| manifest.files.len());
    tasks::blocking(parse).await.ok()?
}
