//! Moves a vote from a voter to a learner. The former voter stays a member.

use super::members::ChangeMembersError;
use super::node::RaftNode;
use atelier_state::NodeId;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeSet;

impl RaftNode {
    /// Swaps the roles of a voter and a caught-up learner in one joint change, or finishes that swap.
    ///
    /// # Errors
    /// As the variants of [`ChangeMembersError`] say.
    ///
    /// # Cancel safety
    /// Dropping the future can leave the joint configuration in place; see
    /// [`RaftNode::unfinished_vote_move`].
    pub async fn move_vote(&self, from: NodeId, to: NodeId) -> Result<(), ChangeMembersError> {
        let _turn = self.inner.replacing.lock().await;
        let (members, mut swap) = (self.members(), Vec::new());
        if self.unfinished_vote_move() != Some((from, to)) {
            if self.voter_sets().len() > 1 || !members.voters.contains(&from) {
                return Err(ChangeMembersError::Busy("the voters are changing".to_owned()));
            }
            self.check_caught_up(to).await?;
            self.check_quorum(Some(from), Some(to)).await?;
            swap = self.member_with_disk(&members, to).await?;
        }
        swap.push(ChangeMembers::AddVoterIds(BTreeSet::from([to.0])));
        swap.push(ChangeMembers::RemoveVoters(BTreeSet::from([from.0])));
        self.change(ChangeMembers::Batch(swap)).await
    }

    /// Returns the old and the new voter if the membership is in the joint step of a swap.
    pub fn unfinished_vote_move(&self) -> Option<(NodeId, NodeId)> {
        let [old, new] = <[_; 2]>::try_from(self.voter_sets()).ok()?;
        let only = |one: &BTreeSet<u64>, other| match Vec::from_iter(one.difference(other))[..] {
            [node] => Some(NodeId(*node)),
            _ => None,
        };
        Some((only(&old, &new)?, only(&new, &old)?))
    }

    /// Returns one set of voters, or two during a joint change.
    fn voter_sets(&self) -> Vec<BTreeSet<u64>> {
        let metrics = self.inner.raft.metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }
}
