//! Chooses peers, and calls their `Files` service with a timeout.

use super::Models;
use crate::stall::Probe;
use atelier_ports::Line;
use atelier_proto::peer::v1::FindArtifactsRequest;
use atelier_proto::peer::v1::files_client::FilesClient;
use atelier_state::roster::NodeId;
use std::time::Duration;
use tonic::{Response, Status};

/// For requests that a user's read waits for.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// For the first sign that a peer responds, during a longer request.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Another member.
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) address: String,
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
            Some(Peer { node, files: self.parts.lines.files(&address).ok()?, address })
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

    /// Awaits a response. A probe ends the call within seconds if the peer is gone, so the
    /// timeout only has to catch a peer that is alive and stuck.
    pub(super) async fn call<T>(
        &self,
        address: &str,
        timeout: Duration,
        request: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let question =
            FindArtifactsRequest { cluster: self.parts.cluster.clone(), ..Default::default() };
        let clock = &*self.parts.clock;
        let probe =
            Probe { clock, lines: &self.parts.lines, address, question, timeout: PROBE_TIMEOUT };

        match probe.during(Box::pin(clock.timeout(timeout, request))).await {
            Some(Some(response)) => response.map(Response::into_inner),
            Some(None) => Err(Status::deadline_exceeded(format!("no response within {timeout:?}"))),
            None => Err(Status::unavailable("it does not respond")),
        }
    }
}

/// Returns the error of a transfer that makes no progress.
pub(super) fn stalled() -> Status {
    Status::deadline_exceeded("the transfer has stalled")
}
