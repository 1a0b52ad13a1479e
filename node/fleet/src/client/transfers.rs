//! Transfers images and checkpoints, each on a connection of their own.

use super::connection::Client;
use super::remote::{Call, Remote, until};
use atelier_artifacts::checkpoints::Checkpoint;
use atelier_artifacts::{ARTIFACT_BYTES_MAX, KeepError, Kept, chunks_of, digest_of};
use atelier_cluster::worker::LeaseKey;
use atelier_codec::command::job_bytes;
use atelier_net::channel_pool::MESSAGE_BYTES_MAX;
use atelier_ports::Purpose;
use atelier_ports::blob_store::ShelfError;
use atelier_proto::peer::v1 as pb;
use atelier_state::mutants::{self, Mutant};
use atelier_state::{Digest, NodeId};
use bytes::{Bytes, BytesMut};
use futures_util::stream;
use std::time::Duration;
use tokio::sync::watch;
use tonic::Status;

/// For a node to do its part, such as copying an image to other nodes.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// The slowest link between nodes that is waited for. The worker sees no progress of that transfer.
const BYTES_PER_S_MIN: u64 = 25_000;
/// Failures of an image's upload, at a node that acknowledges heartbeats, after which the storage
/// counts as broken. They take about three minutes; the time without a node does not count.
const PUT_TRIES: u32 = 120;
const GET_TRIES: u32 = 6;
/// A lost checkpoint costs only some steps.
const CHECKPOINT_TRIES: u32 = 2;

/// Counts an upload until it is dropped.
struct Upload<'a>(&'a watch::Sender<usize>);

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|uploads| *uploads -= 1);
    }
}

impl Call {
    pub(super) fn transfer(purpose: Purpose, bytes: u64, tries: u32) -> Call {
        let timeout = NODE_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_S_MIN);
        Call { purpose, timeout, tries }
    }
}

impl Remote {
    pub(super) async fn put_image(
        &self,
        lease: Option<LeaseKey>,
        data: Bytes,
    ) -> Result<Kept, KeepError> {
        if data.len() > ARTIFACT_BYTES_MAX {
            return Err(KeepError::TooLarge(data.len()));
        }
        self.uploads.send_modify(|uploads| *uploads += 1);
        let _upload = Upload(&self.uploads);
        let digest = digest_of(&data).await;
        let call = Call::transfer(Purpose::Artifact, data.len() as u64, PUT_TRIES);
        let stored = self.call(call, |client| upload(client, lease, digest, data.clone())).await;
        let stored = stored.map_err(|status| ShelfError::Medium {
            what: "cannot upload the image".to_owned(),
            error: status.message().to_owned(),
        })?;
        let holders: Vec<NodeId> = stored.holders.into_iter().map(NodeId).collect();
        if self.has_pool && lease.is_none() {
            self.receipts.lock().retain(|(lease, ..), _| lease.is_some());
        }
        self.receipts.lock().insert((lease, digest, holders.clone()), stored.receipt);
        Ok(Kept { digest, holders })
    }

    pub(super) async fn get_image(&self, lease: LeaseKey, digest: Digest) -> Result<Bytes, Status> {
        // Its length is not known beforehand, and most are far below the limit.
        let call = Call::transfer(Purpose::Artifact, ARTIFACT_BYTES_MAX as u64 / 8, GET_TRIES);
        self.call(call, |client| download(client, lease, digest)).await
    }

    /// Gives way to the upload of any image, which a slow uplink would otherwise have to share.
    pub(super) async fn save_checkpoint(&self, checkpoint: &Checkpoint) -> Option<NodeId> {
        let lease = (checkpoint.job, checkpoint.token);
        let receipts = self.receipts_of(Some(lease), &checkpoint.pictures)?;
        let message = Some(checkpoint.to_wire().await);
        let request = pb::SaveCheckpointRequest { checkpoint: message, receipts };
        let save = |mut client: Client| {
            let request = request.clone();
            async move { client.save_checkpoint(request).await }
        };
        let bytes = checkpoint.point.latents.len() as u64;
        let call = Call::transfer(Purpose::Snapshot, bytes, CHECKPOINT_TRIES);
        let saved = loop {
            until(&self.uploads, |uploads| (*uploads == 0).then_some(())).await;
            tokio::select! {
                biased;
                saved = self.call(call, save) => break saved,
                () = until(&self.uploads, |uploads| (*uploads > 0).then_some(())) => {}
            }
        };
        let log =
            |status: &Status| tracing::debug!(error = status.message(), "checkpoint not saved");
        Some(NodeId(saved.inspect_err(log).ok()?.get_ref().node))
    }

    pub(super) async fn load_checkpoint(
        &self,
        lease: LeaseKey,
        class: &str,
        order: Digest,
    ) -> Option<Checkpoint> {
        let request = pb::LoadCheckpointRequest {
            lease: Some(lease_to_wire(lease)),
            class: class.to_owned(),
            order: Bytes::copy_from_slice(&order.0),
        };
        let load = |mut client: Client| {
            let request = request.clone();
            async move { client.load_checkpoint(request).await }
        };
        let call = Call::transfer(Purpose::Snapshot, MESSAGE_BYTES_MAX as u64 / 8, GET_TRIES);
        let found = match self.call(call, load).await {
            Ok(reply) => {
                let message = reply.into_inner().checkpoint?;
                Checkpoint::from_wire(message).await.map_err(|error| error.to_string())
            }
            Err(status) => Err(status.message().to_owned()),
        };
        let found = found.inspect_err(|error| tracing::warn!(error, "cannot load a checkpoint"));
        found.ok().filter(|found| {
            let is_of_class = found.class == class || mutants::is(Mutant::ForeignCheckpoint);
            found.job == lease.0 && found.order == order && is_of_class
        })
    }
}

async fn upload(
    mut client: Client,
    lease: Option<LeaseKey>,
    digest: Digest,
    data: Bytes,
) -> Result<pb::StoredImage, Status> {
    let mut lease = lease.map(lease_to_wire);
    let chunks = chunks_of(data).map(|data| pb::PutImageChunk { lease: lease.take(), data });
    let chunks = Vec::from_iter(chunks);
    let stored = client.put_image(stream::iter(chunks)).await?.into_inner();
    (stored.digest[..] == digest.0).then_some(stored).ok_or_else(damaged)
}

async fn download(mut client: Client, lease: LeaseKey, digest: Digest) -> Result<Bytes, Status> {
    let (lease, wanted) = (Some(lease_to_wire(lease)), Bytes::copy_from_slice(&digest.0));
    let request = pb::GetImageRequest { lease, digest: wanted };
    let (mut chunks, mut data) = (client.get_image(request).await?.into_inner(), BytesMut::new());
    while let Some(chunk) = chunks.message().await? {
        if data.len() + chunk.data.len() > ARTIFACT_BYTES_MAX {
            return Err(damaged());
        }
        data.extend_from_slice(&chunk.data);
    }
    let data = data.freeze();
    let is_intact = digest_of(&data).await == digest;
    is_intact.then_some(data).ok_or_else(damaged)
}

fn damaged() -> Status {
    Status::data_loss("the image was damaged in transit")
}

pub(super) fn lease_to_wire((job, token): LeaseKey) -> pb::RunningLease {
    pb::RunningLease { job: job_bytes(job), token: token.0 }
}
