//! Advances a rollout one step at a time, and makes an unpinned cluster follow its nodes' models.
//!
//! All progress is in the replicated state, so a new leader continues where the last one stopped.
//! Verdicts that need no clock, such as failed jobs and slow probes, are made by `apply`.
//!
//! Workers may keep coming and going. So a phase waits only for those that were there when it
//! began, and a rollout that keeps losing its canary has a deadline of its own.

use super::Moment;
use crate::liveness::Liveness;
use atelier_state::limits::SOAK_S_MAX;
use atelier_state::mutants::FeatureBug;
use atelier_state::registry::{
    RegistryChange, Rollback, RollbackCause, Rollout, RolloutPhase, RolloutStep, STRIKES_MAX,
    StorageFaultKind, VersionId,
};
use atelier_state::{LogIndex, NodeId, State, features};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A rollout waits this long for an unresponsive node, and then continues without it.
const ABSENCE_MAX: Duration = Duration::from_secs(10);
/// A canary returns to the stable version after no other worker has been serving for this long.
const ALONE_MAX: Duration = Duration::from_secs(5);
/// An unresponsive node's model counts towards the majority for this long, which covers a reboot.
const VOTE_KEPT: Duration = Duration::from_secs(300);
/// Canaries of one rollout. A candidate that takes its node down must not reach every node.
const CANARIES_MAX: u32 = 3;
/// One in so many ephemeral workers may be switching at a time.
const SWITCHING_PARTS: usize = 10;
/// Switches of one round, each of which copies the registry. Further ones follow in the next.
pub(super) const SWITCHES_MAX: usize = 16;

/// What one leadership remembers about models.
#[derive(Debug, Default)]
pub(super) struct Rollouts {
    /// When each node with an engine was last alive, or first seen by this leader.
    last_alive: BTreeMap<NodeId, Duration>,
    /// The phase that this leader watches.
    watched: Option<Watched>,
    /// Since when no worker but the canary has been serving.
    alone_since: Option<Duration>,
    /// Since when the rollout has been waiting for each ephemeral worker.
    awaited_since: BTreeMap<NodeId, Duration>,
}

/// A phase of a rollout, as this leader first saw it.
#[derive(Clone, Copy, Debug)]
struct Watched {
    number: LogIndex,
    /// With its start by the cluster's clock.
    phase: (RolloutPhase, u64),
    since: Duration,
    rollout_since: Duration,
    /// The last node id that had been given. A worker with a higher one is new.
    last_id: u64,
}

/// A rollout, and the nodes that take part in it.
struct Round<'a> {
    state: &'a State,
    rollout: &'a Rollout,
    /// Undrained nodes with an engine that responded within [`ABSENCE_MAX`].
    present: BTreeSet<NodeId>,
    /// Those of them that respond now.
    alive: BTreeSet<NodeId>,
    /// The workers that the rollout no longer waits for.
    late: BTreeSet<NodeId>,
    /// The time since the phase began.
    elapsed: Duration,
    /// The time since the rollout began.
    age: Duration,
}

/// Chooses the node that tries a candidate first: the last one that is serving in the active region.
///
/// Placement prefers low ids, so the last node is the least likely to be busy. A permanent node is
/// preferred to an ephemeral worker, and of those the oldest, which an autoscaler stops last. In a cluster of
/// several workers there is no canary while it would leave none on the stable version.
pub fn choose_canary(state: &State, alive: &BTreeSet<NodeId>) -> Option<NodeId> {
    let able: Vec<NodeId> = alive.iter().copied().filter(|node| takes_part(state, *node)).collect();
    // Where none serves, the candidate may be the remedy.
    let serving = able.iter().filter(|node| is_serving(state, **node)).count();
    if state.has_several_workers() && (able.len() == 1 || serving == 1) {
        return None;
    }
    able.into_iter().max_by_key(|node| {
        let lifetime = if state.is_ephemeral(*node) { Reverse(node.0) } else { Reverse(0) };
        (is_serving(state, *node), state.is_in_active_region(*node), lifetime)
    })
}

impl Rollouts {
    /// Returns the next change of the registry, if one is due, or several switches.
    pub(super) fn decide(
        &mut self,
        at: Moment,
        state: &State,
        liveness: &Liveness,
    ) -> Vec<RegistryChange> {
        let registry = state.registry();
        self.last_alive.retain(|node, _| registry.nodes.contains_key(node));
        for node in registry.nodes.keys() {
            if liveness.is_alive(at.now, *node) || !self.last_alive.contains_key(node) {
                self.last_alive.insert(*node, at.now);
            }
        }
        if !registry.pinned {
            let majority = majority(state, self.seen_within(at.now, VOTE_KEPT));
            return Vec::from_iter(majority.map(RegistryChange::Follow));
        }
        let Some(rollout) = registry.rollout_in_progress() else { return Vec::new() };
        let (round, new_workers) = self.round(at, state, rollout, liveness);
        let is_alone = rollout.canary.is_some() && round.stable_nodes().next().is_none();
        self.alone_since = is_alone.then(|| self.alone_since.unwrap_or(at.now));
        let is_stranded = self.alone_since.is_some_and(|it| at.now.saturating_sub(it) > ALONE_MAX);
        let mut steps = Vec::from_iter(round.step(is_stranded));
        if steps.is_empty() {
            steps = round.switches();
        }
        if steps.is_empty() {
            steps.extend(round.time_out());
        }
        if steps.is_empty() && rollout.phase == RolloutPhase::Switching {
            // A new worker starts on the candidate, so the number of nodes that are left to switch
            // only falls.
            steps.extend(
                new_workers.difference(&rollout.switched).copied().map(RolloutStep::Switch),
            );
        }
        let advance = |step| RegistryChange::Advance(rollout.number, step);
        steps.into_iter().take(SWITCHES_MAX).map(advance).collect()
    }

    /// Returns the nodes that take part and, separately, the new workers that the phase would have
    /// to wait for.
    fn round<'a>(
        &mut self,
        at: Moment,
        state: &'a State,
        rollout: &'a Rollout,
        liveness: &Liveness,
    ) -> (Round<'a>, BTreeSet<NodeId>) {
        let watched = self.watch(at.now, state, rollout);
        let is_new_worker = |node: &NodeId| {
            let is_ready = match rollout.phase {
                RolloutPhase::Fetching => stores(state, rollout, *node),
                RolloutPhase::Switching => {
                    rollout.switched.contains(node) && is_serving(state, *node)
                }
                _ => true,
            };
            !is_ready && node.0 > watched.last_id && state.admission(*node).is_some()
        };
        let seen = self.seen_within(at.now, ABSENCE_MAX).filter(|it| takes_part(state, *it));
        let (new_workers, all): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            without_unfit(state, rollout, seen.collect()).into_iter().partition(is_new_worker);
        let present = self.without_late_workers(at.now, state, rollout, all.clone());
        let (alive, late) = (&liveness.alive(at.now, state) & &present, &all - &present);
        // By the cluster's clock or by this leader's own observation.
        let age_of = |stamp_ms: u64, since: Duration| {
            let stamped_ms = if at.is_agreed { at.wall_ms.saturating_sub(stamp_ms) } else { 0 };
            at.now.saturating_sub(since).max(Duration::from_millis(stamped_ms))
        };
        let elapsed = age_of(rollout.phase_ms, watched.since);
        let age = age_of(rollout.started_ms, watched.rollout_since);
        (Round { state, rollout, present, alive, late, elapsed, age }, new_workers)
    }

    /// Leaves out the ephemeral workers that have kept the rollout waiting for `members.ephemeral_ttl_s`.
    /// Each takes part again once it is ready, or loads the active version by itself.
    fn without_late_workers(
        &mut self,
        now: Duration,
        state: &State,
        rollout: &Rollout,
        mut present: BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        let is_awaited = |node: &&NodeId| match rollout.phase {
            _ if !state.is_ephemeral(**node) => false,
            RolloutPhase::Switching if rollout.switched.contains(node) => {
                !is_serving(state, **node)
            }
            RolloutPhase::Fetching | RolloutPhase::Switching => !stores(state, rollout, **node),
            _ => false,
        };
        let since = |node: &NodeId| (*node, *self.awaited_since.get(node).unwrap_or(&now));
        self.awaited_since = present.iter().filter(is_awaited).map(since).collect();
        let ttl = Duration::from_secs(state.settings().members_ephemeral_ttl_s());
        present.retain(|node| self.awaited_since.get(node).is_none_or(|it| now - *it < ttl));
        present
    }

    fn seen_within(&self, now: Duration, limit: Duration) -> impl Iterator<Item = NodeId> {
        let recent =
            self.last_alive.iter().filter(move |(_, at)| now.saturating_sub(**at) <= limit);
        recent.map(|(node, _)| *node)
    }

    fn watch(&mut self, now: Duration, state: &State, rollout: &Rollout) -> Watched {
        let (number, phase) = (rollout.number, (rollout.phase, rollout.phase_ms));
        let before = self.watched.filter(|it| it.number == number);
        let rollout_since = before.map_or(now, |it| it.rollout_since);
        let last_id = state.fleet().last_id;
        let new = Watched { number, phase, since: now, rollout_since, last_id };
        *self.watched.insert(before.filter(|it| it.phase == phase).unwrap_or(new))
    }
}

impl Round<'_> {
    /// `is_stranded`: no worker but the canary has been serving for a while.
    fn step(&self, is_stranded: bool) -> Option<RolloutStep> {
        if let Some(rollback) = self.full_disk().or_else(|| self.failing_without_comparison()) {
            return Some(RolloutStep::Abort(rollback));
        }
        let Rollout { plan, canary, .. } = self.rollout;
        match self.rollout.phase {
            RolloutPhase::Fetching if !self.present.iter().all(|node| self.stores(*node)) => None,
            RolloutPhase::Fetching if plan.reverts => Some(RolloutStep::Promote),
            // A candidate that gets no jobs needs no node after its probes.
            RolloutPhase::Canary if plan.share_percent == 0 => match canary {
                Some(_) if self.has_pauses() && !FeatureBug::ShareZeroIgnored.is_on() => {
                    Some(RolloutStep::ReleaseCanary)
                }
                _ => self.promotion(),
            },
            RolloutPhase::Fetching | RolloutPhase::Probing | RolloutPhase::Canary
                if canary.is_none_or(|canary| !self.present.contains(&canary)) =>
            {
                self.next_canary()
            }
            RolloutPhase::Probing | RolloutPhase::Canary if is_stranded && self.can_pause() => {
                Some(RolloutStep::ReleaseCanary)
            }
            RolloutPhase::Canary => self.promotion(),
            RolloutPhase::Switching => self.is_switched().then_some(RolloutStep::Finish),
            _ => None,
        }
    }

    fn promotion(&self) -> Option<RolloutStep> {
        let Rollout { plan, succeeded, .. } = self.rollout;
        let is_due = self.elapsed >= Duration::from_secs(plan.soak_s.into())
            && *succeeded >= self.state.settings().models_canary_jobs_min();
        (is_due && !plan.manual).then_some(RolloutStep::Promote)
    }

    fn time_out(&self) -> Option<RolloutStep> {
        let (_, deadline_s) = self.state.rollout_phase_limits_s()?;
        if self.elapsed < Duration::from_secs(deadline_s) {
            return self.time_out_unpromoted();
        }
        let Rollout { phase, canary, plan, succeeded, .. } = self.rollout;
        let lacking = self.present.iter().copied().find(|node| !self.stores(*node));
        let (node, awaited) = match phase {
            _ if self.state.is_rollout_paused() => (None, "a second worker".to_owned()),
            RolloutPhase::Fetching => (lacking, "the candidate's files".to_owned()),
            RolloutPhase::Probing => (*canary, "the probes".to_owned()),
            RolloutPhase::Canary if plan.manual => (None, "promotion".to_owned()),
            RolloutPhase::Canary => (None, format!("enough jobs; {succeeded} succeeded")),
            _ => (None, "the nodes to switch".to_owned()),
        };
        let detail = format!("timed out after {deadline_s} s while waiting for {awaited}");
        Some(RolloutStep::Abort(Rollback { cause: RollbackCause::TimedOut, node, detail }))
    }

    /// Each new canary begins the phases again, and one that is released does not count as lost.
    fn time_out_unpromoted(&self) -> Option<RolloutStep> {
        let Rollout { phase, plan, .. } = self.rollout;
        let timeout_s = self.state.settings().models_phase_timeout_s();
        let soak_s = u64::from(if plan.manual { SOAK_S_MAX } else { plan.soak_s });
        // The files, and for each canary the probes and the trial.
        let deadline_s = timeout_s + u64::from(CANARIES_MAX) * (2 * timeout_s + soak_s);
        (*phase != RolloutPhase::Switching && self.age.as_secs() >= deadline_s).then(|| {
            let detail =
                format!("timed out after {deadline_s} s while waiting for a canary that stays");
            RolloutStep::Abort(Rollback { cause: RollbackCause::TimedOut, node: None, detail })
        })
    }

    fn has_pauses(&self) -> bool {
        self.state.features() >= features::CLUSTER_ID
    }

    /// Whether releasing the canary would bring the stable version back. It must have run there.
    fn can_pause(&self) -> bool {
        let may_load = self.rollout.stable_probes.is_some() || self.present.len() == 1;
        self.has_pauses() && self.state.has_several_workers() && may_load
    }

    fn next_canary(&self) -> Option<RolloutStep> {
        if self.rollout.canaries >= CANARIES_MAX {
            let detail = format!("{CANARIES_MAX} canaries stopped responding or were drained");
            let (cause, node) = (RollbackCause::CanariesLost, self.rollout.canary);
            return Some(RolloutStep::Abort(Rollback { cause, node, detail }));
        }
        let holders = self.alive.iter().copied().filter(|node| self.stores(*node)).collect();
        let is_lost = self.rollout.canary.is_some() && self.has_pauses();
        let chosen = choose_canary(self.state, &holders).map(RolloutStep::ChooseCanary);
        chosen.or((is_lost && self.state.has_several_workers()).then_some(RolloutStep::DropCanary))
    }

    /// Whether the candidate can become active. A node that is not serving then loads it by itself,
    /// and so do the late workers, so there must be no more of those than may switch at a time.
    fn is_switched(&self) -> bool {
        let late = self.late.iter().filter(|node| is_serving(self.state, **node));
        !self.present.is_disjoint(&self.rollout.switched)
            && self.switching().next().is_none()
            && self.stable_nodes().next().is_none()
            && late.count() <= self.switching_max()
    }

    /// Returns the switches that can begin now. At most one permanent node switches at a time.
    fn switches(&self) -> Vec<RolloutStep> {
        let Rollout { phase, switched, failed, .. } = self.rollout;
        if *phase != RolloutPhase::Switching {
            return Vec::new();
        }
        let is_able = |node: &NodeId| self.alive.contains(node) && self.stores(*node);
        if self.stable_nodes().next().is_none() {
            let first = self.present.iter().copied().find(is_able);
            let first = first.filter(|_| self.present.is_disjoint(switched));
            return Vec::from_iter(first.map(RolloutStep::Switch));
        }
        // Jobs that failed on the candidate first get their chance on the stable version.
        let mut next =
            Vec::from_iter(self.stable_nodes().filter(|it| failed.is_empty() && is_able(it)));
        // The standby switches last.
        if next.iter().any(|node| self.state.is_in_active_region(*node)) {
            next.retain(|node| self.state.is_in_active_region(*node));
        }
        let is_permanent = |node: NodeId| !self.state.is_ephemeral(node);
        let mut has_permanent = self.switching().any(is_permanent);
        next.retain(|node| !is_permanent(*node) || !std::mem::replace(&mut has_permanent, true));
        let room = self.switching_max().saturating_sub(self.switching().count());
        next.into_iter().take(room).map(RolloutStep::Switch).collect()
    }

    /// Walks the nodes that were switched and do not serve yet. A worker that has served the
    /// candidate and then vanished is not waited for: in a large fleet there is always one.
    fn switching(&self) -> impl Iterator<Item = NodeId> {
        self.present.intersection(&self.rollout.switched).copied().filter(move |node| {
            let is_there = self.alive.contains(node) || self.state.is_ephemeral(*node);
            !(is_there && is_serving(self.state, *node))
        })
    }

    fn switching_max(&self) -> usize {
        let workers = self.present.union(&self.late).filter(|it| self.state.is_ephemeral(**it));
        (workers.count() / SWITCHING_PARTS).max(1)
    }

    fn full_disk(&self) -> Option<Rollback> {
        self.alive.iter().find_map(|node| {
            let detail = disk_fault(self.state, self.rollout, *node)?.to_owned();
            Some(Rollback { cause: RollbackCause::DiskFull, node: Some(*node), detail })
        })
    }

    /// With no stable node to compare with, every failed job counts as a strike.
    fn failing_without_comparison(&self) -> Option<Rollback> {
        let failed = self.rollout.failed.len() + self.rollout.strikes as usize;
        let will_compare = self.rollout.phase != RolloutPhase::Switching
            && (self.can_pause() || self.rollout.canary.is_none());
        let is_alone = self.stable_nodes().next().is_none() && !will_compare;
        (failed >= STRIKES_MAX as usize && is_alone).then(|| {
            let detail =
                format!("{failed} jobs failed on it, and no node serves the stable version");
            Rollback { cause: RollbackCause::JobsFailed, node: None, detail }
        })
    }

    fn stable_nodes(&self) -> impl Iterator<Item = NodeId> {
        let unswitched = self.present.difference(&self.rollout.switched).copied();
        unswitched.filter(|node| is_serving(self.state, *node))
    }

    fn stores(&self, node: NodeId) -> bool {
        stores(self.state, self.rollout, node)
    }
}

/// Returns the version that more nodes have than any other, unless it is already active. Ephemeral
/// workers only bring the first version: otherwise one new worker could replace the fleet's model.
fn majority(state: &State, voters: impl Iterator<Item = NodeId>) -> Option<VersionId> {
    let registry = state.registry();
    let mut votes = BTreeMap::<VersionId, usize>::new();
    let is_decided_by_permanent = registry.active.is_some()
        || registry.nodes.iter().any(|(node, it)| it.own.is_some() && !state.is_ephemeral(*node));
    let voters = voters.filter(|node| !(is_decided_by_permanent && state.is_ephemeral(*node)));
    for own in voters.filter_map(|node| registry.nodes[&node].own.as_ref()) {
        *votes.entry(own.id()).or_default() += 1;
    }
    let active = registry.active.and_then(|active| votes.get(&active).copied()).unwrap_or(0);
    let (best, count) = votes.into_iter().max_by_key(|(_, count)| *count)?;
    (count > active).then_some(best)
}

/// Leaves out the nodes that cannot store the candidate, unless that is all of them. Only a
/// permanent node, which keeps the cluster's copies, stops a rollout for that; none stops a rollback.
fn without_unfit(state: &State, rollout: &Rollout, nodes: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let is_unfit = |node: NodeId| {
        let has_veto = !state.is_ephemeral(node) && !rollout.plan.reverts;
        !has_veto && disk_fault(state, rollout, node).is_some()
    };
    let fit = BTreeSet::from_iter(nodes.iter().copied().filter(|node| !is_unfit(*node)));
    if fit.is_empty() { nodes } else { fit }
}

/// Returns why a node's disk cannot take the candidate.
fn disk_fault<'a>(state: &'a State, rollout: &Rollout, node: NodeId) -> Option<&'a str> {
    let fault = state.registry().nodes[&node].fault.as_ref()?;
    (fault.version == rollout.plan.to && fault.kind == StorageFaultKind::Disk)
        .then_some(&fault.detail)
}

fn takes_part(state: &State, node: NodeId) -> bool {
    state.registry().nodes.contains_key(&node) && state.node(node).is_some_and(|it| it.is_open())
}

fn stores(state: &State, rollout: &Rollout, node: NodeId) -> bool {
    state.registry().nodes[&node].stored.contains(&rollout.plan.to)
}

fn is_serving(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|it| it.slots > 0) && state.has_eligible_version(node)
}
