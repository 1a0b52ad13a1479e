//! Identifies the node that served a stale read.

use atelier_client::Status;
use serde::Serialize;

/// Whose word an answer is, and how far that peer has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct StaleView {
    node: u64,
    address: String,
    /// As it knows; null where it knows none.
    leader: Option<u64>,
    term: u64,
    applied_index: u64,
    /// Entries that the furthest of the peers that answer has more: none, since it is the one that is asked. What those
    /// have that do not answer nobody knows.
    behind: u64,
}

impl StaleView {
    pub(crate) fn new(address: &str, status: &Status) -> Self {
        Self {
            node: status.node,
            address: address.to_owned(),
            leader: status.leader,
            term: status.term,
            applied_index: status.applied_index,
            behind: 0,
        }
    }

    pub(crate) fn words(&self) -> String {
        let Self { node, address, leader, term, applied_index, .. } = self;
        let leader = match leader {
            Some(leader) if leader == node => "considers itself the leader".to_owned(),
            Some(leader) => format!("follows node {leader}"),
            None => "knows no leader".to_owned(),
        };
        format!(
            "stale read from node {node} at {address}, which {leader}; it is the most up-to-date \
             reachable node, at log index {applied_index} in term {term}"
        )
    }
}
