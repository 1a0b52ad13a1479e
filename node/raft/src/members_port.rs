//! Implements the membership port for the Raft node.

use crate::{ChangeMembersError, RaftNode, TransferError};
use atelier_ports::Log;
use atelier_ports::members::{Members, MembersError};
use atelier_state::NodeId;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;

impl Members for RaftNode {
    fn check_quorum(
        &self,
        leaves: Option<NodeId>,
        comes: Option<NodeId>,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move { RaftNode::check_quorum(self, leaves, comes).await.map_err(told) })
    }

    fn add_learner(
        &self,
        node: NodeId,
        address: String,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move { RaftNode::add_learner(self, node, address).await.map_err(told) })
    }

    fn promote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            check_permanent(self, node)?;
            RaftNode::promote(self, node).await.map_err(told)
        })
    }

    fn remove(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move { RaftNode::remove(self, node).await.map_err(told) })
    }

    fn demote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move { RaftNode::demote(self, node).await.map_err(told) })
    }

    fn replace(&self, leaves: NodeId, comes: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            check_permanent(self, comes)?;
            RaftNode::replace(self, leaves, comes).await.map_err(told)
        })
    }

    fn transfer(
        &self,
        to: Option<NodeId>,
        avoided: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            let transferred = match to {
                Some(to) => self.transfer_leader(to).await,
                None => self.hand_over(&avoided).await.map(|_| ()),
            };
            transferred.map_err(not_transferred)
        })
    }
}

/// A worker of 0.2.0 is a learner until the leader has removed it. It was marked in the state first.
fn check_permanent(raft: &RaftNode, node: NodeId) -> Result<(), MembersError> {
    if !raft.view_handle().state().is_ephemeral(node) {
        return Ok(());
    }
    Err(MembersError::Refused(format!(
        "node {node} is an ephemeral worker, which never votes; start a node without --ephemeral"
    )))
}

fn told(error: ChangeMembersError) -> MembersError {
    match error {
        ChangeMembersError::NotLeader { leader } => MembersError::NotLeader { leader },
        ChangeMembersError::Behind { .. } => MembersError::Behind(error.to_string()),
        ChangeMembersError::LastVoter(_)
        | ChangeMembersError::NoQuorum { .. }
        | ChangeMembersError::UnknownNode(_)
        | ChangeMembersError::OtherAddress { .. }
        | ChangeMembersError::Silent { .. }
        | ChangeMembersError::SameNode { .. }
        | ChangeMembersError::Votes(_)
        | ChangeMembersError::Busy(_) => MembersError::Refused(error.to_string()),
        ChangeMembersError::Unknown(_) | ChangeMembersError::Stopped(_) => {
            MembersError::Unknown(error.to_string())
        }
    }
}

fn not_transferred(error: TransferError) -> MembersError {
    match error {
        TransferError::NotLeader => MembersError::NotLeader { leader: None },
        TransferError::NotVoter(_)
        | TransferError::NoHeir
        | TransferError::Silent(_)
        | TransferError::Behind { .. } => MembersError::Refused(error.to_string()),
        TransferError::TimedOut(_) | TransferError::Stopped(_) => {
            MembersError::Unknown(error.to_string())
        }
    }
}
