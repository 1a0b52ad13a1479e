//! Finds clients on other nodes that wait for a job whose clients here have disconnected.

use super::Jobs;
use atelier_ports::Purpose;
use atelier_proto::peer::v1::InheritRequest;
use atelier_state::JobId;
use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use tonic::Request;

/// For the other peers to answer. One that does not has no clients that hear from it either.
const ANSWERS_MAX: Duration = Duration::from_millis(500);

impl Jobs {
    /// Has a job end with the clients that wait for it at other peers or, by now, here. Returns whether there are any.
    pub async fn has_heirs(&self, job: JobId) -> bool {
        let status = self.replica.raft_status();
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let answers = join_all(others.map(|(_, address)| self.inherits(address, job))).await;
        answers.contains(&true) || self.awaited.inherit(&job.to_string())
    }

    async fn inherits(&self, address: &str, job: JobId) -> bool {
        let Ok(mut peer) = self.replica.leader.lines.peer(address, Purpose::Control) else {
            return false;
        };
        let job = Bytes::copy_from_slice(&job.to_bytes());
        let request = InheritRequest { cluster: self.replica.cluster(), job };
        let reply = self.clock.timeout(ANSWERS_MAX, peer.inherit(Request::new(request))).await;
        matches!(reply, Some(Ok(reply)) if reply.get_ref().inherited)
    }
}
