//! What one command may have done to ephemeral workers, and what a worker's own may have done.

use super::Step;
use crate::audit::{Invariant, Violation, ensure};
use crate::capacity::AWAITED_WORKER;
use crate::cluster::Cluster;
use crate::command::Command;
use crate::fleet::{Fleet, FleetChange};
use crate::job::Phase;
use crate::regions::Regions;
use crate::registry::Registry;
use crate::reply::Reply;
use crate::roster::NodeId;
use crate::state::State;
use imbl::ordmap::DiffItem;

/// Checks that a worker's command has touched only its own leases and records, whatever it was.
pub(super) fn check_confined(
    before: &State,
    worker: NodeId,
    after: &State,
) -> Result<(), Violation> {
    for item in before.jobs.diff(&after.jobs) {
        let (id, is_own) = match item {
            DiffItem::Update { old, new } => {
                let held = old.1.lease().is_some_and(|lease| lease.node == worker);
                (old.0, held && new.1.lease().is_none() && new.1.phase != Phase::Cancelled)
            }
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) => (id, false),
        };
        ensure(is_own, Invariant::S4, || {
            format!("worker {worker} changed job {id}, other than by ending its own lease")
        })?;
    }
    for item in before.nodes.diff(&after.nodes) {
        let (id, is_allowed) = match item {
            DiffItem::Update { old: (id, old), new: (_, new) } => {
                let is_kept = new.address == old.address
                    && new.draining == old.draining
                    && new.labels == old.labels;
                let may_serve = new.serves.iter().all(|name| after.pools.contains_key(name));
                (id, is_kept && !new.witness && may_serve)
            }
            DiffItem::Remove(id, _) => (id, true),
            DiffItem::Add(id, _) => (id, false),
        };
        ensure(*id == worker && is_allowed, Invariant::S3, || {
            format!("worker {worker} changed node {id}")
        })?;
    }
    super::pools::check_confined(before, worker, after)?;
    let has_cluster_token = before.fleet.admissions.get(&worker).is_some_and(|it| it.key.is_none());
    let may_add_model = has_cluster_token && before.registry.active.is_none();
    let (mut old, new) = (before.fleet.defaults.iter(), &after.fleet.defaults);
    let is_same = foreign(before, worker, may_add_model) == foreign(after, worker, may_add_model)
        && old.all(|(label, old)| new.get(label).is_none_or(|new| new == old))
        && before.features == after.features
        && before.settings == after.settings
        && before.auth == after.auth
        && before.marked == after.marked
        && before.keys.forgotten == after.keys.forgotten
        && before.usage.charged == after.usage.charged
        && (before.trail == after.trail
            || before.registry.rollout != after.registry.rollout
            || before.pools.len() < after.pools.len());
    ensure(is_same, Invariant::S8, || format!("worker {worker} changed a record of the cluster"))
}

/// Returns the records that have a share for each node, without what a worker may change.
fn foreign(
    state: &State,
    worker: NodeId,
    may_add_model: bool,
) -> (Fleet, Regions, Registry, Cluster) {
    let mut fleet = Fleet::clone(&state.fleet);
    fleet.ephemeral.remove(&worker);
    fleet.admissions.remove(&worker);
    fleet.memory.retain(|node, _| ![worker, AWAITED_WORKER].contains(node));
    fleet.defaults.clear();
    let mut regions = Regions::clone(&state.regions);
    regions.workers.remove(&worker);
    regions.unresponsive.remove(&worker);
    let mut registry = Registry::clone(&state.registry);
    registry.nodes.remove(&worker);
    // Its jobs and probes advance a rollout.
    registry.rollout = None;
    if may_add_model {
        (registry.active, registry.versions) = (None, Vec::new());
    }
    let mut cluster = Cluster::clone(&state.cluster);
    cluster.storage.remove(&worker);
    (fleet, regions, registry, cluster)
}

impl Step<'_> {
    /// Whether the command asks for a node's removal.
    pub(super) fn removes(&self, node: NodeId) -> bool {
        match self.command {
            Command::RemoveNode(remove) => remove.node == node,
            Command::ChangeFleet(FleetChange::RevokeKey(key, _)) => {
                self.before.fleet.admissions.get(&node).is_some_and(|it| it.key == Some(*key))
            }
            _ => false,
        }
    }

    /// Whether an id cannot have been given before.
    pub(super) fn is_new_id(&self, node: NodeId) -> bool {
        let index = self.after.applied.0;
        match self.after.fleet.last_id {
            0 => node.0 == index,
            last => node.0 == last && last >= index && last > self.before.fleet.last_id,
        }
    }

    /// Checks that keys, admissions and the last id change only as the command asks.
    pub(super) fn check_fleet(&self) -> Result<(), Violation> {
        let (before, after) = (&self.before.fleet, &self.after.fleet);
        let change = match self.command {
            Command::ChangeFleet(change) => Some(change),
            _ => None,
        };
        let holds = |is_allowed: bool, what: &str| {
            ensure(is_allowed, Invariant::S8, || format!("{what} changed by {:?}", self.command))
        };
        let is_asked = before.keys.diff(&after.keys).all(|item| match (item, change) {
            (DiffItem::Add(_, key), Some(FleetChange::CreateKey(new, _))) => **key == *new,
            (DiffItem::Remove(id, _), Some(FleetChange::RevokeKey(key, _))) => id == key,
            _ => false,
        });
        holds(is_asked, "a worker key")?;
        let is_asked = before.admissions.diff(&after.admissions).all(|item| match (item, change) {
            (DiffItem::Add(node, admission), Some(FleetChange::Enroll(enrollment))) => {
                *admission == enrollment.admission && self.before.node(*node).is_none()
            }
            (DiffItem::Remove(node, _), _) => self.after.node(*node).is_none(),
            _ => false,
        });
        holds(is_asked, "an admission")?;
        let last = NodeId(after.last_id);
        let is_given = self.before.node(last).is_none() && self.after.node(last).is_some();
        holds(before.last_id == after.last_id || is_given, "the last node id")
    }

    /// Whether what a change of the fleet asks for has come about.
    pub(super) fn came_about_in_fleet(&self, change: &FleetChange) -> bool {
        let fleet = &self.after.fleet;
        match (change, self.reply) {
            (FleetChange::Enroll(enrollment), Reply::NodeAllocated { node }) => {
                let key = fleet.admissions.get(node).map(|it| it.key);
                fleet.ephemeral.get(node) == Some(&enrollment.nonce)
                    && key == Some(enrollment.admission.key)
            }
            (_, Reply::NodeAllocated { node }) => fleet.ephemeral.contains_key(node),
            (FleetChange::CreateKey(key, _), _) => {
                fleet.keys.get(&key.id).is_some_and(|it| it.hash == key.hash)
            }
            (FleetChange::RevokeKey(key, _), _) => {
                !fleet.keys.contains_key(key)
                    && !self.after.nodes.keys().any(|node| self.removes(*node))
            }
            _ => true,
        }
    }
}
