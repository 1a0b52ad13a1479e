//! Which queued job goes to which node. The leader's scheduler asks; `apply` judges the answer
//! anew.

mod affinity;

pub use affinity::ModelsOf;

use crate::command::Assign;
use crate::job::{Job, JobId};
use crate::mutants::FeatureBug;
use crate::pools::Protocol;
use crate::queue::{Group, Jobs};
use crate::queues::FairQueue;
use crate::registry::RolloutPhase;
use crate::roster::{Node, NodeId};
use crate::space::FreeSpace;
use crate::state::State;
use affinity::Affinity;
use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;

/// Jobs that one call passes over, in serving order, because no free node may run them. Beyond
/// them it considers the first jobs of each [`Group`], so that no backlog blocks other jobs.
const SKIPPED_MAX: usize = 512;
/// How many first jobs of groups one call considers, shared among the groups.
const HEADS_MAX: usize = 4_096;

/// Suggests leases for the jobs at the head of each queue, at most `limit` of them in all.
///
/// The queues take turns, and each considers only its own nodes.
///
/// Jobs go in serving order, to live nodes that have a free slot and an eligible model version, and
/// that do not drain. Nodes out of rotation get none, unless all are. A canary gets its share of the
/// leases and no more; only a cluster's sole worker gets all, if its share is above 0. A paused queue
/// gives no leases. A job does not return to a node that was declined for it, and after a failure it
/// waits for a node where it has not failed: the free slots may all be on a broken one. A canary
/// with a share also gets the jobs that are too large for every other node.
///
/// A job waits while its tenant has no space for results. Jobs that are deferred again and again
/// get at most every second lease while others wait.
///
/// A slot that is only offered is used when the job can have no free one. A job that was leased
/// before does not use it, but keeps it from later jobs until it is free.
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
    place_by_models(state, alive, limit, |_| 0)
}

/// As [`place`]. After the third preference, a workflow prefers a worker whose last job had the same
/// models. Before the sixth, it prefers the one whose models have been unused for longest.
pub fn place_by_models(
    state: &State,
    alive: &BTreeSet<NodeId>,
    limit: usize,
    models_of: ModelsOf,
) -> Vec<Assign> {
    let of_queue = |queue: Option<&str>, own: &FairQueue| {
        let mut slots = Slots::new(state, queue, alive, &BTreeMap::new());
        slots.affinity = Affinity::new(state, models_of);
        let limit = limit.min(slots.count());
        let mut seen = BTreeSet::new();
        let free = Vec::from_iter(slots.free.iter().map(|free| free.candidate.id));
        // Half of the leases, rounded up and down in turn.
        let mut deferred_left = (limit + usize::from(own.assigned.is_multiple_of(2))) / 2;
        let mut yielded = Vec::new();
        let mut give = |id: JobId| {
            if !seen.insert(id) {
                return None;
            }
            if state.setbacks(id).is_none_or(|it| it.deferrals < 2) {
                return slots.give(id, Some(state.indexed(&id)));
            }
            if deferred_left == 0 {
                yielded.push(id);
                return None;
            }
            slots.give(id, Some(state.indexed(&id))).inspect(|_| deferred_left -= 1)
        };

        let in_order = own.queue.try_serving(state.ageing(own), &mut give);
        let in_order = in_order.take(limit + SKIPPED_MAX);
        let mut assigns: Vec<Assign> = in_order.flatten().take(limit).collect();

        let missing = limit - assigns.len();
        if missing > 0 && own.queue.len() > SKIPPED_MAX {
            let heads = heads(state, queue, own, &free, limit);
            let in_order = own.queue.try_serving_of(&heads, state.ageing(own), &mut give);
            assigns.extend(in_order.flatten().take(missing));
        }

        let last = yielded.into_iter().filter_map(|id| slots.give(id, Some(state.indexed(&id))));
        assigns.extend(last.take(limit - assigns.len()));
        assigns
    };
    let waiting = state.queues().filter(|(_, queue)| queue.has_waiting());
    let mut turns: Vec<_> =
        waiting.flat_map(|(name, own)| of_queue(name, own).into_iter().enumerate()).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, assign)| assign).take(limit).collect()
}

/// Returns the first jobs of each group that one of the `free` nodes may try.
fn heads(
    state: &State,
    queue: Option<&str>,
    own: &FairQueue,
    free: &[NodeId],
    limit: usize,
) -> Jobs {
    let triable = triable(state, queue);
    let may_start = |Group { declined, .. }: &Group| {
        let has_declined = |node: &NodeId| declined.binary_search(node).is_ok();
        // A job that every worker has declined gets a last trial, which fails it.
        !free.iter().all(has_declined) || triable.iter().all(has_declined)
    };
    own.queue.heads(may_start, HEADS_MAX, limit + SKIPPED_MAX)
}

/// Returns the workers on which the jobs of a pool, or image jobs, can be tried.
fn triable(state: &State, pool: Option<&str>) -> BTreeSet<NodeId> {
    match pool {
        Some(pool) => state.triable_in_pool(pool).collect(),
        None => state.triable_workers().collect(),
    }
}

/// Suggests leases for jobs that are being accepted into one queue: for all of them, or for none.
///
/// There are none if a job waits in that queue, or if they do not all find a slot: the queue then
/// decides the order. `taken` counts slots that were given away and are still free in the state.
/// There are none for images during a rollout, whose share must count every earlier lease, and
/// none for workflows that have a choice of workers, because their models are not known here.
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
    let pool = queue.and_then(|name| state.pool(name));
    if pool.is_some_and(|pool| pool.protocol == Protocol::ComfyUi) && slots.free.len() > 1 {
        return Vec::new();
    }

    // `taken` does not show which offers are used.
    slots.free.iter_mut().for_each(|free| free.candidate.offers = 0);
    let assigns = jobs.iter().map(|job| slots.give(*job, state.job(*job)));
    assigns.collect::<Option<_>>().unwrap_or_default()
}

/// The free slots of the nodes that may be given the jobs of one queue.
struct Slots<'a> {
    state: &'a State,
    /// In order of ids. The busy ones are here too, because a job may have to wait for one of them.
    nodes: Vec<Candidate<'a>>,
    /// Those that had a free or offered slot, in order of ids.
    free: Vec<Free<'a>>,
    share: Option<Share>,
    triable: OnceCell<BTreeSet<NodeId>>,
    space: FreeSpace<'a>,
    affinity: Affinity<'a>,
}

#[derive(Clone, Copy)]
struct Candidate<'a> {
    id: NodeId,
    node: &'a Node,
    slots: usize,
    /// Leases that it may get in advance, beyond `slots`.
    offers: usize,
    /// 0 until it is measured, so that every node gets a first job.
    cost_ns: u64,
}

struct Free<'a> {
    candidate: Candidate<'a>,
    /// Whether it is as fast as its class, and whether it is in the active region.
    preference: (bool, bool),
    /// How often the cost of the fastest node must be doubled to come within a factor of two.
    tier: u32,
}

/// The leases of a rollout's canary phase, those of this call included.
struct Share {
    canary: NodeId,
    percent: u64,
    leases: u64,
    canary_leases: u64,
}

impl Candidate<'_> {
    fn capacity(&self) -> usize {
        self.slots + self.offers
    }
}

impl<'a> Slots<'a> {
    fn new(
        state: &'a State,
        queue: Option<&str>,
        alive: &BTreeSet<NodeId>,
        taken: &BTreeMap<NodeId, usize>,
    ) -> Self {
        let mut nodes = open_nodes(state, queue, alive, taken);
        if state.paused() || nodes.iter().all(|it| it.capacity() == 0) {
            nodes.clear();
        }
        nodes.retain(|it| state.is_eligible(it.id, Some(it.node)));
        let rollout = state.registry().rollout.as_ref().filter(|_| queue.is_none());
        let share = rollout.filter(|it| it.phase == RolloutPhase::Canary).and_then(|rollout| {
            let (percent, leases) = (u64::from(rollout.plan.share_percent), rollout.leases);
            let canary = rollout.canary.filter(|_| percent == 0 || state.has_several_workers())?;
            Some(Share { canary, percent, leases, canary_leases: rollout.candidate_leases })
        });
        let share = share.filter(|it| {
            !(FeatureBug::ShareZeroIgnored.is_on() && it.percent == 0 && nodes.len() == 1)
        });
        let is_in_rotation = |it: &Candidate| state.regions().is_in_rotation(it.id);
        // A canary cannot stand in for the other nodes.
        let takes_all = |it: &&Candidate| share.as_ref().is_none_or(|share| share.canary != it.id);
        if nodes.iter().filter(takes_all).any(is_in_rotation) {
            nodes.retain(is_in_rotation);
        }
        nodes.iter_mut().for_each(|it| it.cost_ns = state.regions().worker(it.id).cost_ns);
        let fastest = nodes.iter().map(|it| it.cost_ns).filter(|cost| *cost > 0).min().unwrap_or(1);
        let (factor, active) = (state.settings().health_slow_factor(), &state.regions().active);
        let free = nodes.iter().filter(|it| it.capacity() > 0).map(|it| Free {
            candidate: *it,
            preference: (
                !state.speeds.is_slow(it.node, it.cost_ns, factor),
                active.is_empty() || it.node.region() == Some(active),
            ),
            tier: (it.cost_ns / fastest).checked_ilog2().unwrap_or(0),
        });
        let space = state.free_space();
        let affinity = Affinity::new(state, |_| 0);
        Slots {
            state,
            free: free.collect(),
            nodes,
            share,
            triable: OnceCell::new(),
            space,
            affinity,
        }
    }

    fn count(&self) -> usize {
        self.free.iter().map(|free| free.candidate.capacity()).sum()
    }

    /// Returns the nodes for which [`State::avoids`] holds.
    fn avoided(&self, job: &Job) -> Option<&'a BTreeSet<NodeId>> {
        let declined = self.state.declined.get(&job.id())?;
        let triable = || self.triable.get_or_init(|| triable(self.state, job.submit.pool()));
        (job.submit.is_transient() || !triable().is_subset(declined)).then_some(declined)
    }

    /// Returns the position of the free node that a job prefers, among those that may run it.
    fn choose(&self, job: Option<&Job>) -> Option<usize> {
        let (state, share) = (self.state, self.share.as_ref());
        let attempts = job.map_or(&[][..], |job| &job.attempts);
        let avoided = job.and_then(|job| self.avoided(job));
        let is_canary = |it: &Candidate| share.is_some_and(|share| share.canary == it.id);
        let deferred_by = job.and_then(|job| state.setbacks(job.id())).map(|it| &it.workers);
        let is_new = |it: &Candidate| {
            attempts.iter().all(|attempt| attempt.node != it.id)
                && deferred_by.is_none_or(|workers| !workers.contains(&it.id))
        };
        let avoids = |it: &Candidate| avoided.is_some_and(|nodes| nodes.contains(&it.id));
        let fits = |it: &Candidate| {
            !avoids(it) && job.is_none_or(|job| state.accepts_model(job, &it.node.model))
        };
        let others = || self.nodes.iter().filter(|it| !is_canary(it));
        let has_failed = !attempts.is_empty() || deferred_by.is_some_and(|it| !it.is_empty());
        let needs_new = has_failed && others().any(|it| is_new(it) && fits(it));
        let needs_canary = || others().next().is_some() && others().all(avoids);
        let admits_canary =
            share.is_some_and(|it| it.is_due() || (it.percent > 0 && needs_canary()));
        let before = job.and_then(|job| state.node(job.last_node?));
        let goes_on = |Candidate { node, .. }: &Candidate| {
            before.is_some_and(|it| it.class == node.class && it.model == node.model)
        };
        // The last of equals wins: from the back, that is the least id.
        let allowed = self.free.iter().enumerate().rev().filter(|(_, free)| {
            let it = &free.candidate;
            it.capacity() > 0
                && (!needs_new || is_new(it))
                && (admits_canary || !is_canary(it))
                && fits(it)
        });
        let affinity = job.filter(|_| self.free.len() > 1).map(|job| self.affinity.of(job));
        let best = allowed.max_by_key(|(_, free)| {
            let it = &free.candidate;
            let (has_models, used) = affinity.as_ref().map(|of| of(it.id)).unwrap_or_default();
            let fit = (has_models, free.preference, Reverse(used));
            let speed = (Reverse(free.tier), it.slots, Reverse(it.cost_ns));
            (it.slots > 0, is_new(it), goes_on(it), is_canary(it), fit, speed)
        });
        best.map(|(position, _)| position)
    }

    /// Takes the slot that the job prefers.
    fn give(&mut self, id: JobId, job: Option<&Job>) -> Option<Assign> {
        if job.is_some_and(|job| self.space.holds_back(job)) {
            return None;
        }

        let position = self.choose(job)?;
        let chosen = &mut self.free[position].candidate;
        if chosen.slots > 0 {
            chosen.slots -= 1;
        } else {
            chosen.offers -= 1;
            job.filter(|job| job.may_use_offer())?;
        }
        if let Some(share) = &mut self.share {
            share.leases += 1;
            share.canary_leases += u64::from(share.canary == chosen.id);
        }
        Some(Assign { job: id, node: chosen.id, incarnation: chosen.node.incarnation })
    }
}

/// Lists the live, open nodes of a queue with their free slots, and without their costs.
///
/// It runs several times for each job, so it merges four sorted lists and searches none.
fn open_nodes<'a>(
    state: &'a State,
    queue: Option<&str>,
    alive: &BTreeSet<NodeId>,
    taken: &BTreeMap<NodeId, usize>,
) -> Vec<Candidate<'a>> {
    let mut alive = alive.iter().copied().peekable();
    let mut holders = state.leases.iter().map(|(node, _)| *node).peekable();
    let mut offering = state.offers.iter().map(|(node, _)| *node).peekable();
    let mut nodes = Vec::new();
    for (id, node) in state.nodes() {
        let is_open = node.serves.as_deref() == queue && node.is_open() && node.slots > 0;
        if is_open && count_next(&mut alive, id) > 0 {
            let taken = count_next(&mut holders, id) + taken.get(&id).copied().unwrap_or(0);
            let slots = usize::try_from(node.slots).expect("a u32 fits").saturating_sub(taken);
            let offers_max = node.leases_max().saturating_sub(taken + slots);
            let offers = count_next(&mut offering, id).min(offers_max);
            nodes.push(Candidate { id, node, slots, offers, cost_ns: 0 });
        }
    }
    nodes
}

/// Advances ascending ids past `id`, and counts how often it occurs.
fn count_next(ids: &mut Peekable<impl Iterator<Item = NodeId>>, id: NodeId) -> usize {
    std::iter::from_fn(|| ids.next_if(|next| *next <= id)).filter(|next| *next == id).count()
}

impl Share {
    /// Whether the canary would be below its share if the next lease went elsewhere.
    fn is_due(&self) -> bool {
        self.canary_leases * 100 < self.percent * (self.leases + 1)
    }
}

#[cfg(test)]
mod tests;
