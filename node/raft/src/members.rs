//! Changes the membership.
//!
//! Each change takes a [`Turn`] first, and makes its checks while it holds that. A repeated change
//! finds its work done, and succeeds.

mod checks;
mod error;
mod joint;

pub use error::ChangeMembersError;
pub(super) use joint::{Changes, Turn};

use super::disk_identity;
use super::leader_transfer::TransferError;
use super::node::{Inner, RaftNode};
use super::status;
use atelier_ports::RaftStatus;
use atelier_state::NodeId;
use atelier_state::mutants::{self, Mutant};
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};

type Outcome = Result<(), ChangeMembersError>;

impl RaftNode {
    /// Adds a node that replicates the log without a vote.
    ///
    /// # Errors
    /// See [`ChangeMembersError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may or may not be made.
    pub async fn add_learner(
        &self,
        node: NodeId,
        address: String,
    ) -> Result<(), ChangeMembersError> {
        let mut turn = self.inner.changes.turn().await?;
        match self.members().addresses.remove(&node) {
            Some(found) if found == address => Ok(()),
            Some(found) => Err(ChangeMembersError::OtherAddress { node, found, asked: address }),
            // It may not run yet, so its disk is recorded when it is promoted.
            None => turn.change(ChangeMembers::AddNodes(BTreeMap::from([(node.0, address)]))).await,
        }
    }

    /// Makes a learner that has caught up a voter, and records its disk.
    ///
    /// # Errors
    /// See [`ChangeMembersError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may or may not be made.
    pub async fn promote(&self, node: NodeId) -> Result<(), ChangeMembersError> {
        self.promote_in(&mut self.inner.changes.turn().await?, node).await
    }

    /// Makes a voter a learner. A leader transfers its leadership instead, and names its successor.
    ///
    /// # Errors
    /// See [`ChangeMembersError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may or may not be made.
    pub async fn demote(&self, node: NodeId) -> Result<(), ChangeMembersError> {
        self.demote_in(&mut self.inner.changes.turn().await?, node).await
    }

    /// Replaces a member with a learner that has caught up. The number of voters never drops meanwhile.
    ///
    /// # Errors
    /// See [`ChangeMembersError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may or may not be made.
    pub async fn replace(&self, leaves: NodeId, comes: NodeId) -> Result<(), ChangeMembersError> {
        self.replace_in(&mut self.inner.changes.turn().await?, leaves, comes).await
    }

    /// Removes a voter or a learner. Its id must not be used again.
    ///
    /// # Errors
    /// See [`ChangeMembersError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may or may not be made.
    pub async fn remove(&self, node: NodeId) -> Result<(), ChangeMembersError> {
        self.remove_in(&mut self.inner.changes.turn().await?, node).await
    }

    /// Swaps the roles of a voter and a learner that has caught up.
    ///
    /// # Errors
    /// See [`ChangeMembersError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may or may not be made.
    pub async fn move_vote(&self, from: NodeId, to: NodeId) -> Result<(), ChangeMembersError> {
        let mut turn = self.inner.changes.turn().await?;
        let voters = self.members().voters;
        match (voters.contains(&from), voters.contains(&to)) {
            (false, true) => return Ok(()),
            (false, false) => {
                return Err(ChangeMembersError::Busy("the voters have changed".into()));
            }
            (true, _) => {}
        }

        self.check_caught_up(to).await?;
        self.check_quorum(Some(from), Some(to)).await?;
        self.give_vote(&mut turn, to, Some(from)).await
    }

    /// Returns the old and the new voter if the membership is in the joint step of a swap.
    pub fn unfinished_vote_move(&self) -> Option<(NodeId, NodeId)> {
        let [old, new] = <[_; 2]>::try_from(self.inner.changes.voter_sets()).ok()?;
        let only = |one: &BTreeSet<NodeId>, other| match Vec::from_iter(one.difference(other))[..] {
            [node] => Some(*node),
            _ => None,
        };
        Some((only(&old, &new)?, only(&new, &old)?))
    }

    pub(super) async fn promote_in(&self, turn: &mut Turn<'_>, node: NodeId) -> Outcome {
        if self.members().voters.contains(&node) {
            return Ok(());
        }
        self.check_caught_up(node).await?;
        self.give_vote(turn, node, None).await
    }

    pub(super) async fn demote_in(&self, turn: &mut Turn<'_>, node: NodeId) -> Outcome {
        let members = self.members();
        if members.learners.contains(&node) {
            return Ok(());
        }
        if !members.voters.contains(&node) {
            return Err(ChangeMembersError::UnknownNode(node));
        }
        if members.voters.len() == 1 {
            return Err(ChangeMembersError::LastVoter(node));
        }

        self.step_down_if_leaving(&members, node).await?;
        turn.change(ChangeMembers::RemoveVoters(BTreeSet::from([node.0]))).await
    }

    pub(super) async fn replace_in(
        &self,
        turn: &mut Turn<'_>,
        leaves: NodeId,
        comes: NodeId,
    ) -> Outcome {
        if leaves == comes {
            return Err(ChangeMembersError::SameNode { leaves });
        }
        let members = self.members();
        if !members.addresses.contains_key(&comes) {
            return Err(ChangeMembersError::UnknownNode(comes));
        }
        if !members.addresses.contains_key(&leaves) {
            let is_done = members.voters.contains(&comes);
            return if is_done { Ok(()) } else { Err(ChangeMembersError::UnknownNode(leaves)) };
        }

        if members.voters.contains(&leaves) {
            if members.voters.contains(&comes) {
                return Err(ChangeMembersError::Votes(comes));
            }
            self.check_caught_up(comes).await?;
            self.step_down_if_leaving(&members, leaves).await?;
            self.give_vote(turn, comes, Some(leaves)).await?;
        }
        self.remove_in(turn, leaves).await
    }

    pub(super) async fn remove_in(&self, turn: &mut Turn<'_>, node: NodeId) -> Outcome {
        if mutants::is(Mutant::RemovedMemberCounts) {
            return Ok(());
        }
        self.demote_in(turn, node).await?;
        turn.change(ChangeMembers::RemoveNodes(BTreeSet::from([node.0]))).await
    }

    /// Returns the current status. The published one may be some entries behind.
    pub(super) fn members(&self) -> RaftStatus {
        let metrics = self.inner.raft.metrics();
        let current = metrics.borrow_watched();
        status::status_of(&current, &self.inner.options, &self.inner.heard)
    }

    /// Makes a learner a voter with the disk that it has now, in the place of `from` if that is given.
    async fn give_vote(&self, turn: &mut Turn<'_>, node: NodeId, from: Option<NodeId>) -> Outcome {
        let Inner { dial, options, disks, .. } = &*self.inner;
        let address = self.members().addresses.remove(&node);
        let address = address.ok_or(ChangeMembersError::UnknownNode(node))?;
        let report = disk_identity::ask(dial.as_ref(), &options.cluster, node.0, &address).await;
        let report = report.map_err(|status| {
            let (address, reason) = (address.clone(), status.message().to_owned());
            ChangeMembersError::Silent { node, address, reason }
        })?;
        disks.learn(node.0, report.id);

        let member = BTreeMap::from([(node.0, disk_identity::member(&address, report.id))]);
        let mut steps =
            vec![ChangeMembers::SetNodes(member), ChangeMembers::AddVoterIds([node.0].into())];
        steps.extend(from.map(|from| ChangeMembers::RemoveVoters([from.0].into())));
        turn.change(ChangeMembers::Batch(steps)).await
    }

    /// Transfers leadership if `leaving` is this node, so that clients need not wait for an election.
    async fn step_down_if_leaving(&self, members: &RaftStatus, leaving: NodeId) -> Outcome {
        if members.node != leaving || members.voters.len() == 1 {
            return Ok(());
        }

        Err(match self.hand_over(&BTreeSet::new()).await {
            Ok(next) => {
                let leader = members.addresses.get(&next).map(|address| (next, address.clone()));
                ChangeMembersError::NotLeader { leader }
            }
            Err(TransferError::NotLeader) => ChangeMembersError::NotLeader { leader: None },
            Err(TransferError::Stopped(reason)) => ChangeMembersError::Stopped(reason),
            Err(error) => ChangeMembersError::Busy(error.to_string()),
        })
    }
}
