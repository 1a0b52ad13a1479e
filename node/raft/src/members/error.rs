//! The reasons why the membership was not changed.

use crate::node::leader_of;
use crate::types::TypeConfig;
use atelier_state::NodeId;
use openraft::errors::{ClientWriteError, RaftError};

/// Why the members stayed as they were.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeMembersError {
    /// Another node leads, or none does; ask the one that does.
    #[error("this node is not the leader, so it cannot change the members")]
    NotLeader {
        /// Who leads and where it listens, as far as this node knows.
        leader: Option<(NodeId, String)>,
    },
    /// Without it nobody could decide anything.
    #[error("node {0} is the last voter; promote another one first")]
    LastVoter(NodeId),
    /// Those who answer are too few to agree upon the change, or upon anything after it. The change would wait in the
    /// log, and every later write behind it.
    #[error(
        "{answer} of {voters} voters would respond, and a quorum is {}; first start {}, or remove the members that are permanently lost",
        .voters / 2 + 1, named(.silent)
    )]
    NoQuorum {
        /// How many would answer.
        answer: usize,
        /// How many would vote.
        voters: usize,
        /// Those who would vote and do not answer.
        silent: Vec<NodeId>,
    },
    /// No such member.
    #[error(
        "node {0} is not a member: it was never added, or has left; `atelier member list` shows the members"
    )]
    UnknownNode(NodeId),
    /// The member listens elsewhere. Two processes under one id would split the cluster.
    #[error("node {node} is a member at {found}, not at {asked}; remove it and add a new node id")]
    OtherAddress {
        /// The member.
        node: NodeId,
        /// Where it listens.
        found: String,
        /// Where it was said to listen.
        asked: String,
    },
    /// The node does not answer, so nobody says which disk it would vote with.
    #[error("node {node} at {address} does not respond ({reason}); start it and let it catch up")]
    Silent {
        /// Who should vote.
        node: NodeId,
        /// Where it should listen.
        address: String,
        /// What was heard instead.
        reason: String,
    },
    /// The learner has not come far enough; wait until it has.
    #[error("node {node} is {entries} entries behind; promote it when it has caught up")]
    Behind {
        /// The learner.
        node: NodeId,
        /// How far it is behind.
        entries: u64,
    },
    /// The node that should leave stays in, or the one that should come is not there.
    #[error("node {leaves} cannot be replaced by itself; add the new node first")]
    SameNode {
        /// Both.
        leaves: NodeId,
    },
    /// The node that should come into the place of another has one of its own.
    #[error(
        "node {0} is already a voter, so using it as a replacement would shrink the cluster; add a new node, or remove the one that should leave"
    )]
    Votes(NodeId),
    /// Another change is under way, or the leader is too new; try again shortly.
    #[error("the members cannot be changed right now: {0}; try again")]
    Busy(String),
    /// The outcome is unknown: look at the members, and ask again where they are not as they should be.
    #[error("the outcome is unknown: {0}; check `atelier member list`, then retry")]
    Unknown(String),
    /// This node takes no part any more.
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
