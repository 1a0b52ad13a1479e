//! Transfers checkpoints between nodes, one message each, with a digest that the receiver checks.

use super::message::{self, CheckpointError};
use super::{Checkpoint, Checkpoints};
use crate::wire::CallError;
use atelier_ports::Purpose;
use atelier_proto::peer::v1 as pb;
use atelier_state::job::JobId;
use bytes::Bytes;
use std::time::Duration;

impl Checkpoints {
    /// Makes the message of a checkpoint.
    pub async fn message(&self, checkpoint: &Checkpoint) -> pb::Checkpoint {
        message::encode(checkpoint).await
    }

    /// Reads a message, and checks everything that can be checked without an engine.
    ///
    /// # Errors
    /// As [`CheckpointError`] tells.
    pub async fn read(&self, message: pb::Checkpoint) -> Result<Checkpoint, CheckpointError> {
        message::decode(message).await
    }

    /// Sends a checkpoint to one peer, which holds it when this returns.
    pub(super) async fn offer(
        &self,
        address: &str,
        checkpoint: pb::Checkpoint,
    ) -> Result<(), CallError> {
        let mut peer = self.parts.lines.peer(address, Purpose::Artifact)?;
        let within = self.patience(checkpoint.latents.len());
        let cluster = self.settings.cluster.clone();
        let request = pb::PutCheckpointRequest { cluster, checkpoint: Some(checkpoint) };

        let reply = self.parts.clock.timeout(within, peer.put_checkpoint(request)).await;
        reply.ok_or(CallError::Late(within))?.map_err(Box::new)?;
        Ok(())
    }

    /// Asks one peer for its checkpoint of a job; whoever calls bounds the time.
    pub(super) async fn fetch(
        &self,
        address: &str,
        job: JobId,
    ) -> Result<Option<Checkpoint>, CallError> {
        let mut peer = self.parts.lines.peer(address, Purpose::Artifact)?;
        let cluster = self.settings.cluster.clone();
        let job = Bytes::copy_from_slice(&job.to_bytes());
        let request = pb::FetchCheckpointRequest { cluster, job };
        let reply = peer.fetch_checkpoint(request).await.map_err(Box::new)?;
        match reply.into_inner().checkpoint {
            Some(message) => Ok(Some(self.read(message).await?)),
            None => Ok(None),
        }
    }

    fn patience(&self, bytes: usize) -> Duration {
        let bytes = u64::try_from(bytes).expect("a usize fits");
        self.settings.call + Duration::from_millis(bytes * 1000 / self.settings.bytes_per_second)
    }
}
