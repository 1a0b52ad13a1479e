//! Which queued job goes to which node. The leader's scheduler asks; `apply` judges the answer
//! anew.

use crate::command::Assign;
use crate::job::{Job, JobId};
use crate::mutants::FeatureBug;
use crate::queues::FairQueue;
use crate::registry::RolloutPhase;
use crate::roster::{Node, NodeId};
use crate::state::State;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Jobs that one call passes over, in serving order, because no free node may run them. Beyond
/// them it considers the first jobs of each tenant, so that one tenant's backlog blocks no other.
const SKIPPED_MAX: usize = 512;
/// How many such first jobs one call considers, shared among the tenants.
const HEADS_MAX: usize = 4_096;

/// Suggests leases for the jobs at the head of each queue, at most `limit` of them in all.
///
/// The queues take turns, and each considers only its own nodes.
///
/// Jobs go in serving order, to live nodes that have a free slot and an eligible model version, and
/// that do not drain. Nodes out of rotation get none, unless all are. A canary gets its share of the
/// leases and no more; only a cluster's sole worker gets all, if its share is above 0. A paused queue
/// gives no leases. A job does not return to a node that was declined for it, and its last attempt
/// waits for a node where it has not failed: the free slots may all be on a broken one. A canary
/// with a share also gets the jobs that are too large for every other node.
///
/// Among those, a job prefers a node in this order:
/// 1. It has not failed there: the machine may have been the cause.
/// 2. It can resume from its checkpoint there, because class and model are the same.
/// 3. The node is a canary below its share.
/// 4. The node is not several times slower than its class.
/// 5. The node is in the active region.
/// 6. The node is the fastest within a factor of two, then has the most free slots, then is the fastest.
/// 7. The node has the lowest id.
pub fn place(state: &State, alive: &BTreeSet<NodeId>, limit: usize) -> Vec<Assign> {
    let of_queue = |queue: Option<&str>| {
        let mut slots = Slots::new(state, queue, alive, &BTreeMap::new());
        let limit = limit.min(slots.count());
        let mut seen = BTreeSet::new();
        let in_order = state.queued_in(queue).take(limit + SKIPPED_MAX).map(|(_, job)| job);
        let heads = std::iter::once_with(|| heads(state, queue, limit)).flatten();
        let jobs = in_order.chain(heads).filter(|job| seen.insert(job.id()));
        Vec::from_iter(jobs.filter_map(|job| slots.give(job.id(), Some(job))).take(limit))
    };
    let waiting = state.queues().filter(|(_, queue)| queue.has_waiting());
    let mut turns: Vec<_> =
        waiting.flat_map(|(name, _)| of_queue(name).into_iter().enumerate()).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, assign)| assign).take(limit).collect()
}

/// Returns each tenant's first jobs, if the queue is longer than what is walked in serving order.
fn heads<'a>(state: &'a State, queue: Option<&str>, limit: usize) -> Vec<&'a Job> {
    let Some(own) = state.queue_of(queue).filter(|it| it.queue.len() > SKIPPED_MAX) else {
        return Vec::new();
    };
    let tenants = || own.fair.tenants.iter().filter(|(_, it)| it.queued > 0).map(|(name, _)| name);
    let count = (HEADS_MAX / tenants().count().max(1)).min(limit + SKIPPED_MAX);
    own.queue.heads(tenants(), count).iter().map(|id| state.indexed(id)).collect()
}

/// Suggests leases for jobs that are being accepted into one queue: for all of them, or for none.
///
/// There are none if a job waits in that queue, or if they do not all find a slot: the queue then
/// decides the order. `taken` counts slots that were given away and are still free in the state.
/// There are none for images during a rollout, whose share must count every earlier lease.
pub fn place_at_once(
    state: &State,
    queue: Option<&str>,
    alive: &BTreeSet<NodeId>,
    taken: &BTreeMap<NodeId, usize>,
    jobs: &[JobId],
) -> Vec<Assign> {
    let is_rolling_out = queue.is_none() && state.registry().rollout_in_progress().is_some();
    if state.queue_of(queue).is_some_and(FairQueue::has_waiting) || is_rolling_out {
        return Vec::new();
    }
    let mut slots = Slots::new(state, queue, alive, taken);
    let assigns = jobs.iter().map(|job| slots.give(*job, state.job(*job)));
    assigns.collect::<Option<_>>().unwrap_or_default()
}

/// The free slots of the nodes that may be given the jobs of one queue.
struct Slots<'a> {
    state: &'a State,
    /// In order of ids.
    nodes: Vec<Free<'a>>,
    share: Option<Share>,
}

struct Free<'a> {
    id: NodeId,
    node: &'a Node,
    slots: usize,
    /// Whether it is as fast as its class, and whether it is in the active region.
    preference: (bool, bool),
    /// 0 until it is measured, so that every node gets a first job.
    cost_ns: u64,
}

/// The leases of a rollout's canary phase, those of this call included.
struct Share {
    canary: NodeId,
    percent: u64,
    leases: u64,
    canary_leases: u64,
}

impl<'a> Slots<'a> {
    fn new(
        state: &'a State,
        queue: Option<&str>,
        alive: &BTreeSet<NodeId>,
        taken: &BTreeMap<NodeId, usize>,
    ) -> Self {
        let free = |id: &NodeId| {
            let node = state.node(*id).filter(|node| node.serves.as_deref() == queue);
            let node = node.filter(|node| node.is_open() && node.slots > 0)?;
            let taken = state.leased_count_of(*id) + taken.get(id).copied().unwrap_or(0);
            let slots = usize::try_from(node.slots).expect("a u32 fits").saturating_sub(taken);
            let may_serve = !state.paused() && state.has_eligible_version(*id);
            let preference = (!state.is_slow_worker(*id), state.is_in_active_region(*id));
            let cost_ns = state.regions().worker(*id).cost_ns;
            may_serve.then_some(Free { id: *id, node, slots, preference, cost_ns })
        };
        let mut nodes: Vec<Free> = alive.iter().filter_map(free).collect();
        let rollout = state.registry().rollout.as_ref().filter(|_| queue.is_none());
        let share = rollout.filter(|it| it.phase == RolloutPhase::Canary).and_then(|rollout| {
            let (percent, leases) = (u64::from(rollout.plan.share_percent), rollout.leases);
            let canary = rollout.canary.filter(|_| percent == 0 || state.has_several_workers())?;
            Some(Share { canary, percent, leases, canary_leases: rollout.candidate_leases })
        });
        let share = share.filter(|it| {
            !(FeatureBug::ShareZeroIgnored.is_on() && it.percent == 0 && nodes.len() == 1)
        });
        let is_in_rotation = |free: &Free| state.regions().is_in_rotation(free.id);
        // A canary cannot stand in for the other nodes.
        let takes_all = |free: &&Free| share.as_ref().is_none_or(|share| share.canary != free.id);
        if nodes.iter().filter(takes_all).any(is_in_rotation) {
            nodes.retain(is_in_rotation);
        }
        Slots { state, nodes, share }
    }

    fn count(&self) -> usize {
        self.nodes.iter().map(|free| free.slots).sum()
    }

    /// Returns the free nodes that may run a job.
    fn allowed(&self, job: Option<&Job>) -> BTreeSet<NodeId> {
        let (state, share) = (self.state, self.share.as_ref());
        let is_canary = |free: &Free| share.is_some_and(|it| it.canary == free.id);
        let is_due = share.is_some_and(Share::is_due);
        let free = self.nodes.iter().filter(|free| free.slots > 0);
        let Some(job) = job else {
            return free.filter(|free| is_due || !is_canary(free)).map(|free| free.id).collect();
        };
        let is_new = |free: &Free| job.attempts.iter().all(|attempt| attempt.node != free.id);
        let accepts = |free: &Free| state.accepts_model(job, &free.node.model);
        let others = || self.nodes.iter().filter(|it| !is_canary(it));
        let needs_new = job.attempts.len() + 1 == job.submit.attempts_max as usize
            && others().any(|it| is_new(it) && accepts(it) && !state.avoids(job, it.id));
        let needs_canary = share.is_some_and(|it| it.percent > 0)
            && others().next().is_some()
            && others().all(|it| state.avoids(job, it.id));
        let allowed = free.filter(|free| {
            !state.avoids(job, free.id)
                && (!needs_new || is_new(free))
                && (is_due || needs_canary || !is_canary(free))
                && accepts(free)
        });
        allowed.map(|free| free.id).collect()
    }

    /// Takes the slot that the job prefers.
    fn give(&mut self, id: JobId, job: Option<&Job>) -> Option<Assign> {
        let allowed = Some(self.allowed(job)).filter(|allowed| !allowed.is_empty())?;
        let before = job.and_then(|job| self.state.node(job.last_node?));
        let goes_on = |Free { node, .. }: &Free| {
            before.is_some_and(|it| it.class == node.class && it.model == node.model)
        };
        let attempts = job.map_or(&[][..], |job| &job.attempts);
        let is_new = |free: &Free| attempts.iter().all(|attempt| attempt.node != free.id);
        let is_canary = |free: &Free| self.share.as_ref().is_some_and(|it| it.canary == free.id);
        let fastest = self.nodes.iter().map(|free| free.cost_ns).filter(|cost| *cost > 0).min();
        let tier = |free: &Free| (free.cost_ns / fastest.unwrap_or(1)).checked_ilog2().unwrap_or(0);
        // The last of equals wins: from the back, that is the least id.
        let open = self.nodes.iter_mut().rev().filter(|free| allowed.contains(&free.id));
        let free = open.max_by_key(|it| {
            let speed = (Reverse(tier(it)), it.slots, Reverse(it.cost_ns));
            (is_new(it), goes_on(it), is_canary(it), it.preference, speed)
        })?;
        free.slots -= 1;
        if let Some(share) = &mut self.share {
            share.leases += 1;
            share.canary_leases += u64::from(share.canary == free.id);
        }
        Some(Assign { job: id, node: free.id, incarnation: free.node.incarnation })
    }
}

impl Share {
    /// Whether the canary would be below its share if the next lease went elsewhere.
    fn is_due(&self) -> bool {
        self.canary_leases * 100 < self.percent * (self.leases + 1)
    }
}
