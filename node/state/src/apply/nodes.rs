//! The roster: who may hold leases.

use crate::command::{AllocateNode, RegisterNode, RemoveNode, SetNode};
use crate::events::{Event, EventKind};
use crate::features;
use crate::history::LeaseEnd;
use crate::job::JobId;
use crate::limits;
use crate::mutants::{self, FeatureBug, Mutant};
use crate::pools::PoolRefusal;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::{Node, NodeId};
use crate::space::Space;
use crate::state::State;
use crate::trail::{Author, TrailRecord};
use std::sync::Arc;

impl State {
    pub(super) fn allocate_node(
        &mut self,
        index: LogIndex,
        allocate: &AllocateNode,
    ) -> Result<Reply, Refusal> {
        let node = match mutants::is(Mutant::MemberIdReused) {
            // Below the greatest id in the roster every one was given before.
            true => {
                let last = self.nodes().map(|(node, _)| node.0).max().unwrap_or(0);
                (1..last).map(NodeId).find(|node| self.node(*node).is_none())
            }
            false => None,
        };
        let next = if self.fleet.last_id == 0 { NodeId(index.0) } else { self.free_node_id(index) };
        let node = node.unwrap_or(next);
        if node.0 == 0 || self.node(node).is_some() {
            return Err(Refusal::Invalid(format!(
                "node: expected an id that is free, got {node}, the index of this entry; try again"
            )));
        }
        self.check_roster_room()?;
        let address = allocate.address.clone();
        self.nodes.insert(node, Node { address, ..Node::default() });
        if self.fleet.last_id > 0 {
            Arc::make_mut(&mut self.fleet).last_id = node.0;
        }
        assert!(self.members_count() <= limits::NODES_MAX);
        Ok(Reply::NodeAllocated { node })
    }

    pub(super) fn register_node(&mut self, register: &RegisterNode) -> Result<Reply, Refusal> {
        if register.serves.as_deref().is_some_and(|name| self.pool(name).is_some()) {
            return Err(PoolRefusal::Protocol.into());
        }
        self.record_node(register)
    }

    pub(super) fn record_node(&mut self, register: &RegisterNode) -> Result<Reply, Refusal> {
        let known = self.node(register.node);
        match known {
            None => self.check_roster_room()?,
            Some(known) if register.incarnation < known.incarnation => {
                return Err(Refusal::StaleIncarnation(known.incarnation));
            }
            Some(_) => {}
        }
        let is_restarted = known.is_some_and(|known| register.incarnation > known.incarnation);
        let is_unnoticed_restart = is_restarted
            && known.is_some_and(Node::is_registered)
            && !self.is_ephemeral(register.node)
            && !self.regions.unresponsive.contains(&register.node);
        let changes_queue = known.is_some_and(|known| register.serves != known.serves);
        // A restarted worker counts for its last served model until its upstream is ready.
        let keeps_model = self.features.0 >= features::SERVED_ROUTING
            && register.serves.is_some()
            && register.model.is_empty()
            && !changes_queue;
        let kept_model = known.filter(|_| keeps_model).map(|known| known.model.clone());
        // What operators said about it holds over its restarts.
        let node = Node {
            address: register.address.clone(),
            incarnation: register.incarnation,
            slots: register.slots,
            class: register.class.clone(),
            model: kept_model.unwrap_or_else(|| register.model.as_str().into()),
            witness: register.witness,
            serves: register.serves.clone(),
            draining: known.is_some_and(|known| known.draining),
            labels: known.map(|known| known.labels.clone()).unwrap_or_default(),
        };
        assert!(node.is_registered());
        if is_restarted || changes_queue {
            self.revoke_leases_of(register.node, LeaseEnd::WorkerRestarted);
        }
        if is_unnoticed_restart {
            // A process takes its incarnation from the wall clock.
            let kind = EventKind::NodeRestarted;
            self.note_event(Event::of_node(kind, register.node, register.incarnation));
        }
        if changes_queue {
            self.leave_pool(register.node);
        }
        if node.serves.is_some() {
            self.remove_node_models(register.node);
        }
        self.unindex_speed(register.node);
        self.nodes.insert(register.node, node);
        self.index_speed(register.node);
        self.settle_reference_models();
        assert!(self.members_count() <= limits::NODES_MAX);
        Ok(Reply::Done)
    }

    pub(super) fn remove_node(
        &mut self,
        index: LogIndex,
        remove: &RemoveNode,
    ) -> Result<Reply, Refusal> {
        if self.node(remove.node).is_none() {
            return Err(Refusal::UnknownNode);
        }
        let is_ephemeral = self.is_ephemeral(remove.node);
        // An operator who removes a worker says that it will not return.
        let has_left_by_itself = remove.author == Author::default();
        self.drop_node(remove.node, has_left_by_itself);

        // Workers that come and go by themselves would push the operators' actions out of the log.
        if self.has_level_2() && !(is_ephemeral && has_left_by_itself) {
            let act = format!("remove node {}", remove.node);
            self.note_act(TrailRecord { index, act, author: remove.author.clone() });
        }
        Ok(Reply::Done)
    }

    /// Removes every record of a node, and returns its jobs to the queue. If it `may_return`, the jobs
    /// that only it could run wait for it.
    pub(super) fn drop_node(&mut self, node: NodeId, may_return: bool) {
        if may_return && self.is_resilient() && !FeatureBug::DepartedWorkerForgotten.is_on() {
            self.await_in_pool(node);
            self.await_memory_of(node);
        }

        self.revoke_leases_of(node, LeaseEnd::WorkerRemoved);
        self.unindex_speed(node);
        self.leave_pool(node);
        self.nodes.remove(&node);
        self.settle_reference_models();
        self.remove_node_models(node);
        self.remove_node_health(node);
        self.remove_node_storage(node);
        self.record_space(node, Space::default());
        if self.is_ephemeral(node) || self.fleet.memory.contains_key(&node) {
            let fleet = Arc::make_mut(&mut self.fleet);
            fleet.memory.remove(&node);
            fleet.ephemeral.remove(&node);
            fleet.admissions.remove(&node);
        }
    }

    /// Counts the nodes that [`limits::NODES_MAX`] applies to.
    fn members_count(&self) -> usize {
        self.nodes.len().saturating_sub(self.fleet.admissions.len())
    }

    pub(super) fn set_node(&mut self, index: LogIndex, set: &SetNode) -> Result<Reply, Refusal> {
        let mut node = self.node(set.node).cloned().ok_or(Refusal::UnknownNode)?;
        node.draining = set.draining.unwrap_or(node.draining);
        set.labels_removed.iter().for_each(|label| drop(node.labels.remove(label)));
        node.labels.extend(set.labels_set.clone());
        let (most, labels) = (limits::LABELS_MAX, node.labels.len());
        if labels > most {
            let text = format!("labels: expected at most {most} on a node, got {labels}");
            return Err(Refusal::Invalid(text));
        }
        self.nodes.insert(set.node, node);
        self.note_act(TrailRecord { index, act: act_of(set), author: set.author.clone() });
        Ok(Reply::Done)
    }

    fn revoke_leases_of(&mut self, node: NodeId, end: LeaseEnd) {
        let jobs: Vec<JobId> = self.leases_of(node).map(|(job, _)| job).collect();
        assert!(jobs.len() <= limits::SLOTS_MAX as usize);
        for job in jobs {
            self.lose_lease(job);
            self.explain_lease_end(job, end, 0);
        }
        assert_eq!(self.leased_count_of(node), 0);
    }

    fn check_roster_room(&self) -> Result<(), Refusal> {
        if self.members_count() >= limits::NODES_MAX { Err(Refusal::RosterFull) } else { Ok(()) }
    }
}

fn act_of(set: &SetNode) -> String {
    let draining = set.draining.map(|it| if it { "drain" } else { "resume" }.to_owned());
    let removed = set.labels_removed.iter().map(|label| format!("take away label {label}"));
    let added = set.labels_set.iter().map(|(label, value)| format!("set label {label}={value}"));
    let acts: Vec<String> = draining.into_iter().chain(removed).chain(added).collect();
    let mut act = format!("node {}: {}", set.node, acts.join(", "));
    act.truncate(act.floor_char_boundary(limits::TEXT_BYTES_MAX));
    act
}
