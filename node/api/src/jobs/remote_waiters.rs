//! Asks the other nodes whether their clients wait for a job, or claim its key.

use super::Jobs;
use atelier_ports::Purpose;
use atelier_proto::peer::v1::InheritRequest;
use atelier_state::JobId;
use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use tonic::{Code, Request};

/// For the other peers to answer. One that does not has no clients that hear from it either.
const ANSWERS_MAX: Duration = Duration::from_millis(500);

impl Jobs {
    /// Has a job end with the clients that wait for it at other peers or, by now, here. Returns whether there are any.
    pub async fn has_heirs(&self, job: JobId) -> bool {
        let bytes = Bytes::copy_from_slice(&job.to_bytes());
        let replies = self.ask_others(InheritRequest { job: bytes, ..Default::default() }).await;
        replies.contains(&Some(true)) || self.awaited.inherit(&job.to_string())
    }

    /// Returns whether a key has claims beside `own`; `None` if a node that may be alive cannot tell.
    pub(super) async fn is_claimed(&self, key: &str, own: usize) -> Option<bool> {
        if self.awaited.lock().claims(key) > own {
            return Some(true);
        }
        let request = InheritRequest { claimed_key: key.to_owned(), ..Default::default() };
        let replies = self.ask_others(request).await;
        let is_claimed = replies.contains(&Some(true));
        (is_claimed || !replies.contains(&None)).then_some(is_claimed)
    }

    /// Returns each other node's reply; `None` for one that is slow or does not know the question.
    async fn ask_others(&self, mut request: InheritRequest) -> Vec<Option<bool>> {
        request.cluster = self.replica.cluster();
        let status = self.replica.raft_status();
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        join_all(others.map(|(_, address)| self.ask(address, request.clone()))).await
    }

    async fn ask(&self, address: &str, request: InheritRequest) -> Option<bool> {
        let mut peer = self.replica.leader.lines.peer(address, Purpose::Control).ok()?;
        match self.clock.timeout(ANSWERS_MAX, peer.inherit(Request::new(request))).await? {
            Ok(reply) => Some(reply.get_ref().inherited),
            // A node that is down has no clients.
            Err(status) => (status.code() != Code::InvalidArgument).then_some(false),
        }
    }
}
