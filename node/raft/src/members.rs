//! Initialises the cluster and changes its membership.
//!
//! Every change goes through the log; openraft takes the joint step between two sets of voters by itself. A change
//! that was interrupted is finished by asking for it again.

use super::disk_identity::{self, DiskReport};
use super::leader_transfer::TransferError;
use super::node::{Inner, RaftNode, leader_of};
use super::status;
use super::types::TypeConfig;
use atelier_ports::RaftStatus;
use atelier_state::NodeId;
use atelier_state::mutants::{self, Mutant};
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Between two questions to a member that has not answered which disk it has.
const ASK_AGAIN_MS: u64 = 200;
/// How often a change is tried while another one is under way; then the caller is told.
const BUSY_ATTEMPTS: u32 = 20;
/// Between two of these attempts.
const BUSY_PAUSE: Duration = Duration::from_millis(50);
/// Between two looks whether members were heard.
const HEARD_PAUSE: Duration = Duration::from_millis(5);
/// Entries that a learner may be behind to be given a vote. With more, commits would wait for it.
const PROMOTE_ENTRIES_BEHIND_MAX: u64 = 1_000;

/// Why a cluster was not initialised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitializeClusterError {
    /// This node is not among the members; initialise on one that is.
    #[error("node {0} is not among the members that it should initialise")]
    NotMember(NodeId),
    /// The cluster was formed before, and this node has forgotten it. The text says what to do.
    #[error("{0}")]
    Emptied(String),
    /// This node takes no part any more.
    #[error("the node stopped participating: {0}")]
    Stopped(String),
}

/// Why the members stayed as they were.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeMembersError {
    /// Another node leads, or none does; ask the one that does.
    #[error("this node is not the leader, so it cannot change the members")]
    NotLeader {
        /// Who leads and where it listens, as far as this node knows.
        leader: Option<(NodeId, String)>,
    },
    /// Without it nobody could decide anything.
    #[error("node {0} is the last voter; promote another one first")]
    LastVoter(NodeId),
    /// Those who answer are too few to agree upon the change, or upon anything after it. The change would wait in the
    /// log, and every later write behind it.
    #[error(
        "{answer} of {voters} voters would respond, and a quorum is {}; first start {}, or remove the members that are permanently lost",
        .voters / 2 + 1, named(.silent)
    )]
    NoQuorum {
        /// How many would answer.
        answer: usize,
        /// How many would vote.
        voters: usize,
        /// Those who would vote and do not answer.
        silent: Vec<NodeId>,
    },
    /// No such member.
    #[error(
        "node {0} is not a member: it was never added, or has left; `atelier member list` shows the members"
    )]
    UnknownNode(NodeId),
    /// The member listens elsewhere. Two processes under one id would split the cluster.
    #[error("node {node} is a member at {found}, not at {asked}; remove it and add a new node id")]
    OtherAddress {
        /// The member.
        node: NodeId,
        /// Where it listens.
        found: String,
        /// Where it was said to listen.
        asked: String,
    },
    /// The node does not answer, so nobody says which disk it would vote with.
    #[error("node {node} at {address} does not respond ({reason}); start it and let it catch up")]
    Silent {
        /// Who should vote.
        node: NodeId,
        /// Where it should listen.
        address: String,
        /// What was heard instead.
        reason: String,
    },
    /// The learner has not come far enough; wait until it has.
    #[error("node {node} is {entries} entries behind; promote it when it has caught up")]
    Behind {
        /// The learner.
        node: NodeId,
        /// How far it is behind.
        entries: u64,
    },
    /// The node that should leave stays in, or the one that should come is not there.
    #[error("node {leaves} cannot be replaced by itself; add the new node first")]
    SameNode {
        /// Both.
        leaves: NodeId,
    },
    /// The node that should come into the place of another has one of its own.
    #[error(
        "node {0} is already a voter, so using it as a replacement would shrink the cluster; add a new node, or remove the one that should leave"
    )]
    Votes(NodeId),
    /// Another change is under way, or the leader is too new; try again shortly.
    #[error("the members cannot be changed right now: {0}; try again")]
    Busy(String),
    /// The outcome is unknown: look at the members, and ask again where they are not as they should be.
    #[error("the outcome is unknown: {0}; check `atelier member list`, then retry")]
    Unknown(String),
    /// This node takes no part any more.
    #[error("the node stopped participating: {0}")]
    Stopped(String),
}

impl RaftNode {
    /// Forms a cluster of these voters. Once, on one node; where there is a cluster already, it does nothing.
    ///
    /// It waits until each of them has answered, so that the membership names the disk of each, and so that a node
    /// whose disk was emptied does not form a second cluster.
    ///
    /// # Errors
    /// As the variants of [`InitializeClusterError`] say.
    ///
    /// # Cancel safety
    /// Dropping the future leaves it open whether the cluster is formed; ask again.
    pub async fn initialize(
        &self,
        members: BTreeMap<NodeId, String>,
    ) -> Result<(), InitializeClusterError> {
        // Who leads may have found this node out first, and then it has stopped for that reason.
        let stopped = |fatal: Fatal<_>| match self.inner.disk.unfit() {
            Some(reason) => InitializeClusterError::Emptied(reason.clone()),
            None => InitializeClusterError::Stopped(fatal.to_string()),
        };
        if self.inner.raft.is_initialized().await.map_err(stopped)? {
            return Ok(());
        }
        let members = self.with_disks(members).await?;
        match self.inner.raft.initialize(members).await {
            // Another one was quicker.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(InitializeError::NotInMembers(_))) => {
                Err(InitializeClusterError::NotMember(self.inner.options.node))
            }
            Err(RaftError::Fatal(fatal)) => Err(stopped(fatal)),
        }
    }

    /// Keeps an empty node from founding or joining a cluster until it restarts. Its status has the reason.
    pub fn stay_out(&self, reason: String) {
        self.inner.disk.stay_out(reason);
    }

    /// Says whether this node belongs to a cluster, or did; yes where it cannot tell.
    pub async fn is_initialized(&self) -> bool {
        self.inner.raft.is_initialized().await.unwrap_or(true)
    }

    /// Asks every member for its disk until all have answered.
    async fn with_disks(
        &self,
        members: BTreeMap<NodeId, String>,
    ) -> Result<BTreeMap<u64, String>, InitializeClusterError> {
        let Inner { dial, disk: own, options, .. } = &*self.inner;
        let mut found = BTreeMap::new();
        let mut silent = BTreeSet::new();
        for (node, address) in members {
            let mut report =
                Ok(DiskReport { id: Some(own.id), blank: true, ..DiskReport::default() });
            if node != options.node {
                report =
                    disk_identity::ask(dial.as_ref(), &options.cluster, node.0, &address).await;
            }
            while let Err(silence) = report {
                if silent.insert(node) {
                    let (node, at, reason) = (node.0, &address, silence.message());
                    tracing::info!(node, at, reason, "waits for a member to form the cluster");
                }
                if let Some(reason) = own.unfit() {
                    return Err(InitializeClusterError::Emptied(reason.clone()));
                }
                tokio::time::sleep(Duration::from_millis(ASK_AGAIN_MS)).await;
                report =
                    disk_identity::ask(dial.as_ref(), &options.cluster, node.0, &address).await;
            }
            match report {
                Ok(report) if report.blank => {
                    found.insert(node.0, disk_identity::member(&address, report.id));
                }
                _ => {
                    let reason = own.was_emptied(&format!("node {} holds its log", node.0));
                    return Err(InitializeClusterError::Emptied(reason));
                }
            }
        }
        Ok(found)
    }

    /// Adds a node that follows and does not vote. A member is left as it is.
    ///
    /// # Errors
    /// As the variants of [`ChangeMembersError`] say.
    ///
    /// # Cancel safety
    /// Dropping the future leaves it open whether the change is made; ask again.
    pub async fn add_learner(
        &self,
        node: NodeId,
        address: String,
    ) -> Result<(), ChangeMembersError> {
        if let Some(found) = self.members().addresses.remove(&node) {
            if found == address {
                return Ok(());
            }
            return Err(ChangeMembersError::OtherAddress { node, found, asked: address });
        }
        // It may not run yet, so it is asked for its disk when it is promoted.
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(node.0, address)]))).await
    }

    /// Makes a learner a voter, if it has caught up: one that lags would hold commits up. The disk that it has now
    /// becomes the one that it votes with.
    ///
    /// # Errors
    /// As the variants of [`ChangeMembersError`] say.
    ///
    /// # Cancel safety
    /// As [`RaftNode::add_learner`].
    pub async fn promote(&self, node: NodeId) -> Result<(), ChangeMembersError> {
        let members = self.members();
        if members.is_leader && members.voters.contains(&node) {
            return Ok(());
        }
        self.check_caught_up(node).await?;
        let mut change = self.member_with_disk(&members, node).await?;
        change.push(ChangeMembers::AddVoterIds(BTreeSet::from([node.0])));
        self.change(ChangeMembers::Batch(change)).await
    }

    /// Asks a learner for its disk, and gives the change by which the membership names it. Another node than the
    /// leader has nothing to ask: its change is refused, and the refusal names the leader.
    pub(super) async fn member_with_disk(
        &self,
        members: &RaftStatus,
        node: NodeId,
    ) -> Result<Vec<ChangeMembers<u64, String>>, ChangeMembersError> {
        let known = members.addresses.get(&node).filter(|_| members.is_leader);
        let Some(address) = known else { return Ok(Vec::new()) };
        let Inner { dial, options, disks, .. } = &*self.inner;
        let report = disk_identity::ask(dial.as_ref(), &options.cluster, node.0, address).await;
        let report = report.map_err(|silence| {
            let (address, reason) = (address.clone(), silence.message().to_owned());
            ChangeMembersError::Silent { node, address, reason }
        })?;
        disks.learn(node.0, report.id);
        let member = BTreeMap::from([(node.0, disk_identity::member(address, report.id))]);
        Ok(vec![ChangeMembers::SetNodes(member)])
    }

    /// Takes a voter's vote away; it goes on as a learner. A leader hands the lead over first, and its successor
    /// is to be asked.
    ///
    /// # Errors
    /// As the variants of [`ChangeMembersError`] say.
    ///
    /// # Cancel safety
    /// As [`RaftNode::add_learner`].
    pub async fn demote(&self, node: NodeId) -> Result<(), ChangeMembersError> {
        let members = self.members();
        if members.is_leader && !members.voters.contains(&node) {
            let known = members.learners.contains(&node);
            return if known { Ok(()) } else { Err(ChangeMembersError::UnknownNode(node)) };
        }
        self.let_go(&members, node).await?;
        self.change(ChangeMembers::RemoveVoters(BTreeSet::from([node.0]))).await
    }

    /// Puts a learner that has caught up into a voter's place by one joint change: at no moment is the cluster
    /// smaller than before or after.
    ///
    /// # Errors
    /// As the variants of [`ChangeMembersError`] say.
    ///
    /// # Cancel safety
    /// As [`RaftNode::add_learner`].
    pub async fn replace(&self, leaves: NodeId, comes: NodeId) -> Result<(), ChangeMembersError> {
        if leaves == comes {
            return Err(ChangeMembersError::SameNode { leaves });
        }
        let _turn = self.inner.replacing.lock().await;
        let members = self.members();
        if members.is_leader && members.voters.contains(&comes) {
            return match self.newest_voters().contains(&leaves) {
                true => Err(ChangeMembersError::Votes(comes)),
                // An earlier call has done it, or is about to.
                false if members.addresses.contains_key(&leaves) => self.remove(leaves).await,
                false => Ok(()),
            };
        }
        if members.is_leader && members.learners.contains(&leaves) {
            // It had no vote that another one could be given.
            return match members.learners.contains(&comes) {
                true => self.remove(leaves).await,
                false => Err(ChangeMembersError::UnknownNode(comes)),
            };
        }
        self.check_caught_up(comes).await?;
        if !members.voters.contains(&leaves) && members.is_leader {
            return Err(ChangeMembersError::UnknownNode(leaves));
        }
        self.let_go_unless_alone(&members, leaves).await?;
        let mut swap = self.member_with_disk(&members, comes).await?;
        swap.push(ChangeMembers::AddVoterIds(BTreeSet::from([comes.0])));
        swap.push(ChangeMembers::RemoveVoters(BTreeSet::from([leaves.0])));
        self.change(ChangeMembers::Batch(swap)).await?;
        self.change(ChangeMembers::RemoveNodes(BTreeSet::from([leaves.0]))).await
    }

    /// Removes a member for good, be it voter or learner. Its id must not be used again.
    ///
    /// # Errors
    /// As the variants of [`ChangeMembersError`] say.
    ///
    /// # Cancel safety
    /// As [`RaftNode::add_learner`].
    pub async fn remove(&self, node: NodeId) -> Result<(), ChangeMembersError> {
        if mutants::is(Mutant::RemovedMemberCounts) {
            return Ok(());
        }
        let members = self.members();
        let ids = BTreeSet::from([node.0]);
        if members.voters.contains(&node) {
            self.let_go(&members, node).await?;
            self.change(ChangeMembers::RemoveVoters(ids.clone())).await?;
        } else if !members.learners.contains(&node) && members.is_leader {
            return Err(ChangeMembersError::UnknownNode(node));
        }
        self.change(ChangeMembers::RemoveNodes(ids)).await
    }

    /// Makes sure that enough voters answer for a change of votes to be agreed upon, and for whatever comes after it. A
    /// new leader has heard nobody yet, so it is given the time for a heartbeat.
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
        let patience = Duration::from_millis(self.inner.options.election_ms_max);
        let begun = tokio::time::Instant::now();
        let own = self.inner.options.node;
        loop {
            let mut silent = self.silent();
            silent.remove(&own);
            let lacking =
                self.configurations(leaves, comes).iter().find_map(|voters| lacks(voters, &silent));
            match lacking {
                Some(_) if begun.elapsed() < patience => tokio::time::sleep(HEARD_PAUSE).await,
                Some(error) => return Err(error),
                None => return Ok(()),
            }
        }
    }

    /// Makes sure that a learner has nearly all that was written. A leader that has no word from it yet, as just after
    /// an election or a snapshot, is given the time for a heartbeat. Who does not lead does not know.
    pub(super) async fn check_caught_up(&self, node: NodeId) -> Result<(), ChangeMembersError> {
        let patience = Duration::from_millis(self.inner.options.election_ms_max);
        let begun = tokio::time::Instant::now();
        loop {
            let members = self.members();
            if !members.is_leader {
                return Ok(());
            }
            if !members.learners.contains(&node) {
                return Err(ChangeMembersError::UnknownNode(node));
            }
            let matched = members.matched.get(&node).map_or(0, |index| index.0);
            let entries = members.last_log.0.saturating_sub(matched);
            match matched {
                0 if begun.elapsed() < patience => tokio::time::sleep(HEARD_PAUSE).await,
                1.. if entries <= PROMOTE_ENTRIES_BEHIND_MAX => return Ok(()),
                _ => return Err(ChangeMembersError::Behind { node, entries }),
            }
        }
    }

    /// The sets of voters of which each must agree upon a change: those of now and those after it. None where it changes
    /// no vote, and none for the last voter, of which another refusal tells.
    fn configurations(
        &self,
        leaves: Option<NodeId>,
        comes: Option<NodeId>,
    ) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.inner.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.membership().clone();
        let nodes = |ids: &BTreeSet<u64>| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let mut all: Vec<_> = membership.get_joint_config().iter().map(nodes).collect();
        let now: BTreeSet<NodeId> = all.iter().flatten().copied().collect();
        let mut after = now.clone();
        after.extend(comes);
        after.retain(|node| Some(*node) != leaves);
        if after == now || after.is_empty() {
            return Vec::new();
        }
        all.push(after);
        all
    }

    /// Who votes once the change is made that is under way, if there is one.
    fn newest_voters(&self) -> BTreeSet<NodeId> {
        let metrics = self.inner.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.membership().clone();
        let newest = membership.get_joint_config().last().into_iter().flatten();
        newest.copied().map(NodeId).collect()
    }

    /// What Raft knows at this moment: the published status may be behind in counts of entries.
    pub(super) fn members(&self) -> RaftStatus {
        let metrics = self.inner.raft.metrics();
        let current = metrics.borrow_watched();
        status::status_of(&current, &self.inner.options, &self.inner.heard)
    }

    /// Makes sure that a voter can go: it is not the last one, and it does not lead.
    async fn let_go(&self, members: &RaftStatus, node: NodeId) -> Result<(), ChangeMembersError> {
        if members.voters.len() == 1 {
            return Err(ChangeMembersError::LastVoter(node));
        }
        self.let_go_unless_alone(members, node).await
    }

    /// A leader that goes hands the lead over first: clients would wait for an election otherwise.
    async fn let_go_unless_alone(
        &self,
        members: &RaftStatus,
        node: NodeId,
    ) -> Result<(), ChangeMembersError> {
        if !(members.is_leader && members.node == node) || members.voters.len() == 1 {
            return Ok(());
        }
        match self.hand_over(&BTreeSet::new()).await {
            Ok(heir) => {
                let leader = members.addresses.get(&heir).map(|address| (heir, address.clone()));
                Err(ChangeMembersError::NotLeader { leader })
            }
            Err(TransferError::NotLeader) => Err(ChangeMembersError::NotLeader { leader: None }),
            Err(TransferError::Stopped(reason)) => Err(ChangeMembersError::Stopped(reason)),
            Err(error) => Err(ChangeMembersError::Busy(error.to_string())),
        }
    }

    /// Changes the membership. Who loses a vote stays a learner until it is removed by name: openraft would otherwise
    /// drop whoever loses one by the next change, be it of an earlier one that only took a vote and was not finished.
    pub(super) async fn change(
        &self,
        change: ChangeMembers<u64, String>,
    ) -> Result<(), ChangeMembersError> {
        let mut attempts = 1;
        loop {
            let changed = self.inner.raft.change_membership(change.clone(), true).await;
            match changed.map_err(change_error) {
                Ok(_) => return Ok(()),
                // A new leader learns only with its first entry that the last change is agreed upon.
                Err(ChangeMembersError::Busy(_)) if attempts < BUSY_ATTEMPTS => {
                    attempts += 1;
                    tokio::time::sleep(BUSY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Says what a set of voters lacks to agree upon anything.
fn lacks(voters: &BTreeSet<NodeId>, silent: &BTreeSet<NodeId>) -> Option<ChangeMembersError> {
    let silent: Vec<NodeId> = voters.intersection(silent).copied().collect();
    let (answer, voters) = (voters.len() - silent.len(), voters.len());
    (answer <= voters / 2).then_some(ChangeMembersError::NoQuorum { answer, voters, silent })
}

fn named(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

fn change_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ChangeMembersError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ChangeMembersError::NotLeader { leader: leader_of(forward) }
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            ChangeMembersError::Busy(error.to_string())
        }
        RaftError::APIError(other) => ChangeMembersError::Unknown(other.to_string()),
        RaftError::Fatal(fatal) => ChangeMembersError::Stopped(fatal.to_string()),
    }
}
