//! The `Inventory` service, through which members ask each other what they hold or have pinned.

use super::Need;
use crate::Artifacts;
use crate::models::service::{blob_from_wire, blob_to_wire};
use crate::owners::FileOwner;
use atelier_proto::peer::v1::inventory_server::{Inventory, InventoryServer};
use atelier_proto::peer::v1::{FindArtifactsReply, FindArtifactsRequest};
use atelier_state::{Digest, LogIndex, NodeId};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// The digests in one request; more are refused.
pub(super) const DIGESTS_MAX: usize = 1_024;

/// The implementation of the `Inventory` service.
pub struct InventoryService(Arc<Artifacts>);

impl Artifacts {
    /// Returns the service from which peers learn which blobs this node has.
    pub fn inventory_server(self: &Arc<Self>) -> InventoryServer<InventoryService> {
        InventoryServer::new(InventoryService(self.clone()))
    }

    /// Asks a member about blobs of one store; `None` if it does not answer, or is too old to.
    pub(super) async fn holds(
        &self,
        node: NodeId,
        needs: &[Need],
        timeout: Duration,
    ) -> Option<Vec<bool>> {
        if needs.is_empty() {
            return Some(Vec::new());
        }
        let images = needs.iter().filter(|need| need.file.is_none()).map(|need| need.digest);
        let files = needs.iter().filter_map(|need| need.file).map(blob_to_wire).collect();
        let request = FindArtifactsRequest { files, ..self.question(images) };
        let reply = self.ask(node, request, timeout).await.ok()?;
        Some([reply.stored, reply.files_stored].concat()).filter(|it| it.len() == needs.len())
    }

    /// Has a member read images, and returns those that are intact there.
    pub(crate) async fn intact_on(&self, node: NodeId, images: &[Digest]) -> Vec<Digest> {
        let request =
            FindArtifactsRequest { verify: true, ..self.question(images.iter().copied()) };
        let reply = self.ask(node, request, self.settings.copy_deadline).await.unwrap_or_default();
        images
            .iter()
            .zip(reply.stored)
            .filter_map(|(it, is_intact)| is_intact.then_some(*it))
            .collect()
    }

    pub(crate) fn question(&self, digests: impl Iterator<Item = Digest>) -> FindArtifactsRequest {
        let digests = digests.map(|digest| Bytes::copy_from_slice(&digest.0)).collect();
        FindArtifactsRequest {
            cluster: self.settings.cluster.clone(),
            digests,
            ..Default::default()
        }
    }

    /// Sends a question to a member, which may be this node.
    pub(crate) async fn ask(
        &self,
        node: NodeId,
        request: FindArtifactsRequest,
        timeout: Duration,
    ) -> Result<FindArtifactsReply, Status> {
        let call = async {
            if node == self.parts.status.borrow().node {
                return self.answer(request).await;
            }
            let address = self.parts.status.borrow().addresses.get(&node).cloned();
            let peer = self.parts.lines.inventory(&address.unwrap_or_default());
            let mut peer = peer.map_err(|error| Status::unavailable(error.to_string()))?;
            Ok(peer.find_artifacts(request).await?.into_inner())
        };
        let reply = self.parts.clock.timeout(timeout, call).await;
        reply.ok_or_else(|| Status::deadline_exceeded("no response"))?
    }

    async fn answer(&self, request: FindArtifactsRequest) -> Result<FindArtifactsReply, Status> {
        let FindArtifactsRequest { cluster, digests, files, pinned_at, verify, owners, new_owner } =
            request;
        if cluster != self.settings.cluster {
            return Err(Status::permission_denied("this node belongs to another cluster"));
        }
        if digests.len() + files.len() > DIGESTS_MAX {
            return Err(Status::invalid_argument(format!(
                "expected at most {DIGESTS_MAX} digests"
            )));
        }
        let digests = digests.iter().map(|digest| digest[..].try_into().map(Digest));
        let digests: Result<Vec<Digest>, _> = digests.collect();
        let digests = digests.map_err(|_| Status::invalid_argument("expected 32 bytes"))?;
        let files = files.into_iter().map(Some).map(blob_from_wire).collect::<Result<_, _>>()?;
        let mut reply = FindArtifactsReply::default();
        match pinned_at {
            Some(index) => reply.pinned = self.pinned_here(&digests, LogIndex(index)).await,
            None if owners && let Some(digest) = digests.first() => {
                let records = self.parts.shelf.owners(*digest).await;
                reply.owners.extend(records.map_err(|it| Status::internal(it.to_string()))?);
            }
            None if let Some(owner) = FileOwner::decode(&new_owner) => {
                reply.stored = self.add_owner(&owner, &digests).await;
            }
            None if verify => {
                for digest in digests {
                    reply.stored.push(matches!(self.parts.shelf.get(digest).await, Ok(Some(_))));
                }
            }
            None => reply.stored = self.parts.shelf.has(digests).await,
        }
        if let Some(models) = self.models.as_ref().filter(|_| pinned_at.is_none()) {
            reply.files_stored = models.has(files).await;
        }
        Ok(reply)
    }
}

#[tonic::async_trait]
impl Inventory for InventoryService {
    async fn find_artifacts(
        &self,
        request: Request<FindArtifactsRequest>,
    ) -> Result<Response<FindArtifactsReply>, Status> {
        self.0.answer(request.into_inner()).await.map(Response::new)
    }
}
