//! Plans with ephemeral workers, and the checks of their membership.
//!
//! The workers' machines are numbered after the spares. A supervisor restarts each one whenever no
//! fault keeps it down, and every process has the machine's address, empty disks and a new node id.

use super::context::Context;
use super::hardware::address;
use super::host::Host;
use super::plan::{Act, ActKind, Fault, FaultKind, Plan, Shape};
use super::rest::{Broken, Machine};
use super::sites::allows_deed;
use crate::plan::within;
use crate::world::{Rng, Trouble};
use atelier_ports::Log;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The default of `members.ephemeral_ttl_s`.
pub(super) const TTL_DEFAULT_S: u64 = 60;
/// The time beyond the TTL in which a leader must notice and remove a worker that has vanished.
const EXPIRY_MARGIN_MS: u64 = 15_000;
/// The supervisor's pause between two starts.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The ephemeral workers of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fleet {
    /// Their number. Only the first is configured with a model.
    pub workers: u64,
    /// The setting `members.ephemeral_ttl_s`.
    pub ttl_s: u64,
    /// Whether they have the only image engines.
    pub only_engines: bool,
}

impl Shape {
    /// Returns the machines of the ephemeral workers.
    pub(super) fn workers(&self) -> RangeInclusive<u64> {
        let last_permanent = self.peers + self.spares;
        last_permanent + 1..=last_permanent + self.fleet.map_or(0, |fleet| fleet.workers)
    }

    /// Returns the machines of the peers and the spares.
    pub(super) fn permanent(&self) -> RangeInclusive<u64> {
        1..=self.peers + self.spares
    }

    /// Returns the number of machines.
    pub(super) fn machines(&self) -> u64 {
        *self.workers().end()
    }
}

impl Plan {
    /// Adds ephemeral workers and their faults.
    #[must_use]
    pub fn with_fleet(self) -> Plan {
        let mut plan = self;
        let rng = &mut Rng::of(plan.shape.seed, "cluster workers");
        let (workers, ttl_s) = (rng.between(2..=3), *rng.pick(&[5, 5, 15, TTL_DEFAULT_S]));
        plan.shape.fleet = Some(Fleet { workers, ttl_s, only_engines: rng.chance(40) });
        plan.deeds.retain(|deed| ttl_s == TTL_DEFAULT_S || allows_deed(deed.kind));
        let Shape { heal_ms, sites, .. } = plan.shape;
        for _ in 0..heal_ms.div_ceil(60_000) * rng.between(1..=3) {
            let longest_ms = *rng.pick(&[3_000, 15_000, 1_000 * ttl_s + 2 * EXPIRY_MARGIN_MS]);
            let for_ms = rng.between(100..=longest_ms.min(heal_ms / 2));
            let at_ms = rng.below(heal_ms - for_ms);
            for kind in worker_faults(rng, plan.shape.workers()) {
                let fault = Fault { at_ms, for_ms, kind };
                if !plan.faults.iter().any(|other| other.ends_with(&fault)) {
                    plan.faults.push(fault);
                }
            }
        }
        if sites.is_none() && rng.chance(30) {
            let kind = ActKind::Promote { peer: plan.shape.machines() };
            plan.acts.push(Act { at_ms: rng.below(heal_ms), kind });
        }
        plan.acts.sort_by_key(|act| act.at_ms);
        plan.faults.sort_by_key(|fault| fault.at_ms);
        plan
    }

    pub(super) fn check_fleet(&self) -> Result<(), String> {
        for fault in &self.faults {
            if let FaultKind::Stop { peer } = fault.kind
                && !self.shape.workers().contains(&peer)
            {
                return Err(format!("the fault \"{}\" needs a worker of \"fleet\"", fault.kind));
            }
        }
        let Some(Fleet { workers, ttl_s, .. }) = self.shape.fleet else { return Ok(()) };
        within("workers", workers, 1, 9)?;
        within("ttl_s", ttl_s, 5, 86_400)?;
        match ttl_s == TTL_DEFAULT_S || self.deeds.iter().all(|deed| allows_deed(deed.kind)) {
            true => Ok(()),
            false => Err(format!("a deed on settings needs a ttl_s of {TTL_DEFAULT_S}")),
        }
    }
}

/// Gives ephemeral workers to two fifths of the plans that roll no disk back.
pub(super) fn draw(rng: &mut Rng, plan: Plan) -> Plan {
    if rng.chance(40) && !plan.has_old_disk() { plan.with_fleet() } else { plan }
}

/// Generates faults that begin and end together.
fn worker_faults(rng: &mut Rng, all: RangeInclusive<u64>) -> Vec<FaultKind> {
    let peer = rng.between(all.clone());
    match rng.below(10) {
        0 | 1 => vec![FaultKind::Stop { peer }],
        2 => all.map(|peer| FaultKind::Stop { peer }).collect(),
        3 => vec![FaultKind::Crash { peer }],
        // A machine that is gone does not even refuse connections.
        4 => vec![FaultKind::Crash { peer }, FaultKind::Isolate { peer }],
        5 | 6 => all.map(|peer| FaultKind::Crash { peer }).collect(),
        7 => vec![FaultKind::Isolate { peer }],
        8 => vec![FaultKind::Pause { peer }],
        _ => vec![FaultKind::Engine { peer, trouble: *rng.pick(&Trouble::ALL) }],
    }
}

/// Starts a worker, and again whenever it has ended or was not admitted.
pub(super) async fn supervise(host: Arc<Host>) {
    loop {
        host.reap();
        host.enable();
        host.start().await;
        sleep(RESTART_PAUSE).await;
    }
}

/// Checks that no ephemeral worker votes, and that those which have vanished are removed.
#[derive(Default)]
pub(super) struct FleetMonitor {
    /// Since when a leader has had a vanished worker as a member, by leader, term and worker.
    vanished_ms: BTreeMap<(u64, u64, u64), u64>,
}

impl FleetMonitor {
    pub(super) fn check(&mut self, context: &Context) -> Result<(), Broken> {
        let (workers, onlooker) = (context.plan.shape.workers(), &context.onlooker);
        if workers.is_empty() {
            return Ok(());
        }
        let mut voters = onlooker.voter_sets().into_iter().flatten();
        if let Some(node) = voters.find(|node| workers.contains(&onlooker.machine_of(*node))) {
            return Err(("ephemeral votes", format!("ephemeral worker {node} is a voter")));
        }
        let (now_ms, before) = (context.now_ms(), std::mem::take(&mut self.vanished_ms));
        for peer in context.hosts.iter().filter(|it| !it.is_paused()).filter_map(|it| it.peer()) {
            let status = peer.raft().status().borrow().clone();
            if !(status.is_leader && status.quorum_acked) {
                continue;
            }
            let ttl_s = peer.raft().view().borrow().state.settings().members_ephemeral_ttl_s();
            for (node, at) in &status.addresses {
                let Some(machine) = workers.clone().find(|it| address(*it) == *at) else {
                    continue;
                };
                if context.host(machine).has_process() && onlooker.node_of(machine) == node.0 {
                    continue;
                }
                let key = (status.node.0, status.term, node.0);
                let since_ms = before.get(&key).copied().unwrap_or(now_ms);
                // The operator's shorter TTL applies only from the moment at which it commits.
                let is_set = context.plan.shape.fleet.is_some_and(|fleet| fleet.ttl_s == ttl_s);
                self.vanished_ms.extend(is_set.then_some((key, since_ms)));
                if now_ms - since_ms > 1_000 * ttl_s + EXPIRY_MARGIN_MS {
                    let detail = format!(
                        "worker {node} has been gone since {since_ms} ms, and leader {} still has \
                         it as a member; the TTL is {ttl_s} s",
                        status.node
                    );
                    return Err(("expiry", detail));
                }
            }
        }
        Ok(())
    }
}

/// Says why the cluster's ephemeral workers are not exactly those that should run.
pub(super) fn rests(context: &Context) -> Result<(), String> {
    let Some(view) = context.newest() else { return Ok(()) };
    let known: BTreeSet<u64> = view.state.fleet().ephemeral.keys().map(|node| node.0).collect();
    let running = context.plan.shape.workers().map(|machine| context.onlooker.node_of(machine));
    match running.collect::<BTreeSet<u64>>() {
        running if running == known => Ok(()),
        running => Err(format!("the ephemeral workers are {known:?}, expected {running:?}")),
    }
}
