//! Holds the checkpoints of a worker's jobs, and finds those of earlier attempts.
//!
//! As for a member, a checkpoint is on its worker and on one node, and survives the loss of either.

use super::access::leased_job;
use super::receipt::Receipts;
use super::{Service, invalid, lease_from_wire};
use atelier_proto::peer::v1 as pb;
use atelier_state::{Digest, NodeId};
use tonic::Status;

/// Bytes of the latents of one worker's jobs, so that it does not displace those of all others.
const LATENT_BYTES_OF_ONE: usize = 128 << 20;

impl Service {
    pub(super) async fn save_checkpoint(
        &self,
        worker: NodeId,
        request: pb::SaveCheckpointRequest,
    ) -> Result<pb::SaveCheckpointReply, Status> {
        let checkpoints = &self.parts.checkpoints;
        let checkpoint = checkpoints.read(request.checkpoint.unwrap_or_default()).await;
        let checkpoint = checkpoint.map_err(invalid)?;
        let lease = (checkpoint.job, checkpoint.token);
        self.confirmed(|state| leased_job(state, worker, lease).map(drop)).await?;
        let state = self.state();
        let receipts = Receipts::of(&state, worker)?;
        let checked = receipts.check(lease, checkpoint.pictures.iter(), &request.receipts);
        checked.map_err(Status::permission_denied)?;
        let others = state.leases_of(worker).filter(|(job, _)| *job != checkpoint.job);
        let others = others.filter_map(|(job, _)| checkpoints.here(job));
        let held: usize = others.map(|it| it.point.latents.len()).sum();
        if held + checkpoint.point.latents.len() > LATENT_BYTES_OF_ONE {
            return Err(super::account::too_many("large checkpoints"));
        }
        checkpoints.put(checkpoint);
        Ok(pb::SaveCheckpointReply { node: self.status.borrow().node.0 })
    }

    pub(super) async fn load_checkpoint(
        &self,
        worker: NodeId,
        request: pb::LoadCheckpointRequest,
    ) -> Result<Option<pb::Checkpoint>, Status> {
        let lease = lease_from_wire(&request.lease.unwrap_or_default())?;
        let order = Digest(atelier_codec::array("order", &request.order).map_err(invalid)?);
        self.confirmed(|state| leased_job(state, worker, lease).map(drop)).await?;
        let checkpoints = &self.parts.checkpoints;
        let Some(found) = checkpoints.newest(lease.0, &request.class, order).await else {
            return Ok(None);
        };
        let message = checkpoints.message(&found).await;
        // The worker asks this node for its images next.
        checkpoints.put(found);
        Ok(Some(message))
    }
}
