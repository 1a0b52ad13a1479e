//! The checks before a change of the membership.

use super::error::ChangeMembersError;
use crate::node::RaftNode;
use atelier_state::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Between two checks whether members have responded.
const PAUSE: Duration = Duration::from_millis(5);
/// The entries that a learner may lack when it gets a vote. With more, commits would wait for it.
const PROMOTE_ENTRIES_BEHIND_MAX: u64 = 1_000;

impl RaftNode {
    /// Checks that a majority of the voters responds, before a change of votes and after it.
    ///
    /// A new leader has had no responses yet, so this waits for one election timeout.
    ///
    /// # Errors
    /// [`ChangeMembersError::NoQuorum`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn check_quorum(
        &self,
        leaves: Option<NodeId>,
        comes: Option<NodeId>,
    ) -> Result<(), ChangeMembersError> {
        let deadline = self.after_election_timeout();
        // The removal of the last voter has a refusal of its own.
        let after = self.voters_after(leaves, comes).filter(|after| !after.is_empty());
        let Some(after) = after else { return Ok(()) };
        let mut sets = self.inner.changes.voter_sets();
        sets.push(after);

        loop {
            let mut silent = self.silent();
            silent.remove(&self.inner.options.node);
            match sets.iter().find_map(|voters| missing_quorum(voters, &silent)) {
                Some(_) if Instant::now() < deadline => sleep(PAUSE).await,
                Some(error) => return Err(error),
                None => return Ok(()),
            }
        }
    }

    /// Returns the voters after a change; `None` if it changes no vote.
    pub(crate) fn voters_after(
        &self,
        leaves: Option<NodeId>,
        comes: Option<NodeId>,
    ) -> Option<BTreeSet<NodeId>> {
        let before = self.members().voters;
        let mut after = before.clone();
        after.extend(comes);
        after.retain(|node| Some(*node) != leaves);
        (after != before).then_some(after)
    }

    /// Checks that a learner has nearly the whole log.
    ///
    /// After an election or a snapshot its position is unknown, so this waits for one election timeout.
    pub(super) async fn check_caught_up(&self, node: NodeId) -> Result<(), ChangeMembersError> {
        let deadline = self.after_election_timeout();
        loop {
            let members = self.members();
            if !members.is_leader {
                return Err(ChangeMembersError::NotLeader { leader: None });
            }
            if !members.learners.contains(&node) {
                return Err(ChangeMembersError::UnknownNode(node));
            }

            let matched = members.matched.get(&node).map_or(0, |index| index.0);
            let entries = members.last_log.0.saturating_sub(matched);
            match matched {
                0 if Instant::now() < deadline => sleep(PAUSE).await,
                1.. if entries <= PROMOTE_ENTRIES_BEHIND_MAX => return Ok(()),
                _ => return Err(ChangeMembersError::Behind { node, entries }),
            }
        }
    }

    fn after_election_timeout(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.inner.options.election_ms_max)
    }
}

/// Returns the refusal for a set of voters of which no majority responds.
fn missing_quorum(
    voters: &BTreeSet<NodeId>,
    silent: &BTreeSet<NodeId>,
) -> Option<ChangeMembersError> {
    let silent: Vec<NodeId> = voters.intersection(silent).copied().collect();
    let (answer, voters) = (voters.len() - silent.len(), voters.len());
    (answer <= voters / 2).then_some(ChangeMembersError::NoQuorum { answer, voters, silent })
}
