//! The port for Raft membership changes.
//!
//! `PeerService` calls it, and the Raft node implements it. It works only on the leader.

use atelier_state::roster::NodeId;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;

/// A membership change or a leadership transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner at an address.
    AddLearner(NodeId, String),
    /// Makes a learner a voter.
    Promote(NodeId),
    /// Removes a member.
    Remove(NodeId),
    /// Makes a voter a learner.
    Demote(NodeId),
    /// Replaces the first node with the second.
    Replace(NodeId, NodeId),
    /// Transfers leadership to a node, or else to the most up-to-date voter, avoiding the set.
    Transfer(Option<NodeId>, BTreeSet<NodeId>),
}

impl Change {
    /// Returns the node that may lose a vote, and the one that may get one.
    pub fn votes(&self) -> (Option<NodeId>, Option<NodeId>) {
        match *self {
            Change::Promote(comes) => (None, Some(comes)),
            Change::Remove(leaves) | Change::Demote(leaves) => (Some(leaves), None),
            Change::Replace(leaves, comes) => (Some(leaves), Some(comes)),
            Change::AddLearner(..) | Change::Transfer(..) => (None, None),
        }
    }
}

/// The checks that a change must pass.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Guards {
    /// A majority of the voters must respond, before the change and after it.
    pub needs_quorum: bool,
    /// The number of voters must not become two.
    pub refuses_two_voters: bool,
    /// These nodes have taken over the data of one that leaves, and must still be members.
    pub staying: BTreeSet<NodeId>,
}

impl Guards {
    /// Returns the checks of a request. A forced one has none.
    pub fn new(force: bool, accepts_two_voters: bool) -> Guards {
        let refuses_two_voters = !force && !accepts_two_voters;
        Guards { needs_quorum: !force, refuses_two_voters, staying: BTreeSet::new() }
    }
}

/// Changes the voters and learners.
pub trait Members: Send + Sync + 'static {
    /// Checks that a quorum of the voters responds, both before and after a change.
    ///
    /// # Errors
    /// [`MembersError::Refused`], with the number of voters that respond.
    fn check_quorum(
        &self,
        leaves: Option<NodeId>,
        comes: Option<NodeId>,
    ) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Adds a learner, which replicates the log but does not vote.
    ///
    /// # Errors
    /// See [`MembersError`].
    fn add_learner(&self, node: NodeId, address: String)
    -> BoxFuture<'_, Result<(), MembersError>>;

    /// Promotes a learner that has caught up to a voter.
    ///
    /// # Errors
    /// See [`MembersError`].
    fn promote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Removes a member.
    ///
    /// # Errors
    /// See [`MembersError`].
    fn remove(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Demotes a voter to a learner.
    ///
    /// # Errors
    /// See [`MembersError`].
    fn demote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Replaces a voter with a learner that has caught up, in one change.
    ///
    /// # Errors
    /// See [`MembersError`].
    fn replace(&self, leaves: NodeId, comes: NodeId) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Transfers leadership and waits until the target leads. The default target is the most
    /// up-to-date voter, preferably not in `avoided`.
    ///
    /// # Errors
    /// See [`MembersError`].
    fn transfer(
        &self,
        to: Option<NodeId>,
        avoided: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Checks a change and makes it.
    ///
    /// The default checks only the quorum, and takes no lock. An implementation with concurrent
    /// callers must override it, so that no other change comes between the checks and this one.
    ///
    /// # Errors
    /// See [`MembersError`].
    fn change_guarded(
        &self,
        change: Change,
        guards: Guards,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            let (leaves, comes) = change.votes();
            if guards.needs_quorum && (leaves, comes) != (None, None) {
                self.check_quorum(leaves, comes).await?;
            }

            match change {
                Change::AddLearner(node, address) => self.add_learner(node, address).await,
                Change::Promote(node) => self.promote(node).await,
                Change::Remove(node) => self.remove(node).await,
                Change::Demote(node) => self.demote(node).await,
                Change::Replace(leaves, comes) => self.replace(leaves, comes).await,
                Change::Transfer(to, avoided) => self.transfer(to, avoided).await,
            }
        })
    }
}

impl dyn Members {
    /// Makes a change. Unless forced, it is refused if too few voters respond: it would stay
    /// uncommitted and block every later write.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub async fn change(&self, change: Change, force: bool) -> Result<(), MembersError> {
        self.change_guarded(change, Guards::new(force, true)).await
    }
}

/// Why the membership was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// This node is not the leader; retry on the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader and its address, if known.
        leader: Option<(NodeId, String)>,
    },
    /// The change cannot be made now; the text says why.
    #[error("{0}")]
    Refused(String),
    /// The learner lags too far; retry when it has caught up.
    #[error("{0}")]
    Behind(String),
    /// The change may still take effect; check the membership before a retry.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}
