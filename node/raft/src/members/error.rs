//! The reasons why the membership was not changed.

use crate::node::leader_of;
use crate::types::TypeConfig;
use atelier_state::NodeId;
use openraft::errors::{ClientWriteError, RaftError};

/// Why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeMembersError {
    /// This node is not the leader; retry on the leader.
    #[error("this node is not the leader, so it cannot change the members")]
    NotLeader {
        /// The leader and its address, if known.
        leader: Option<(NodeId, String)>,
    },
    /// The cluster needs at least one voter.
    #[error("node {0} is the last voter; promote another one first")]
    LastVoter(NodeId),
    /// Too few voters respond for a quorum, before or after the change. It would stay uncommitted
    /// and block every later write.
    #[error(
        "{answer} of {voters} voters would respond, and a quorum is {}; first start {}, or remove the members that are permanently lost",
        .voters / 2 + 1, named(.silent)
    )]
    NoQuorum {
        /// The number of voters that respond.
        answer: usize,
        /// The total number of voters.
        voters: usize,
        /// The unresponsive voters.
        silent: Vec<NodeId>,
    },
    /// No such member.
    #[error(
        "node {0} is not a member: it was never added, or has left; `atelier member list` shows the members"
    )]
    UnknownNode(NodeId),
    /// The member has another address. Two processes with one id would split the cluster.
    #[error("node {node} is a member at {found}, not at {asked}; remove it and add a new node id")]
    OtherAddress {
        /// The member.
        node: NodeId,
        /// Its address in the membership.
        found: String,
        /// The address in the request.
        asked: String,
    },
    /// The node does not respond, so its disk id cannot be recorded.
    #[error("node {node} at {address} does not respond ({reason}); start it and let it catch up")]
    Silent {
        /// The node to promote.
        node: NodeId,
        /// Its address.
        address: String,
        /// The error of the request.
        reason: String,
    },
    /// The learner lags too far; retry when it has caught up.
    #[error("node {node} is {entries} entries behind; promote it when it has caught up")]
    Behind {
        /// The learner.
        node: NodeId,
        /// Its lag.
        entries: u64,
    },
    /// A node cannot replace itself.
    #[error("node {leaves} cannot be replaced by itself; add the new node first")]
    SameNode {
        /// The node that was named twice.
        leaves: NodeId,
    },
    /// The replacement is already a voter.
    #[error(
        "node {0} is already a voter, so using it as a replacement would shrink the cluster; add a new node, or remove the one that should leave"
    )]
    Votes(NodeId),
    /// Another change is in progress, or the leader was just elected; retry shortly.
    #[error("the members cannot be changed right now: {0}; try again")]
    Busy(String),
    /// The outcome is unknown: check the membership, and retry if it has not changed.
    #[error("the outcome is unknown: {0}; check `atelier member list`, then retry")]
    Unknown(String),
    /// This node has stopped participating.
    #[error("the node stopped participating: {0}")]
    Stopped(String),
}

fn named(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

pub(super) fn change_error(
    error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
) -> ChangeMembersError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ChangeMembersError::NotLeader { leader: leader_of(forward) }
        }
        RaftError::APIError(discarded @ ClientWriteError::LogEntryDiscarded(_)) => {
            ChangeMembersError::Unknown(discarded.to_string())
        }
        RaftError::APIError(other) => ChangeMembersError::Busy(other.to_string()),
        RaftError::Fatal(fatal) => ChangeMembersError::Stopped(fatal.to_string()),
    }
}
