//! Lists and changes the members of the cluster.

pub(crate) mod admin;
pub(crate) mod departure;
pub(crate) mod status;

use crate::error::{behind_for_clients, internal, unavailable};
use crate::gateway::Common;
use crate::messages::errors;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::{CATCH_UP_MAX, RequestContext, convert};
use atelier_artifacts::Artifacts;
use atelier_ports::maintenance::Upkeep;
use atelier_ports::members::{Change, Guards};
use atelier_ports::{Clock, RaftStatus};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::{
    AllocateNode, Author, Command, Node, NodeId, RemoveNode, Reply, State, features,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Code, Status};

/// The nodes that a reply is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Roster {
    /// The members of Raft. The cost does not grow with the number of workers.
    Permanent,
    /// The ephemeral workers too.
    All,
}

impl Roster {
    /// Lists the ids in order.
    pub(crate) fn ids(self, raft: &RaftStatus, state: &State) -> BTreeSet<NodeId> {
        let workers = (self == Roster::All).then(|| state.fleet().admissions.keys());
        raft.voters.union(&raft.learners).chain(workers.into_iter().flatten()).copied().collect()
    }
}

/// Reads and changes the cluster's membership.
#[non_exhaustive]
pub struct Members {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    artifacts: Arc<Artifacts>,
    store: Option<Arc<atelier_artifacts::models::Models>>,
    clock: Arc<dyn Clock>,
    upkeep: Arc<dyn Upkeep>,
    engine: Option<Arc<dyn atelier_engine::port::Engine>>,
    departures: departure::Departures,
}

impl Members {
    pub(crate) fn new(common: &Common) -> Members {
        Members {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            artifacts: common.parts.artifacts.clone(),
            store: common.parts.models.clone(),
            engine: common.parts.examined.engine.clone(),
            clock: common.parts.clock.clone(),
            upkeep: common.parts.upkeep.clone(),
            departures: Default::default(),
        }
    }

    /// Lists the members. Without a leader, only this node counts as alive.
    pub(crate) async fn list_members(
        &self,
        context: &RequestContext,
        roster: Roster,
    ) -> Result<wire::ListMembersReply, Status> {
        let operation = async {
            let opinions = self.replica.opinions_of(roster).await;
            let state = self.replica.state();
            let mut members =
                convert::members_of(roster, &self.replica.raft_status(), &state, &opinions);
            if let Some(tenant) = context.principal.identity.confined_to() {
                crate::auth::own_figures::confine_members(&state, tenant, &mut members);
            }
            Ok(wire::ListMembersReply { members })
        };
        self.requests.measured(context, rpc::LIST_MEMBERS, operation).await
    }

    /// Adds a learner.
    pub(crate) async fn add_member(
        &self,
        context: &RequestContext,
        request: wire::AddMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.replica.author(context, request.author.clone())?;
        self.requests
            .measured(
                context,
                rpc::ADD_MEMBER,
                self.add_new_member(&request.address, author, context.deadline),
            )
            .await
    }

    /// Adds a learner under a new id. A repeat finishes what an interrupted call began.
    async fn add_new_member(
        &self,
        address: &str,
        author: Author,
        deadline: Duration,
    ) -> Result<wire::Member, Status> {
        let address = convert::address(address)?;
        self.replica.know_the_newest(deadline).await?;
        if let Some(node) = self.settled_at(&address).first() {
            return Err(errors::address_in_use(node, address).status(Code::FailedPrecondition));
        }
        self.add_at(address, author, deadline).await
    }

    /// Lets in a peer that asks by itself, as [`Members::add_new_member`] adds one. Where a member of its address is
    /// silent, that one's directory was lost or set aside, and the newcomer is to be put into its place.
    ///
    /// Both have one address for a while. That is safe: whatever is sent to a member says which one is meant, and no
    /// other takes it.
    pub(crate) async fn let_in(
        &self,
        address: &str,
        author: Author,
        deadline: Duration,
    ) -> Result<wire::Member, Status> {
        let address = convert::address(address)?;
        self.replica.know_the_newest(deadline).await?;
        let settled = self.settled_at(&address);
        if !settled.is_empty() {
            // This peer's own opinion would not do: without a leader it takes everybody for silent.
            let opinions = self.replica.leader.opinions(self.replica.opinions_max).await?;
            let is_alive = |node: &&NodeId| opinions.get(node).is_some_and(|it| it.alive);
            if let Some(node) = settled.iter().find(is_alive) {
                return Err(unavailable(errors::address_in_use_by_live_node(node, address), None));
            }
        }
        self.add_at(address, author, deadline).await
    }

    /// The members of an address; none where one of them has yet to come there.
    fn settled_at(&self, address: &str) -> Vec<NodeId> {
        let status = self.replica.raft_status();
        let members = status.addresses.iter().filter(|(_, known)| *known == address);
        match self.awaited_at(address) {
            Some(_) => Vec::new(),
            None => members.map(|(node, _)| *node).collect(),
        }
    }

    /// A newcomer that was let in and has not come yet: it asks again.
    fn awaited_at(&self, address: &str) -> Option<NodeId> {
        let (status, state) = (self.replica.raft_status(), self.replica.state());
        let came = |node: &NodeId| state.node(*node).is_none_or(Node::is_registered);
        let mut learners = status.learners.iter().copied();
        learners
            .find(|node| status.addresses.get(node).is_some_and(|at| at == address) && !came(node))
    }

    async fn add_at(
        &self,
        address: String,
        author: Author,
        deadline: Duration,
    ) -> Result<wire::Member, Status> {
        if let Some(node) = self.awaited_at(&address) {
            return self.member_once(node, |_| true).await;
        }
        let node = self.id_for(&address, deadline).await?;
        let act = format!("add node {node} at {address}");
        let change = Change::AddLearner(node, address);
        let change = self.replica.leader.change(&change, false, deadline);
        self.replica.recorded(act, (author, deadline), change).await?;
        tracing::info!(node = node.0, "learner added");
        self.member_once(node, |status| status.learners.contains(&node)).await
    }

    /// Returns the id that is reserved for an address, or else a new one.
    ///
    /// The state does not know a founding member before it registers, and may give its id away. That
    /// member then overwrites the record, and the new one needs another id.
    async fn id_for(&self, address: &str, deadline: Duration) -> Result<NodeId, Status> {
        let members = self.replica.raft_status().addresses;
        let is_free = |node: &NodeId| members.get(node).is_none_or(|known| known == address);
        let mut reserved = announced(&self.replica.state(), address).find(is_free);
        // Ids rise, so this passes each member at most once.
        loop {
            if let Some(node) = reserved {
                return Ok(node);
            }
            let allocate = Command::AllocateNode(AllocateNode { address: address.to_owned() });
            reserved = Some(self.allocate(allocate, address, deadline).await?).filter(is_free);
        }
    }

    async fn allocate(
        &self,
        command: Command,
        address: &str,
        deadline: Duration,
    ) -> Result<NodeId, Status> {
        let what = format!("the id for {address}");
        // An id is the index of its entry, so of the requests in one entry only the first gets one.
        let mut attempts = 1..atelier_state::limits::NODES_MAX;
        let (_, reply) = loop {
            match self.replica.propose(command.clone(), deadline, &what).await {
                Err(it) if it.code() == Code::InvalidArgument && attempts.next().is_some() => {}
                proposed => break proposed?,
            }
        };
        match reply {
            Reply::NodeAllocated { node } => Ok(node),
            other => Err(internal(format!("expected an allocated node, got {other:?}"))),
        }
    }

    /// Makes a learner a voter.
    pub(crate) async fn promote_member(
        &self,
        context: &RequestContext,
        request: wire::PromoteMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.replica.author(context, request.author.clone())?;
        let operation = async {
            let deadline = context.deadline;
            let node = convert::node(request.node)?;
            self.replica.confirm_caller(deadline).await?;
            self.check_permanent(node)?;
            let guards = Guards::new(request.force, request.accept_two_voters);
            self.check_pair(&guards, deadline, |voters| voters.insert(node)).await?;
            let is_repeat = self.replica.raft_status().voters.contains(&node);
            let change = Change::Promote(node);
            let change = self.replica.leader.change_guarded(&change, &guards, deadline);
            let promoted = match is_repeat {
                true => change.await,
                false => {
                    self.replica
                        .recorded(format!("give node {node} a vote"), (author, deadline), change)
                        .await
                }
            };
            promoted.map_err(behind_for_clients)?;
            tracing::info!(node = node.0, "learner promoted");
            self.member_once(node, |status| status.voters.contains(&node)).await
        };
        self.requests.measured(context, rpc::PROMOTE_MEMBER, operation).await
    }

    /// Removes a member.
    pub(crate) async fn remove_member(
        &self,
        context: &RequestContext,
        request: wire::RemoveMemberRequest,
    ) -> Result<(), Status> {
        let author = self.replica.author(context, request.author.clone())?;
        let operation = async {
            let deadline = context.deadline;
            let node = convert::node(request.node)?;
            self.replica.confirm_caller(deadline).await?;
            let status = self.replica.raft_status();
            let is_member = status.voters.contains(&node) || status.learners.contains(&node);
            if !is_member && self.replica.state().node(node).is_none() {
                return Err(errors::member_not_found(node).status(Code::NotFound));
            }
            if !is_member && self.replica.state().is_ephemeral(node) {
                self.forget_node(node, author, deadline).await?;
                self.replica.catch_up_with_own_writes().await;
                tracing::info!(node = node.0, "worker removed");
                return Ok(());
            }
            let begun = self.clock.now();
            let mut guards = Guards::new(request.force, request.accept_two_voters);
            self.check_pair(&guards, deadline, |voters| voters.remove(&node)).await?;
            let mut departure = self.begin_departure(node, deadline);
            if !request.force && !request.skip_hand_over {
                guards.staying = self.hand_over(&mut departure, None, &author, deadline).await?;
            }
            let left = deadline.saturating_sub(self.clock.now().saturating_sub(begun));
            self.replica.leader.change_guarded(&Change::Remove(node), &guards, left).await?;
            self.forget_node(node, author, deadline).await?;
            tracing::info!(node = node.0, "member removed");
            Ok(())
        };
        self.requests.measured(context, rpc::REMOVE_MEMBER, operation).await
    }

    /// Refuses to give an ephemeral worker a part in Raft.
    fn check_permanent(&self, node: NodeId) -> Result<(), Status> {
        match self.replica.state().is_ephemeral(node) {
            true => Err(errors::member_is_worker(node).status(Code::FailedPrecondition)),
            false => Ok(()),
        }
    }

    /// Refuses a change that would leave two voters, before any data is copied for it. The leader checks
    /// that again under its lock.
    async fn check_pair(
        &self,
        guards: &Guards,
        within: Duration,
        change: impl FnOnce(&mut BTreeSet<NodeId>) -> bool,
    ) -> Result<(), Status> {
        if !guards.refuses_two_voters {
            return Ok(());
        }
        self.replica.know_the_newest(within).await?;
        let mut voters = self.replica.raft_status().voters;
        if change(&mut voters) && voters.len() == 2 {
            // Earlier versions of the command line ask for this themselves, and cannot tell it on.
            return Err(errors::two_voters().status(Code::FailedPrecondition));
        }
        Ok(())
    }

    /// Drops a node from the roster, and gives back what it held.
    async fn forget_node(
        &self,
        node: NodeId,
        author: Author,
        deadline: Duration,
    ) -> Result<(), Status> {
        self.replica
            .is_removed
            .fetch_or(node == self.replica.raft_status().node, Ordering::Relaxed);
        // Before feature level 2 an author would be refused, and the removal with it.
        let knows_authors = self.replica.state().features() >= features::SETTINGS;
        let author = if knows_authors { author } else { Author::default() };
        let command = Command::RemoveNode(RemoveNode { node, author });
        match self.replica.propose(command, deadline, &format!("removing node {node}")).await {
            // It was never registered, or a repeat finds it gone.
            Err(status) if status.code() == tonic::Code::NotFound => Ok(()),
            other => other.map(drop),
        }
    }

    /// A member as soon as this peer's status shows the change, or after a while as it is.
    async fn member_once(
        &self,
        node: NodeId,
        shown: impl Fn(&RaftStatus) -> bool,
    ) -> Result<wire::Member, Status> {
        let mut status = self.replica.log.status();
        self.clock.timeout(CATCH_UP_MAX, status.wait_for(|status| shown(status))).await;
        let opinions = self.replica.opinions().await;
        Ok(convert::member(node, &self.replica.raft_status(), &self.replica.state(), &opinions))
    }
}

/// The nodes that were allocated for an address and have not come there yet; to add one again changes nothing.
fn announced(state: &State, address: &str) -> impl Iterator<Item = NodeId> {
    let nodes = state.nodes().filter(move |(_, node)| node.address == address);
    nodes.filter(|(_, node)| !node.is_registered()).map(|(id, _)| id)
}
