//! The image queue, and one queue for each served model and each pool.
//!
//! A queue is named by `Submit::queue` and by `Node::serves`; the image queue has no name. Each has
//! its own order, fair share, ageing and limits, so that no backlog affects another queue. A named
//! queue exists only while it has unfinished jobs.

use crate::ageing::Ages;
use crate::fair::{Fair, PRIORITIES, Tags, Tenant};
use crate::job::{Job, JobId};
use crate::limits::{PRIORITY_MAX, SERVED_QUEUE_JOBS_MAX};
use crate::queue::Queue;
use crate::roster::{Node, NodeId};
use crate::state::State;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The unfinished jobs of one queue, and what decides their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FairQueue {
    /// Leases granted since the queue exists, from feature level 2 on.
    pub(crate) assigned: u64,
    /// All 0 below feature level 26.
    pub(crate) ages: Ages,
    // Its counts are derived.
    pub(crate) fair: Fair,
    // Derived.
    pub(crate) queue: Queue,
    pub(crate) leased: usize,
}

/// A served model's queue as a snapshot holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRecord {
    /// The served model.
    pub name: Arc<str>,
    /// Leases granted since the queue exists.
    pub assigned: u64,
    /// Of the fair share, one for each priority.
    pub virtual_times: [u64; PRIORITIES],
    /// Of the fair share, by tenant, ascending.
    pub finish_tags: Vec<(Arc<str>, [u64; PRIORITIES])>,
}

/// The unfinished jobs of one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCounts {
    /// Jobs that wait, including those in back-off.
    pub queued: usize,
    /// Jobs in back-off.
    pub delayed: usize,
    /// Jobs that run.
    pub leased: usize,
    /// When the oldest waiting job was submitted; 0 if none waits.
    pub oldest_ms: u64,
}

impl FairQueue {
    /// Whether a job waits for a slot.
    pub(crate) fn has_waiting(&self) -> bool {
        self.queue.len() > self.queue.delayed_len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.len() + self.leased == 0
    }

    /// Counts a tenant's unfinished jobs.
    pub(crate) fn jobs_of(&self, tenant: &str) -> usize {
        self.fair.tenants.get(tenant).map_or(0, |tenant| tenant.queued + tenant.leased)
    }

    /// Lists the tenants that have a finish tag.
    pub(crate) fn finish_tags(&self) -> Vec<(Arc<str>, Tags)> {
        let tagged = self.fair.tenants.iter().filter(|(_, it)| it.finish_tags != [0; PRIORITIES]);
        tagged.map(|(name, it)| (Arc::clone(name), it.finish_tags)).collect()
    }

    /// Restores a queue without its jobs; `None` if the tenants are out of order.
    pub(crate) fn restore(
        assigned: u64,
        virtual_times: Tags,
        finish_tags: Vec<(Arc<str>, Tags)>,
    ) -> Option<FairQueue> {
        finish_tags.is_sorted_by(|one, next| one.0 < next.0).then(|| {
            let tenant = |(name, finish_tags)| (name, Tenant { finish_tags, ..Tenant::default() });
            let tenants = finish_tags.into_iter().map(tenant).collect();
            FairQueue { assigned, fair: Fair { virtual_times, tenants }, ..FairQueue::default() }
        })
    }
}

impl State {
    /// Returns the models that nodes of the roster serve, whether or not those nodes are ready.
    pub fn served_models(&self) -> BTreeSet<&str> {
        let names = self.nodes.values().filter_map(|node| node.serves.as_deref());
        names.filter(|name| self.pool(name).is_none()).collect()
    }

    /// Returns the served models, and those that have lost their nodes but have unfinished jobs.
    pub fn served_queues(&self) -> BTreeSet<&str> {
        let mut names = self.served_models();
        names.extend(self.transient_queues());
        names
    }

    /// Walks the nodes of a served model or a pool, or with `None` all nodes without an upstream.
    pub fn nodes_of<'a>(
        &'a self,
        queue: Option<&'a str>,
    ) -> impl Iterator<Item = (NodeId, &'a Node)> {
        self.nodes().filter(move |(_, node)| node.serves.as_deref() == queue)
    }

    /// Whether a node counts towards its region's health and capacity.
    ///
    /// A node with an upstream counts only in a cluster without image workers, because it would
    /// hide their failure. Its requests go to any region that has a slot, whichever is active.
    pub fn counts_for_region(&self, node: &Node) -> bool {
        let generates = |(_, node): (NodeId, &Node)| node.slots > 0 || !node.model.is_empty();
        node.serves.is_none() || !self.nodes_of(None).any(generates)
    }

    /// Walks the jobs of a queue that wait for a slot, in serving order.
    pub fn queued_in<'a>(
        &'a self,
        queue: Option<&str>,
    ) -> impl Iterator<Item = (&'a JobId, &'a Job)> + use<'a> {
        let serving = self.queue_of(queue).map(|it| it.queue.serving(self.ageing(it)));
        serving.into_iter().flatten().map(|id| {
            let (id, job) = self.jobs.get_key_value(&id).expect("an index names jobs that exist");
            (id, job.as_ref())
        })
    }

    /// Counts the unfinished jobs of a served model or a pool, or with `None` of the image queue.
    pub fn queue_counts(&self, queue: Option<&str>) -> QueueCounts {
        let Some(FairQueue { queue, leased, .. }) = self.queue_of(queue) else {
            return QueueCounts::default();
        };
        let oldest = (0..=PRIORITY_MAX).filter_map(|priority| self.job(queue.oldest_of(priority)?));
        let oldest_ms = oldest.map(|job| job.submit.submitted_ms).min().unwrap_or(0);
        QueueCounts {
            queued: queue.len(),
            delayed: queue.delayed_len(),
            leased: *leased,
            oldest_ms,
        }
    }

    /// Returns how many jobs may wait in a queue.
    pub fn queue_jobs_max(&self, queue: Option<&str>) -> usize {
        let most = self.settings.queue_jobs_max();
        let is_served = queue.is_some_and(|name| self.pool(name).is_none());
        if is_served { most.min(SERVED_QUEUE_JOBS_MAX) } else { most }
    }

    /// Walks the finished jobs of served models in the order in which they ended.
    pub fn served_ended(&self) -> impl DoubleEndedIterator<Item = (&JobId, &Job)> {
        self.served_ended.iter().map(|(_, id)| (id, self.indexed(id)))
    }

    /// Counts the finished jobs of served models.
    pub fn served_ended_count(&self) -> usize {
        self.served_ended.len()
    }

    /// Walks the queues, the image queue first.
    pub(crate) fn queues(&self) -> impl Iterator<Item = (Option<&str>, &FairQueue)> {
        let served = self.served.iter().map(|(name, queue)| (Some(&**name), queue));
        std::iter::once((None, &self.images)).chain(served)
    }

    /// Walks the image queue and the queues of the pools.
    pub(crate) fn durable_queues(&self) -> impl Iterator<Item = &FairQueue> {
        let pools = self.pools.keys().filter_map(|name| self.served.get(name));
        std::iter::once(&self.images).chain(pools)
    }

    /// Walks the served models that have unfinished requests.
    pub(crate) fn transient_queues(&self) -> impl Iterator<Item = &str> {
        self.served.keys().map(Arc::as_ref).filter(|name| self.pool(name).is_none())
    }

    pub(crate) fn queue_of(&self, name: Option<&str>) -> Option<&FairQueue> {
        name.map_or(Some(&self.images), |name| self.served.get(name))
    }

    /// Returns a queue, and creates it if it does not exist.
    pub(crate) fn queue_mut(&mut self, name: Option<&Arc<str>>) -> &mut FairQueue {
        match name {
            Some(name) => self.served.entry(Arc::clone(name)).or_default(),
            None => &mut self.images,
        }
    }

    /// Drops the tenant and the queue of a job that has changed, if they are no longer needed.
    pub(crate) fn settle(&mut self, job: &Job) {
        let name = job.submit.queue.as_ref();
        let queue = self.queue_mut(name);
        queue.fair.settle(&job.submit.tenant);
        if let Some(name) = name.filter(|_| queue.is_empty()) {
            self.served.remove(name);
        }
    }

    pub(crate) fn queue_records(&self) -> Vec<QueueRecord> {
        let record = |(name, queue): (&Arc<str>, &FairQueue)| QueueRecord {
            name: Arc::clone(name),
            assigned: queue.assigned,
            virtual_times: queue.fair.virtual_times,
            finish_tags: queue.finish_tags(),
        };
        self.served.iter().map(record).collect()
    }
}
