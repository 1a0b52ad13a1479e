//! Admin operations: membership changes, leadership transfer, snapshots, backups and state digests.

use super::Members;
use crate::error::{behind_for_clients, unavailable};
use crate::messages::errors;
use crate::{CATCH_UP_MAX, RequestContext, convert};
use atelier_ports::RaftStatus;
use atelier_ports::members::{Change, Guards};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::command::SetNode;
use atelier_state::{Author, Command, LogIndex, NodeId};
use std::time::Duration;
use tonic::{Code, Status};

/// Between two questions whether a newcomer has caught up.
const CATCH_UP_POLL: Duration = Duration::from_millis(200);
/// For the trail's record of what needs no leader, and is wanted most where there is none.
pub(crate) const RECORD_MAX: Duration = Duration::from_secs(2);

impl Members {
    /// Makes a voter a learner.
    pub(crate) async fn demote_member(
        &self,
        context: &RequestContext,
        request: wire::DemoteMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.replica.author(context, request.author.clone())?;
        let operation = async {
            let deadline = context.deadline;
            let node = convert::node(request.node)?;
            self.replica.confirm_caller(deadline).await?;
            self.check_permanent(node)?;
            let guards = Guards::new(request.force, request.accept_two_voters);
            self.check_pair(&guards, deadline, |voters| voters.remove(&node)).await?;
            let is_repeat = !self.replica.raft_status().voters.contains(&node);
            let change = Change::Demote(node);
            let change = self.replica.leader.change_guarded(&change, &guards, deadline);
            match is_repeat {
                true => change.await?,
                false => {
                    let act = format!("take the vote of node {node}");
                    self.replica.recorded(act, (author, deadline), change).await?;
                }
            }
            tracing::info!(node = node.0, "voter demoted");
            self.member_once(node, |status| !status.voters.contains(&node)).await
        };
        self.requests.measured(context, rpc::DEMOTE_MEMBER, operation).await
    }

    /// Replaces a member with a new one.
    pub(crate) async fn replace_member(
        &self,
        context: &RequestContext,
        request: wire::ReplaceMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.replica.author(context, request.author.clone())?;
        let operation = async {
            let deadline = context.deadline;
            let leaves = convert::node(request.node)?;
            self.replica.confirm_caller(deadline).await?;
            self.check_permanent(leaves)?;
            self.check_permanent(NodeId(request.comes))?;
            let comes = match request.comes {
                0 => self.newcomer(leaves, &request.address, author.clone(), deadline).await?,
                comes => convert::node(comes)?,
            };
            let is_repeat = self.replica.raft_status().voters.contains(&comes);
            let gives_a_vote = !self.replica.raft_status().learners.contains(&leaves);
            let begun = self.clock.now();
            let mut departure = self.begin_departure(leaves, deadline);
            let mut guards = Guards::new(request.force, true);
            if !request.force && !request.skip_hand_over {
                guards.staying =
                    self.hand_over(&mut departure, Some(comes), &author, deadline).await?;
            }
            self.inherit_labels(leaves, comes, &author, deadline).await?;
            let change = Change::Replace(leaves, comes);
            let replace = async {
                loop {
                    let left = deadline.saturating_sub(self.clock.now().saturating_sub(begun));
                    match self.replica.leader.change_guarded(&change, &guards, left).await {
                        // A newcomer that has only been added needs time.
                        Err(status)
                            if status.code() == Code::OutOfRange && left > CATCH_UP_POLL =>
                        {
                            self.clock.sleep(CATCH_UP_POLL).await;
                        }
                        other => break other.map_err(behind_for_clients),
                    }
                }
            };
            match is_repeat {
                true => replace.await?,
                false => {
                    let act = format!("put node {comes} into the place of node {leaves}");
                    self.replica.recorded(act, (author.clone(), deadline), replace).await?;
                }
            }
            self.forget_node(leaves, author, deadline).await?;
            tracing::info!(leaves = leaves.0, comes = comes.0, "member replaced");
            self.member_once(comes, |status| !gives_a_vote || status.voters.contains(&comes)).await
        };
        self.requests.measured(context, rpc::REPLACE_MEMBER, operation).await
    }

    /// Replaces a member with this node, as `ReplaceMember` does. Returns false, and changes nothing,
    /// if that member is alive at another address.
    pub async fn take_place_of_lost(&self, member: NodeId) -> Result<bool, Status> {
        let RaftStatus { node, addresses, .. } = self.replica.raft_status();
        let opinions = self.replica.leader.opinions(self.replica.opinions_max).await?;
        let is_alive = opinions.get(&member).is_some_and(|it| it.alive);
        if is_alive && addresses.get(&member) != addresses.get(&node) {
            return Ok(false);
        }

        let comes = node.0;
        let (who, why) = (format!("node {comes}"), "node configuration".to_owned());
        let author = Some(wire::Author { who, why, at_ms: 0 });
        let request =
            wire::ReplaceMemberRequest { node: member.0, comes, author, ..Default::default() };
        self.replace_member(&RequestContext::new(Default::default()), request).await.map(|_| true)
    }

    /// Gives a replacement the labels of the member that it replaces, where it has none of its own.
    async fn inherit_labels(
        &self,
        leaves: NodeId,
        node: NodeId,
        author: &Author,
        deadline: Duration,
    ) -> Result<(), Status> {
        self.replica.catch_up_briefly().await;
        let state = self.replica.state();
        let (Some(old), Some(new)) = (state.node(leaves), state.node(node)) else { return Ok(()) };
        let mut labels_set = old.labels.clone();
        labels_set.retain(|label, _| !new.labels.contains_key(label));
        let is_skipped = atelier_state::mutants::FeatureBug::ReplacementLosesRegion.is_on();
        if labels_set.is_empty() || is_skipped {
            return Ok(());
        }
        let (author, labels_removed) = (author.clone(), Vec::new());
        let set = SetNode { node, draining: None, labels_set, labels_removed, author };
        self.replica
            .propose(Command::SetNode(set), deadline, &format!("node {node}"))
            .await
            .map(drop)
    }

    /// Who comes into a member's place. The peer may be the same with an empty directory, at the same address.
    async fn newcomer(
        &self,
        leaves: NodeId,
        address: &str,
        author: Author,
        deadline: Duration,
    ) -> Result<NodeId, Status> {
        let status = self.replica.raft_status();
        let mut others = status.addresses.iter().filter(|(node, _)| **node != leaves);
        match others.find(|(_, known)| *known == address) {
            Some((node, _)) => Ok(*node),
            None => Ok(NodeId(self.add_new_member(address, author, deadline).await?.node)),
        }
    }

    /// Drains or resumes a member, or changes its labels.
    pub async fn change_member(
        &self,
        context: &RequestContext,
        request: wire::SetMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.replica.author(context, request.author.clone())?;
        let operation = async {
            let deadline = context.deadline;
            let node = convert::node(request.node)?;
            let status = self.replica.raft_status();
            let is_member = status.voters.contains(&node) || status.learners.contains(&node);
            if !is_member && !self.replica.state().is_ephemeral(node) {
                return Err(errors::member_not_found(node).status(Code::NotFound));
            }
            convert::labels(&request.labels_set)?;
            let command = Command::SetNode(SetNode {
                node,
                draining: request.draining,
                labels_set: request.labels_set.into_iter().collect(),
                labels_removed: request.labels_removed,
                author,
            });
            let what = format!("node {node}");
            let (index, _) = self.replica.propose(command, deadline, &what).await?;
            self.replica.show(index, &what).await?;
            tracing::info!(node = node.0, draining = request.draining, "member changed");
            self.member_once(node, |_| true).await
        };
        self.requests.measured(context, rpc::SET_MEMBER, operation).await
    }

    /// Transfers leadership to node `to`, or to the most up-to-date voter if that is 0.
    pub async fn transfer_leadership(
        &self,
        context: &RequestContext,
        to: u64,
        author: Option<wire::Author>,
    ) -> Result<wire::TransferLeaderReply, Status> {
        let author = self.replica.author(context, author)?;
        let operation = async {
            let deadline = context.deadline;
            self.replica.confirm_caller(deadline).await?;
            self.check_permanent(NodeId(to))?;
            let before = self.replica.raft_status().leader;
            let to = (to != 0).then_some(NodeId(to));
            if to.is_none() || to != before {
                let change = Change::Transfer(to, self.replica.view().unfit_to_lead());
                self.replica.leader.change(&change, false, deadline).await.map_err(|status| {
                    match status.code() {
                        Code::FailedPrecondition => errors::transfer_refused(status.message())
                            .status(Code::FailedPrecondition),
                        _ => status,
                    }
                })?;
            }
            let leads = |status: &RaftStatus| match to {
                Some(to) => status.leader == Some(to),
                None => status.leader.is_some() && status.leader != before,
            };
            let mut status = self.replica.log.status();
            self.clock.timeout(CATCH_UP_MAX, status.wait_for(leads)).await;
            let leader = self.replica.raft_status().leader;
            if let Some(leader) = leader.filter(|_| leader != before) {
                let mut record = self.replica.record(author, deadline);
                record.act = Some(format!("hand the lead to node {leader}"));
                record.end().await;
            }
            let leader = leader.map_or(0, |leader| leader.0);
            Ok(wire::TransferLeaderReply { leader })
        };
        self.requests.measured(context, rpc::TRANSFER_LEADER, operation).await
    }

    /// Takes a snapshot on this node.
    pub(crate) async fn take_snapshot(
        &self,
        context: &RequestContext,
    ) -> Result<wire::TakeSnapshotReply, Status> {
        let author = self.replica.author(context, None)?;
        let operation = async {
            let node = self.replica.raft_status().node;
            let act = format!("take a snapshot at node {node}");
            let taken = async {
                let taken = self.upkeep.take_snapshot().await;
                taken.map_err(|why| unavailable(errors::snapshot_failed(why), None))
            };
            let (log_index, bytes) =
                self.replica.recorded(act, (author, RECORD_MAX), taken).await?;
            tracing::info!(index = log_index.0, bytes, "snapshot taken on demand");
            Ok(wire::TakeSnapshotReply { log_index: log_index.0, bytes })
        };
        self.requests.measured(context, rpc::TAKE_SNAPSHOT, operation).await
    }

    /// Appends a mark to the log, at which every node keeps its state for comparison.
    pub(crate) async fn place_mark(
        &self,
        context: &RequestContext,
    ) -> Result<wire::PlaceMarkReply, Status> {
        let operation = async {
            let (index, _) =
                self.replica.propose(Command::Mark, context.deadline, "the mark").await?;
            Ok(wire::PlaceMarkReply { log_index: index.0 })
        };
        self.requests.measured(context, rpc::PLACE_MARK, operation).await
    }

    /// Returns the digest of this node's state at a mark.
    pub(crate) async fn digest_at(
        &self,
        context: &RequestContext,
        log_index: u64,
    ) -> Result<wire::DigestAtReply, Status> {
        let operation = async {
            let deadline = context.deadline;
            let index = LogIndex(log_index);
            let mut view = self.replica.watch();
            let reached =
                matches!(self.clock.timeout(deadline, view.reached(index)).await, Some(Ok(())));
            let applied = self.replica.view().applied.0;
            if !reached {
                return Err(unavailable(errors::node_lagging(applied, log_index), None));
            }
            let Some(state) = self.upkeep.marked(index) else {
                return Err(errors::mark_not_kept(log_index).status(Code::NotFound));
            };
            let digest = crate::beside(move || state.digest()).await?;
            let node = self.replica.raft_status().node.0;
            Ok(wire::DigestAtReply { node, state_digest: digest.to_string() })
        };
        self.requests.measured(context, rpc::DIGEST_AT, operation).await
    }
}
