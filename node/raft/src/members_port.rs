//! Implements the membership port for the Raft node.

use crate::members::Turn;
use crate::{ChangeMembersError, RaftNode, TransferError};
use atelier_ports::Log;
use atelier_ports::members::{Change, Guards, Members, MembersError};
use atelier_state::NodeId;
use atelier_state::mutants::FeatureBug;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;

const TWO_VOTERS: &str = "another change came first, so this one would leave two voters, and the \
    failure of either would stop the cluster; check `atelier member list`";

impl Members for RaftNode {
    fn check_quorum(
        &self,
        leaves: Option<NodeId>,
        comes: Option<NodeId>,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(
            async move { RaftNode::check_quorum(self, leaves, comes).await.map_err(port_error) },
        )
    }

    fn add_learner(
        &self,
        node: NodeId,
        address: String,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(
            async move { RaftNode::add_learner(self, node, address).await.map_err(port_error) },
        )
    }

    fn promote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            check_permanent(self, node)?;
            RaftNode::promote(self, node).await.map_err(port_error)
        })
    }

    fn remove(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move { RaftNode::remove(self, node).await.map_err(port_error) })
    }

    fn demote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move { RaftNode::demote(self, node).await.map_err(port_error) })
    }

    fn replace(&self, leaves: NodeId, comes: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            check_permanent(self, comes)?;
            RaftNode::replace(self, leaves, comes).await.map_err(port_error)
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

    fn change_guarded(
        &self,
        change: Change,
        guards: Guards,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            let (leaves, comes) = change.votes();
            let changed = match change {
                Change::AddLearner(node, at) => RaftNode::add_learner(self, node, at).await,
                Change::Transfer(to, avoided) => return self.transfer(to, avoided).await,
                Change::Promote(node) => {
                    self.promote_in(&mut checked_turn(self, leaves, comes, guards).await?, node)
                        .await
                }
                Change::Demote(node) => {
                    self.demote_in(&mut checked_turn(self, leaves, comes, guards).await?, node)
                        .await
                }
                Change::Replace(old, new) => {
                    let mut turn = checked_turn(self, leaves, comes, guards).await?;
                    self.replace_in(&mut turn, old, new).await
                }
                Change::Remove(node) => {
                    let mut turn = checked_turn(self, leaves, comes, guards).await?;
                    match self.remove_in(&mut turn, node).await {
                        // An earlier attempt, whose reply was lost, has removed it.
                        Err(ChangeMembersError::UnknownNode(_)) => Ok(()),
                        removed => removed,
                    }
                }
            };
            changed.map_err(port_error)
        })
    }
}

/// Takes the membership lock, and checks the change while holding it.
async fn checked_turn(
    raft: &RaftNode,
    leaves: Option<NodeId>,
    comes: Option<NodeId>,
    mut guards: Guards,
) -> Result<Turn<'_>, MembersError> {
    if FeatureBug::ChecksOutsideLock.is_on() && std::mem::take(&mut guards.needs_quorum) {
        raft.check_quorum(leaves, comes).await.map_err(port_error)?;
    }

    let turn = raft.inner.changes.turn().await.map_err(port_error)?;
    if let Some(node) = comes {
        check_permanent(raft, node)?;
    }

    let members = raft.members().addresses;
    let is_pending = leaves.is_some_and(|node| members.contains_key(&node));
    if let Some(gone) = guards.staying.iter().find(|it| is_pending && !members.contains_key(it)) {
        return Err(MembersError::Refused(format!(
            "node {gone} was to keep this member's data, but has just been removed; repeat the command"
        )));
    }
    let becomes_two = raft.voters_after(leaves, comes).is_some_and(|after| after.len() == 2);
    if guards.refuses_two_voters && becomes_two {
        return Err(MembersError::Refused(TWO_VOTERS.to_owned()));
    }
    if guards.needs_quorum {
        raft.check_quorum(leaves, comes).await.map_err(port_error)?;
    }
    Ok(turn)
}

/// Rejects an ephemeral worker. One of 0.2.0 is a learner until the leader removes it, but the
/// state marks it as ephemeral first.
fn check_permanent(raft: &RaftNode, node: NodeId) -> Result<(), MembersError> {
    if !raft.view_handle().state().is_ephemeral(node) {
        return Ok(());
    }
    Err(MembersError::Refused(format!(
        "node {node} is an ephemeral worker, which never votes; start a node without --ephemeral"
    )))
}

fn port_error(error: ChangeMembersError) -> MembersError {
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
