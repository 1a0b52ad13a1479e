//! Checks the health of nodes and regions, and decides on failover and failback.
//!
//! The counts are this leader's own. A new leader starts them again, which delays a failback and
//! never hastens one.

use crate::liveness::Liveness;
use atelier_state::regions::{RegionsChange, SwitchCause};
use atelier_state::{NodeId, State, features};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Changes of members and regions in one check; the others follow at the next.
pub(super) const CHANGES_MAX: usize = 8;

/// The health checks of one leadership.
#[derive(Debug, Default)]
pub(super) struct Failover {
    checked_at: Option<Duration>,
    members: BTreeMap<NodeId, Streak>,
    workers: BTreeMap<NodeId, Streak>,
    regions: BTreeMap<String, Streak>,
}

/// Equal results in a row.
#[derive(Clone, Copy, Debug)]
struct Streak {
    passes: bool,
    checks: u64,
    since: Duration,
}

/// Returns why a region cannot serve; `None` if it has a live worker in rotation with a ready engine.
///
/// A node that is loading another version for a rollout counts as ready. Ephemeral workers take no
/// clients and may be scaled to zero, so a region that relies on them needs a live permanent node instead.
pub fn region_fault(state: &State, alive: &BTreeSet<NodeId>, region: &str) -> Option<SwitchCause> {
    if state.fleet().is_used {
        let permanent = || {
            let nodes = state.nodes().filter(|(id, _)| !state.is_ephemeral(*id));
            nodes.filter(|(_, node)| node.region() == Some(region))
        };
        if !permanent().any(|(id, node)| alive.contains(&id) && node.is_open()) {
            return Some(SwitchCause::Unhealthy);
        }
        if !permanent().any(|(id, _)| state.registry().nodes.contains_key(&id)) {
            return None;
        }
    }
    let rollout = state.registry().rollout_in_progress();
    let workers = alive.iter().filter(|id| {
        let is_switching = rollout.is_some_and(|rollout| rollout.switched.contains(id));
        state.node(**id).is_some_and(|node| {
            let is_ready = node.slots > 0 && state.has_eligible_version(**id);
            node.region() == Some(region)
                && state.counts_for_region(node)
                && node.is_open()
                && (is_ready || is_switching)
        })
    });
    let health = workers.map(|node| state.regions().worker(*node)).filter(|it| !it.breaker_open);
    match health.map(|health| health.responds_slowly).min() {
        None => Some(SwitchCause::Unhealthy),
        Some(true) => Some(SwitchCause::Slow),
        Some(false) => None,
    }
}

impl Failover {
    /// Runs a check if one is due, and returns the changes of regions and members that follow.
    pub(super) fn decide(
        &mut self,
        now: Duration,
        state: &State,
        liveness: &Liveness,
    ) -> Vec<RegionsChange> {
        // The first check waits for an interval too: a new leader has not heard from anyone yet.
        let checked_at = self.checked_at.get_or_insert(now);
        let interval = Duration::from_millis(state.settings().health_check_interval_ms());
        if state.features() < features::REGIONS || now.saturating_sub(*checked_at) < interval {
            return Vec::new();
        }
        *checked_at = now;
        let alive = liveness.alive(now, state);
        let mut changes = Vec::from_iter(self.check_regions(now, state, &alive));
        self.check_nodes(now, state, liveness);
        changes.extend(node_changes(&self.members, state));
        changes.truncate(CHANGES_MAX);
        changes
    }

    /// Walks the changes of workers that follow from the last check, and that the state lacks.
    pub(super) fn worker_changes(&self, state: &State) -> impl Iterator<Item = RegionsChange> {
        node_changes(&self.workers, state)
    }

    fn check_nodes(&mut self, now: Duration, state: &State, liveness: &Liveness) {
        let check = |before: &BTreeMap<NodeId, Streak>, node: NodeId| {
            (node, Streak::after(before.get(&node), liveness.is_alive(now, node), now))
        };
        let registered = state.nodes().filter(|(_, node)| node.is_registered()).map(|(id, _)| id);
        let (workers, members): (Vec<NodeId>, Vec<NodeId>) =
            registered.partition(|id| state.admission(*id).is_some());
        self.members = members.into_iter().map(|id| check(&self.members, id)).collect();
        let workers = workers.into_iter().filter(|id| !liveness.awaits_worker(now, *id));
        self.workers = workers.map(|id| check(&self.workers, id)).collect();
    }

    fn check_regions(
        &mut self,
        now: Duration,
        state: &State,
        alive: &BTreeSet<NodeId>,
    ) -> Option<RegionsChange> {
        let regions = state.regions();
        // A region that only workers name can never serve, and each worker may name another.
        let members = state.nodes().filter(|(id, _)| !state.is_ephemeral(*id));
        let mut names: BTreeSet<&str> = members.filter_map(|(_, it)| it.region()).collect();
        names.extend([regions.primary.as_str(), regions.active.as_str()]);
        let streak = |name: &str| {
            Streak::after(self.regions.get(name), region_fault(state, alive, name).is_none(), now)
        };
        self.regions = names.into_iter().map(|name| (name.to_owned(), streak(name))).collect();
        if regions.primary.is_empty() {
            return None;
        }
        let (active, primary) = (self.regions[&regions.active], self.regions[&regions.primary]);
        if !active.passes && active.checks >= state.settings().health_failed_checks() {
            let healthy = self.regions.iter().filter(|(_, streak)| streak.passes);
            let (to, _) = healthy.min_by_key(|(name, it)| (**name != regions.primary, it.since))?;
            let cause = region_fault(state, alive, &regions.active)?;
            return Some(RegionsChange::Switch(to.clone(), cause));
        }
        let is_away = regions.active != regions.primary && !regions.is_held();
        let has_recovered = now.saturating_sub(primary.since).as_secs() >= state.failback_s();
        (is_away && primary.passes && has_recovered)
            .then(|| RegionsChange::Switch(regions.primary.clone(), SwitchCause::Failback))
    }
}

fn node_changes(
    streaks: &BTreeMap<NodeId, Streak>,
    state: &State,
) -> impl Iterator<Item = RegionsChange> {
    let settings = state.settings();
    let (failures, successes) =
        (settings.health_failed_checks(), settings.health_breaker_successes());
    streaks.iter().filter_map(move |(node, streak)| {
        let needed = match (state.regions().unresponsive.contains(node), streak.passes) {
            (false, false) => failures,
            (true, true) => successes,
            _ => return None,
        };
        (streak.checks >= needed && state.node(*node).is_some())
            .then_some(RegionsChange::SetUnresponsive(*node, !streak.passes))
    })
}

impl Streak {
    fn after(before: Option<&Streak>, passes: bool, now: Duration) -> Streak {
        match before.filter(|before| before.passes == passes) {
            Some(before) => Streak { checks: before.checks + 1, ..*before },
            None => Streak { passes, checks: 1, since: now },
        }
    }
}

#[cfg(test)]
mod tests;
