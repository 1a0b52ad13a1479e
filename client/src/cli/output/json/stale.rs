//! Identifies the node that served a stale read.

use atelier_client::Status;
use atelier_json::views;

views! {
    /// Whose word an answer is, and how far that peer has come.
    #[derive(Clone, PartialEq, Eq)]
    StaleView(status: &Status, address: &str) {
        node: u64,
        address: String = address.to_owned(),
        /// As it knows; null where it knows none.
        leader: Option<u64>,
        term: u64,
        applied_index: u64,
        /// Always 0, because the most up-to-date reachable node is the one that is read.
        behind: u64 = 0,
    };
}

impl StaleView {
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
