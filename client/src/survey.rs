//! Asks every peer how it is, and puts the answers side by side.

use std::time::Duration;

use atelier_proto::client::v1 as wire;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::client::{Client, response_from};
use crate::convert;
use crate::error::{Error, Tried};
use crate::leader_check::unconfirmed;
use crate::pool::Endpoint;
use crate::types::{Member, NodeId, Status};

/// A peer that is well answers a status in a millisecond; more than this is an answer as well.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The response from one address.
#[derive(Debug)]
pub struct Answer {
    /// The address.
    pub address: String,
    /// Its status, or the error.
    pub status: Result<Status, Error>,
}

/// The responses of all nodes.
#[derive(Debug)]
pub struct Survey {
    /// One for each address asked, given endpoints first, then members learned from them.
    pub answers: Vec<Answer>,
    /// The members, from the node with the newest state; empty if none responded. Liveness is the
    /// leader's view. Without a confirmed leader, the nodes that responded count as alive, and none
    /// is marked as the leader.
    pub members: Vec<Member>,
}

impl Survey {
    /// Returns the status of each node that responded.
    pub fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.answers.iter().filter_map(|answer| answer.status.as_ref().ok())
    }

    /// Returns one node's status, if it responded.
    pub fn of(&self, node: NodeId) -> Option<&Status> {
        self.statuses().find(|status| status.node == node)
    }

    /// Returns the leader, if it has a quorum. A dead leader that the other nodes still name does
    /// not count.
    pub fn leader(&self) -> Option<NodeId> {
        self.members.iter().find(|member| member.leader).map(|member| member.node)
    }

    /// Returns whether nodes at the same applied index have the same state; `None` if no two are at
    /// the same index.
    pub fn consistent(&self) -> Option<bool> {
        let all: Vec<_> = self.statuses().filter(|one| !one.state_digest.is_empty()).collect();
        let mut verdict = None;
        for (at, one) in all.iter().enumerate() {
            for other in &all[at + 1..] {
                if one.node != other.node && one.applied_index == other.applied_index {
                    let equal = one.state_digest == other.state_digest;
                    verdict = Some(verdict.unwrap_or(true) && equal);
                }
            }
        }
        verdict
    }
}

impl Client {
    /// Asks every endpoint that this client knows, and every member that they name, except
    /// ephemeral workers.
    ///
    /// Never fails: an unresponsive node is reported as an error in its entry.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn survey(&self) -> Survey {
        let mut answers =
            join_all(self.pool().endpoints().iter().map(|endpoint| self.ask(endpoint))).await;
        let members = members_of(&answers);
        // By id and not by address: an endpoint may go by another name than its member does.
        let answered: Vec<NodeId> = answers
            .iter()
            .filter_map(|answer| answer.status.as_ref().ok())
            .map(|status| status.node)
            .collect();
        let rest: Vec<Endpoint> = members
            .iter()
            .filter(|member| !member.is_ephemeral() && !answered.contains(&member.node))
            .filter_map(|member| self.pool().learn(&member.address))
            .filter(|endpoint| answers.iter().all(|answer| answer.address != endpoint.address))
            .collect();
        answers.extend(join_all(rest.iter().map(|endpoint| self.ask(endpoint))).await);
        // Whoever was named may know more than the one who named him, who may be cut off.
        let members = self.asked_again(&answers).await.unwrap_or_else(|| members_of(&answers));
        let members = match unconfirmed(&members) {
            Some(_) => as_answered(members, &answers),
            None => members,
        };
        Survey { answers, members }
    }

    /// Who the members are and who of them is alive, as the leader says now, where somebody was waited for in vain: what
    /// it said before is as old as that wait, and it may have lost its quorum by then.
    async fn asked_again(&self, answers: &[Answer]) -> Option<Vec<Member>> {
        answers.iter().find(|answer| answer.status.is_err())?;
        let leads =
            |answer: &&Answer| matches!(&answer.status, Ok(one) if one.leader == Some(one.node));
        // One that was cut off believes it for a while.
        let term = |answer: &&Answer| answer.status.as_ref().map_or(0, |status| status.term);
        let leader = answers.iter().filter(leads).max_by_key(term)?;
        let endpoint = self.pool().learn(&leader.address)?;
        Some(self.ask(&endpoint).await.status.ok()?.members)
    }

    /// Asks one peer. Whether it answers is booked: calls that come after know whom to leave alone.
    pub(crate) async fn ask(&self, endpoint: &Endpoint) -> Answer {
        let address = endpoint.address.clone();
        let mut rpc = Self::rpc(endpoint);
        let patience = ANSWER_TIMEOUT.min(self.options().deadline);
        let sent = rpc.status(wire::StatusRequest {});
        let failure = match response_from(endpoint, patience, sent).await {
            Ok(reply) => {
                self.pool().seen(&address, Instant::now());
                return Answer { address, status: convert::status(reply) };
            }
            Err(failure) => failure,
        };
        if failure.is_denial() {
            return Answer { address, status: Err(failure.into_error()) };
        }
        self.book(&failure);
        let tried = vec![Tried { address: address.clone(), why: failure.message }];
        Answer { address, status: Err(Error::Unavailable { tried, leader: failure.leader }) }
    }
}

/// The members, as whoever has come furthest knows them. Who is alive is the leader's opinion, so its own account is worth
/// most.
fn members_of(answers: &[Answer]) -> Vec<Member> {
    let statuses = answers.iter().filter_map(|answer| answer.status.as_ref().ok());
    let newest = statuses.max_by_key(|status| {
        (status.term, status.leader == Some(status.node), status.applied_index)
    });
    newest.map(|status| status.members.clone()).unwrap_or_default()
}

/// What is known of members while nobody has an opinion of them: who answers, and takes part.
fn as_answered(mut members: Vec<Member>, answers: &[Answer]) -> Vec<Member> {
    for member in &mut members {
        let is_it = |answer: &Answer| matches!(&answer.status, Ok(one) if one.node == member.node && !one.stopped);
        member.alive = answers.iter().any(is_it);
        member.leader = false;
    }
    members
}
