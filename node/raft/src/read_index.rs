//! ReadIndex: the leader confirms its leadership with a majority, then returns the index to read
//! at.
//!
//! openraft's own would do, but for one case of 0.10.0-alpha.37: it takes a late acknowledgement of an entry for one of
//! a later message that ends at the same entry, so a leader that was cut off and replaced may count as confirmed. Votes
//! say it plainly, and asking for them by a pre-vote changes nothing: whoever leads after this node has a majority's.

use super::network::NetworkFactory;
use super::types::{Raft, Vote};
use atelier_state::LogIndex;
use atelier_state::mutants::{self, Mutant};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// For a voter's answer; who is silent for longer does not confirm.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// What a read asks.
pub(super) struct ReadIndex {
    raft: Raft,
    // With lines of its own, which live where reads are asked for.
    network: Mutex<NetworkFactory>,
}

impl ReadIndex {
    pub(super) fn new(raft: Raft, network: NetworkFactory) -> ReadIndex {
        ReadIndex { raft, network: Mutex::new(network) }
    }

    /// Returns the index up to which everything is that anybody was told of before the question.
    ///
    /// # Errors
    /// Why this node does not know it: it does not lead, or no majority confirms it in time.
    pub(super) async fn get(&self) -> Result<LogIndex, String> {
        // Before the index: one of a later leadership of this node is as good.
        let vote = self.raft.metrics().borrow_watched().vote;
        let index = self.raft.get_read_log_id(ReadPolicy::LeaseRead).await;
        let (index, _) = index.map_err(|error| error.to_string())?;
        // The others may have ended the lease (`succession`).
        if mutants::is(Mutant::LeaseBelieved) || self.is_confirmed(vote).await {
            return Ok(LogIndex(index.index()));
        }
        Err("no majority of the voters confirms that this node is the leader".to_owned())
    }

    /// Whether a majority has voted for nobody after this leader.
    async fn is_confirmed(&self, vote: Vote) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let mut following = BTreeSet::from([metrics.id]);
        let mut answers: FuturesUnordered<_> = {
            let mut network = self.network.lock().unwrap_or_else(PoisonError::into_inner);
            let others = membership.voter_ids().filter(|voter| *voter != metrics.id);
            let others = others.filter_map(|voter| Some((voter, membership.get_node(&voter)?)));
            let asked = others.map(|(voter, member)| {
                let asked = network.voter(voter, member).voted(vote, ANSWER_MAX);
                async move { (voter, asked.await) }
            });
            asked.collect()
        };
        let is_majority = |following: &BTreeSet<u64>| {
            let mut configs = membership.get_joint_config().iter();
            configs.all(|voters| 2 * voters.intersection(following).count() > voters.len())
        };
        while !is_majority(&following) {
            let Some((voter, voted)) = answers.next().await else { return false };
            if voted.is_some_and(|voted| voted <= vote) {
                following.insert(voter);
            }
        }
        true
    }
}
