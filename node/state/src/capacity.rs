//! How much memory the workers have, and which of them are too small for a job.
//!
//! Only an engine knows what a job needs, so a job is tried and declined. One trial stands for all
//! workers of the same kind that have no more memory.

use crate::job::{Job, JobId};
use crate::limits::WORKERS_MAX;
use crate::mutants::FeatureBug;
use crate::roster::{Node, NodeId};
use crate::state::State;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A worker that would lack less than one part in so many of a trial's shortfall gets a trial of
/// its own, because what a job needs differs a little between machines.
const MARGIN_PARTS: u64 = 4;

/// Stands for the largest worker that has left, until one of its size has joined or the leader stops
/// waiting. No node has this id.
pub const AWAITED_WORKER: NodeId = NodeId(0);

/// The memory of a worker's largest engine, as it was last reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerMemory {
    /// The determinism class of the engine.
    pub class: String,
    /// The label of its model.
    pub model: String,
    /// What is left beside the model and a small image.
    pub spare_bytes: u64,
    /// What a thousand weights of a ControlNet take once they are loaded.
    pub bits_per_thousand_weights: u64,
}

impl WorkerMemory {
    /// Creates a report.
    pub fn new(class: &str, model: &str, spare_bytes: u64, bits_per_thousand_weights: u64) -> Self {
        let (class, model) = (class.to_owned(), model.to_owned());
        WorkerMemory { class, model, spare_bytes, bits_per_thousand_weights }
    }

    /// Whether a worker with `spare_bytes` is as large. Free memory differs a little between starts.
    fn is_replaced_by(&self, spare_bytes: u64) -> bool {
        self.spare_bytes - self.spare_bytes / 10 <= spare_bytes
    }

    /// Whether a job needs as much here as there, and there are at most `spare_bytes` here.
    fn is_like(&self, other: &WorkerMemory, spare_bytes: u64) -> bool {
        self.class == other.class && self.model == other.model && self.spare_bytes <= spare_bytes
    }
}

impl State {
    /// Returns a worker's memory, unless it has loaded another engine or model since its report.
    pub fn worker_memory(&self, id: NodeId) -> Option<&WorkerMemory> {
        let (node, memory) = (self.node(id)?, self.fleet.memory.get(&id)?);
        let is_same = node.class == memory.class && *node.model == *memory.model;
        (node.slots == 0 || is_same).then_some(memory)
    }

    /// Walks the nodes with an image engine, also those that are down, loading or draining.
    pub fn image_workers(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.nodes_of(None)
            .filter(|(id, node)| node.slots > 0 || self.registry.nodes.contains_key(id))
    }

    /// Whether a job must not go to a node because it was declined there.
    ///
    /// If the last larger worker has left, the job gets another trial, which fails it with the figures.
    pub fn avoids(&self, job: &Job, node: NodeId) -> bool {
        self.is_declined(job.id(), node) && self.avoided_by(job).is_some()
    }

    /// Returns the nodes for which [`State::avoids`] holds.
    pub(crate) fn avoided_by(&self, job: &Job) -> Option<&BTreeSet<NodeId>> {
        self.declined.get(&job.id()).filter(|nodes| self.may_run_elsewhere(job, nodes))
    }

    /// Counts the nodes that were declined for a job.
    pub fn declined_count(&self, job: JobId) -> usize {
        self.declined.get(&job).map_or(0, BTreeSet::len)
    }

    /// Whether a worker is left that can be tried, now or when it is back.
    pub(crate) fn may_run_elsewhere(&self, job: &Job, declined: &BTreeSet<NodeId>) -> bool {
        let is_untried = |id| !declined.contains(&id);
        match job.submit.pool() {
            Some(pool) => self.triable_in_pool(pool).any(is_untried),
            None => job.submit.is_transient() || self.triable_workers().any(is_untried),
        }
    }

    /// Walks the workers on which a job can be tried, now or when they are back.
    pub(crate) fn triable_workers(&self) -> impl Iterator<Item = NodeId> {
        let can_be_tried = move |id, node: &Node| match node.slots {
            // An engine that has never been ready may never be.
            0 => self.fleet.memory.contains_key(&id),
            // Only a pinned version is fetched by the nodes that lack it.
            _ => self.registry.pinned || self.has_eligible_version(id),
        };
        let able = self.image_workers().filter(move |(id, node)| can_be_tried(*id, node));
        let awaited = self.fleet.memory.contains_key(&AWAITED_WORKER).then_some(AWAITED_WORKER);
        able.map(|(id, _)| id).chain(awaited).filter(|_| !FeatureBug::TooLargeFailsEarly.is_on())
    }

    /// Whether a job is too large for every worker of the stable version, and there is one.
    pub(crate) fn fits_no_stable_worker(&self, job: JobId) -> bool {
        self.stable_workers().next().is_some()
            && self.stable_workers().all(|node| self.is_declined(job, node))
    }

    /// Walks the workers that must be too small for a job which lacked so much on one of them.
    pub(crate) fn as_small_as(
        &self,
        tried: NodeId,
        missing_bytes: u64,
    ) -> impl Iterator<Item = NodeId> {
        let more = missing_bytes - missing_bytes.div_ceil(MARGIN_PARTS);
        self.worker_memory(tried).into_iter().flat_map(move |own| {
            let limit = own.spare_bytes.saturating_add(more);
            let is_small =
                move |id: &NodeId| self.worker_memory(*id).is_some_and(|it| it.is_like(own, limit));
            let awaited = self.fleet.memory.get(&AWAITED_WORKER);
            let awaited = awaited.filter(|it| it.spare_bytes <= limit).map(|_| AWAITED_WORKER);
            self.image_workers().map(|(id, _)| id).filter(is_small).chain(awaited)
        })
    }

    /// Returns how much more spare memory the largest worker has than another.
    pub(crate) fn lead_of_largest(&self, over: NodeId) -> u64 {
        let spare = |id| self.worker_memory(id).map(|it| it.spare_bytes);
        let largest = self.image_workers().filter_map(|(id, _)| spare(id)).max();
        largest.zip(spare(over)).map_or(0, |(largest, own)| largest.saturating_sub(own))
    }

    /// Records a report. A worker that has grown or changed may get new trials of the waiting jobs.
    pub(crate) fn record_memory(&mut self, node: NodeId, memory: &WorkerMemory) {
        let reports = &mut Arc::make_mut(&mut self.fleet).memory;
        let before = reports.insert(node, memory.clone());
        let largest = reports.range(NodeId(1)..).map(|(_, it)| it.spare_bytes).max().unwrap_or(0);
        if reports.get(&AWAITED_WORKER).is_some_and(|it| it.is_replaced_by(largest)) {
            reports.remove(&AWAITED_WORKER);
        }
        if before.is_some_and(|before| memory.is_like(&before, before.spare_bytes)) {
            return;
        }

        let is_as_large = |other: &WorkerMemory| memory.is_like(other, other.spare_bytes);
        let others = self.image_workers().map(|(id, _)| id);
        let as_large = others.filter(|id| self.worker_memory(*id).is_some_and(is_as_large));
        self.reconsider_declines(node, &as_large.collect());
    }

    /// Lets jobs wait for a worker that is about to leave, if it is the largest.
    pub(crate) fn await_memory_of(&mut self, node: NodeId) {
        let Some(memory) = self.fleet.memory.get(&node).cloned() else { return };
        let mut others = self.fleet.memory.iter().filter(|(id, _)| **id != node);
        if others.any(|(_, other)| memory.is_replaced_by(other.spare_bytes)) {
            return;
        }
        Arc::make_mut(&mut self.fleet).memory.insert(AWAITED_WORKER, memory);

        // A job that was too large for it need not wait.
        for job in Vec::from_iter(self.declined.keys().copied()) {
            let mut nodes = self.declined[&job].clone();
            let has_changed = match nodes.contains(&node) {
                true => nodes.insert(AWAITED_WORKER),
                false => nodes.remove(&AWAITED_WORKER),
            };
            if has_changed {
                self.set_declined(job, nodes);
            }
        }
    }

    /// Lets a new or changed worker try the waiting jobs, except those that another worker which is
    /// `as_able` has declined. Below feature level 27, it tries them all.
    pub(crate) fn reconsider_declines(&mut self, node: NodeId, as_able: &BTreeSet<NodeId>) {
        let records_facts = self.records_facts();
        for (job, mut nodes) in self.declined.clone() {
            let inherits = records_facts
                && nodes.len() < WORKERS_MAX
                && nodes.iter().any(|it| *it != node && as_able.contains(it));
            if inherits == nodes.contains(&node) || self.indexed(&job).submit.is_transient() {
                continue;
            }

            if inherits {
                // Workers that come and go would otherwise fill every set.
                nodes.retain(|other| self.is_present_or_awaited(*other));
                nodes.insert(node);
            } else {
                nodes.remove(&node);
            }

            self.set_declined(job, nodes);
            if self.declined[&job].is_empty() {
                self.declined.remove(&job);
            }
        }
    }

    fn is_present_or_awaited(&self, node: NodeId) -> bool {
        node == AWAITED_WORKER
            || self.nodes.contains_key(&node)
            || self.pools.values().any(|pool| pool.awaited.contains_key(&node))
    }
}
