//! The port for Raft membership changes.
//!
//! Owns the port that `PeerService` calls and the Raft node implements. Works on the leader only.

use atelier_state::roster::NodeId;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;

/// A change of the membership, or of who leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Lets a node at an address replicate the log.
    AddLearner(NodeId, String),
    /// Gives a learner a vote.
    Promote(NodeId),
    /// Takes a node out.
    Remove(NodeId),
    /// Takes a voter's vote.
    Demote(NodeId),
    /// Who leaves, and who comes.
    Replace(NodeId, NodeId),
    /// To whom, else to whoever has come furthest beside those who should not lead.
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Guards {
    /// A majority of the voters must respond, before the change and after it.
    pub needs_quorum: bool,
    /// The number of voters must not become two.
    pub refuses_two_voters: bool,
}

impl Guards {
    /// Returns the checks of a request. A forced one has none.
    pub fn new(force: bool, accepts_two_voters: bool) -> Guards {
        Guards { needs_quorum: !force, refuses_two_voters: !force && !accepts_two_voters }
    }
}

/// Changes who replicates and who votes.
pub trait Members: Send + Sync + 'static {
    /// Makes sure that the voters who answer are enough to agree upon a change, and upon anything after it.
    ///
    /// # Errors
    /// [`MembersError::Refused`] with the numbers.
    fn check_quorum(
        &self,
        leaves: Option<NodeId>,
        comes: Option<NodeId>,
    ) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Lets a node replicate the log without a vote.
    ///
    /// # Errors
    /// As [`MembersError`] tells.
    fn add_learner(&self, node: NodeId, address: String)
    -> BoxFuture<'_, Result<(), MembersError>>;

    /// Gives a learner that has caught up a vote.
    ///
    /// # Errors
    /// As [`MembersError`] tells.
    fn promote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Takes a node out of the membership.
    ///
    /// # Errors
    /// As [`MembersError`] tells.
    fn remove(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Takes a voter's vote away and lets it go on as a learner.
    ///
    /// # Errors
    /// As [`MembersError`] tells.
    fn demote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Puts a learner that has caught up into a voter's place, by one change.
    ///
    /// # Errors
    /// As [`MembersError`] tells.
    fn replace(&self, leaves: NodeId, comes: NodeId) -> BoxFuture<'_, Result<(), MembersError>>;

    /// Hands the lead to a voter, or to whoever has come furthest beside those who are avoided, and waits until it
    /// leads.
    ///
    /// # Errors
    /// As [`MembersError`] tells.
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
    /// Makes a change. Unless it is forced, it is refused if too few voters respond: it would wait in
    /// the log, and every later write behind it.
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
    /// Another node leads; ask it.
    #[error("this node is not the leader")]
    NotLeader {
        /// Who leads, where known, and where it listens.
        leader: Option<(NodeId, String)>,
    },
    /// The change cannot be made now; the text says what was expected and what is.
    #[error("{0}")]
    Refused(String),
    /// The newcomer has not come far enough; ask again when it has.
    #[error("{0}")]
    Behind(String),
    /// The change may or may not take place; look at the membership before a repeat.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}
