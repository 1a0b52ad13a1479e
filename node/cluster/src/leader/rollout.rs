//! Advances a rollout one step at a time, and makes an unpinned cluster follow its nodes' models.
//!
//! All progress is in the replicated state, so a new leader continues where the last one stopped.
//! Verdicts that need no clock, such as failed jobs and slow probes, are made by `apply`.

use super::Moment;
use crate::liveness::Liveness;
use atelier_state::registry::{
    RegistryChange, Rollback, RollbackCause, Rollout, RolloutPhase, RolloutStep, STRIKES_MAX,
    StorageFaultKind, VersionId,
};
use atelier_state::{LogIndex, NodeId, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A rollout waits this long for an unresponsive node, and then continues without it.
const ABSENCE_MAX: Duration = Duration::from_secs(10);
/// An unresponsive node's model counts towards the majority for this long, which covers a reboot.
const VOTE_KEPT: Duration = Duration::from_secs(300);
/// Canaries of one rollout. A candidate that takes its node down must not reach every node.
const CANARIES_MAX: u32 = 3;

/// What one leadership remembers about models.
#[derive(Debug, Default)]
pub(super) struct Rollouts {
    /// When each node with an engine was last alive, or first seen by this leader.
    last_alive: BTreeMap<NodeId, Duration>,
    /// The canary phase that this leader watches, and since when.
    soak: Option<((LogIndex, u64), Duration)>,
}

/// A rollout, and the nodes that take part in it.
struct Round<'a> {
    state: &'a State,
    rollout: &'a Rollout,
    /// Undrained nodes with an engine that responded within [`ABSENCE_MAX`].
    present: BTreeSet<NodeId>,
    /// Those of them that respond now.
    alive: BTreeSet<NodeId>,
}

/// Chooses the node that tries a candidate first: the last one that is serving in the active region.
///
/// Placement prefers low ids, so the last node is the least likely to be busy.
pub fn choose_canary(state: &State, alive: &BTreeSet<NodeId>) -> Option<NodeId> {
    let able = alive.iter().copied().filter(|node| takes_part(state, *node));
    able.max_by_key(|node| (is_serving(state, *node), state.is_in_active_region(*node)))
}

impl Rollouts {
    /// Returns the next change of the registry, if one is due.
    pub(super) fn decide(
        &mut self,
        at: Moment,
        state: &State,
        liveness: &Liveness,
    ) -> Option<RegistryChange> {
        let registry = state.registry();
        self.last_alive.retain(|node, _| registry.nodes.contains_key(node));
        for node in registry.nodes.keys() {
            if liveness.is_alive(at.now, *node) || !self.last_alive.contains_key(node) {
                self.last_alive.insert(*node, at.now);
            }
        }
        if !registry.pinned {
            return majority(state, self.seen_within(at.now, VOTE_KEPT))
                .map(RegistryChange::Follow);
        }
        let rollout = registry.rollout_in_progress()?;
        let present = self.seen_within(at.now, ABSENCE_MAX).filter(|it| takes_part(state, *it));
        let present: BTreeSet<NodeId> = present.collect();
        let alive = &liveness.alive(at.now, state) & &present;
        let step = Round { state, rollout, present, alive }.step(self.has_soaked(at, rollout))?;
        Some(RegistryChange::Advance(rollout.number, step))
    }

    fn seen_within(&self, now: Duration, limit: Duration) -> impl Iterator<Item = NodeId> {
        let recent =
            self.last_alive.iter().filter(move |(_, at)| now.saturating_sub(**at) <= limit);
        recent.map(|(node, _)| *node)
    }

    /// Whether the soak time has passed, by the cluster's clock or by this leader's own observation.
    fn has_soaked(&mut self, at: Moment, rollout: &Rollout) -> bool {
        if rollout.phase != RolloutPhase::Canary {
            return false;
        }
        let phase = (rollout.number, rollout.phase_ms);
        let (_, since) = self.soak.filter(|(known, _)| *known == phase).unwrap_or((phase, at.now));
        self.soak = Some((phase, since));
        let stamped_ms = if at.is_agreed { at.wall_ms.saturating_sub(rollout.phase_ms) } else { 0 };
        let elapsed = at.now.saturating_sub(since).max(Duration::from_millis(stamped_ms));
        elapsed >= Duration::from_secs(rollout.plan.soak_s.into())
    }
}

impl Round<'_> {
    fn step(&self, has_soaked: bool) -> Option<RolloutStep> {
        if let Some(rollback) = self.full_disk().or_else(|| self.failing_without_comparison()) {
            return Some(RolloutStep::Abort(rollback));
        }
        let Rollout { plan, canary, failed, .. } = self.rollout;
        match self.rollout.phase {
            RolloutPhase::Fetching if !self.present.iter().all(|node| self.stores(*node)) => None,
            RolloutPhase::Fetching if plan.reverts => Some(RolloutStep::Promote),
            RolloutPhase::Fetching | RolloutPhase::Probing | RolloutPhase::Canary
                if canary.is_none_or(|canary| !self.present.contains(&canary)) =>
            {
                self.next_canary()
            }
            RolloutPhase::Canary if has_soaked && !plan.manual => Some(RolloutStep::Promote),
            // Jobs that failed on the candidate first get their chance on the stable version.
            RolloutPhase::Switching
                if failed.is_empty() || self.stable_nodes().next().is_none() =>
            {
                self.next_switch()
            }
            _ => None,
        }
    }

    fn next_canary(&self) -> Option<RolloutStep> {
        if self.rollout.canaries >= CANARIES_MAX {
            let detail = format!("{CANARIES_MAX} canaries stopped responding or were drained");
            let (cause, node) = (RollbackCause::CanariesLost, self.rollout.canary);
            return Some(RolloutStep::Abort(Rollback { cause, node, detail }));
        }
        let holders = self.alive.iter().copied().filter(|node| self.stores(*node)).collect();
        choose_canary(self.state, &holders).map(RolloutStep::ChooseCanary)
    }

    fn next_switch(&self) -> Option<RolloutStep> {
        let switched = &self.present & &self.rollout.switched;
        let is_back = |node: &NodeId| self.alive.contains(node) && is_serving(self.state, *node);
        if !switched.iter().all(is_back) {
            return None;
        }
        let is_able = |node: &NodeId| self.alive.contains(node) && self.stores(*node);
        let next = match self.stable_nodes().next() {
            // The standby switches last.
            Some(_) => self
                .stable_nodes()
                .filter(is_able)
                .min_by_key(|node| !self.state.is_in_active_region(*node)),
            None if switched.is_empty() => self.present.iter().copied().find(is_able),
            // A node that is not serving loads the active version by itself.
            None => return Some(RolloutStep::Finish),
        };
        next.map(RolloutStep::Switch)
    }

    fn full_disk(&self) -> Option<Rollback> {
        self.alive.iter().find_map(|node| {
            let fault = self.state.registry().nodes[node].fault.as_ref()?;
            let (cause, node) = (RollbackCause::DiskFull, Some(*node));
            (fault.version == self.rollout.plan.to && fault.kind == StorageFaultKind::Disk)
                .then(|| Rollback { cause, node, detail: fault.detail.clone() })
        })
    }

    /// With no stable node to compare with, every failed job counts as a strike.
    fn failing_without_comparison(&self) -> Option<Rollback> {
        let failed = self.rollout.failed.len() + self.rollout.strikes as usize;
        (failed >= STRIKES_MAX as usize && self.stable_nodes().next().is_none()).then(|| {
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
        self.state.registry().nodes[&node].stored.contains(&self.rollout.plan.to)
    }
}

/// Returns the version that more nodes have than any other, unless it is already active.
fn majority(state: &State, voters: impl Iterator<Item = NodeId>) -> Option<VersionId> {
    let registry = state.registry();
    let mut votes = BTreeMap::<VersionId, usize>::new();
    for own in voters.filter_map(|node| registry.nodes[&node].own.as_ref()) {
        *votes.entry(own.id()).or_default() += 1;
    }
    let active = registry.active.and_then(|active| votes.get(&active).copied()).unwrap_or(0);
    let (best, count) = votes.into_iter().max_by_key(|(_, count)| *count)?;
    (count > active).then_some(best)
}

fn takes_part(state: &State, node: NodeId) -> bool {
    state.registry().nodes.contains_key(&node) && state.node(node).is_some_and(|it| it.is_open())
}

fn is_serving(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|it| it.slots > 0) && state.has_eligible_version(node)
}
