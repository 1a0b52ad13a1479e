//! Finds the holders of input images, which the log does not name, by asking the other nodes.

use super::Artifacts;
use super::peers::Candidate;
use atelier_ports::RaftStatus;
use atelier_proto::peer::v1::inventory_server::{Inventory, InventoryServer};
use atelier_proto::peer::v1::{FindArtifactsReply, FindArtifactsRequest};
use atelier_state::job::Digest;
use bytes::Bytes;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The digests in one request; more are refused.
const DIGESTS_MAX: usize = 1_024;

/// The implementation of the `Inventory` service.
pub struct InventoryService(Arc<Artifacts>);

impl Artifacts {
    /// Returns the service from which peers learn which artifacts this node has.
    pub fn inventory_server(self: &Arc<Self>) -> InventoryServer<InventoryService> {
        InventoryServer::new(InventoryService(self.clone()))
    }

    /// Records which peers have these artifacts. One that does not respond keeps its last answer.
    pub(crate) async fn locate(&self, digests: &[Digest], status: &RaftStatus) {
        let peers = self.candidates_for_copies(status, 0);
        for peer in peers.iter().filter(|peer| !peer.is_unresponsive) {
            for digests in digests.chunks(DIGESTS_MAX) {
                let Some(stored) = self.ask(peer, digests).await else { break };
                let mut known = self.replaced();
                for (digest, is_stored) in digests.iter().zip(stored) {
                    let holders = known.entry(*digest).or_default();
                    match is_stored {
                        true => holders.insert(peer.node),
                        false => holders.remove(&peer.node),
                    };
                }
            }
        }
    }

    async fn ask(&self, peer: &Candidate, digests: &[Digest]) -> Option<Vec<bool>> {
        let digests = digests.iter().map(|digest| Bytes::copy_from_slice(&digest.0)).collect();
        let request = FindArtifactsRequest { cluster: self.settings.cluster.clone(), digests };
        let mut peer = self.parts.lines.inventory(&peer.address).ok()?;
        tokio::select! {
            biased;
            reply = peer.find_artifacts(request) => Some(reply.ok()?.into_inner().stored),
            () = self.parts.clock.sleep(self.settings.call) => None,
        }
    }
}

#[tonic::async_trait]
impl Inventory for InventoryService {
    async fn find_artifacts(
        &self,
        request: Request<FindArtifactsRequest>,
    ) -> Result<Response<FindArtifactsReply>, Status> {
        let FindArtifactsRequest { cluster, digests } = request.into_inner();
        if cluster != self.0.settings.cluster {
            return Err(Status::permission_denied("this node belongs to another cluster"));
        }
        if digests.len() > DIGESTS_MAX {
            return Err(Status::invalid_argument(format!(
                "expected at most {DIGESTS_MAX} digests"
            )));
        }
        let mut stored = Vec::new();
        for digest in digests {
            let digest = digest[..].try_into().map(Digest);
            let digest = digest.map_err(|_| Status::invalid_argument("expected 32 bytes"))?;
            stored.push(matches!(self.0.parts.shelf.length(digest).await, Ok(Some(_))));
        }
        Ok(Response::new(FindArtifactsReply { stored }))
    }
}
