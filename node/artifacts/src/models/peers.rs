//! Chooses peers, and calls their `Files` service with a timeout.

use super::Models;
use atelier_ports::Line;
use atelier_proto::peer::v1::files_client::FilesClient;
use atelier_state::roster::NodeId;
use std::time::Duration;
use tonic::{Response, Status};

/// For requests that a user's read waits for.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Another member.
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) files: FilesClient<Line>,
}

impl Models {
    pub(super) fn own_id(&self) -> NodeId {
        self.parts.status.borrow().node
    }

    /// Lists the other members: this node's region first, witnesses last. Among equals, each node
    /// starts after its own id, which spreads the load.
    pub(super) fn peers(&self) -> Vec<Peer> {
        let (own, addresses) = (self.own_id(), self.parts.status.borrow().addresses.clone());
        let state = self.view.state();
        let connect = |(node, address): (NodeId, String)| {
            Some(Peer { node, files: self.parts.lines.files(&address).ok()? })
        };
        let others = addresses.into_iter().filter(|(node, _)| *node != own);
        let mut peers: Vec<Peer> = others.filter_map(connect).collect();
        let region = |node| state.node(node).and_then(|node| node.labels.get("region"));
        peers.sort_by_key(|Peer { node, .. }| {
            let is_witness = state.node(*node).is_some_and(|node| node.witness);
            (is_witness, region(*node) != region(own), *node < own)
        });
        peers
    }

    /// Awaits a response. Keep-alive ends the call within seconds if the peer is gone, so the
    /// timeout only has to catch a peer that is alive and stuck.
    pub(super) async fn call<T>(
        &self,
        timeout: Duration,
        request: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let late = || Status::deadline_exceeded(format!("no response within {timeout:?}"));
        self.parts.clock.timeout(timeout, request).await.ok_or_else(late)?.map(Response::into_inner)
    }
}
