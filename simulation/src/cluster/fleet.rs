//! Plans with ephemeral workers, their supervisor and their faults.
//!
//! The workers' machines are numbered after the spares. A supervisor restarts each one whenever no
//! fault keeps it down, and every process has an empty model store and a new node id.

pub(super) mod dishonest;
pub(super) mod keys;
mod monitor;

pub(super) use monitor::{FleetMonitor, rests, watch_leases};

use super::context::Context;
use super::features::{Feature, Task};
use super::hardware::address;
use super::network::Cut;
use super::plan::{Act, ActKind, Fault, FaultKind, Plan, Shape};
use super::sites::allows_deed;
use crate::plan::within;
use crate::world::{Rng, Trouble};
use atelier_state::NodeId;
use atelier_state::features::WORKER_CLIENTS;
use monitor::EXPIRY_MARGIN_MS;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The default of `members.ephemeral_ttl_s`.
pub(super) const TTL_DEFAULT_S: u64 = 60;
/// The supervisor's pause between two starts.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The ephemeral workers of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fleet {
    /// Their number. Only the first is configured with a model, and always has the cluster token.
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
        let minutes = heal_ms.div_ceil(60_000);
        for _ in 0..minutes * rng.between(1..=4) {
            let longest_ms = *rng.pick(&[3_000, 15_000, 1_000 * ttl_s + 2 * EXPIRY_MARGIN_MS]);
            let for_ms = rng.between(100..=longest_ms.min(heal_ms / 2));
            let at_ms = plan.busy_moment(rng).min(heal_ms - for_ms - 1);
            for kind in worker_faults(rng, &plan.shape) {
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
        plan.add_worker_keys(rng, minutes);
        plan.acts.sort_by_key(|act| act.at_ms);
        plan.faults.sort_by_key(|fault| fault.at_ms);
        plan
    }

    fn add_worker_keys(&mut self, rng: &mut Rng, minutes: u64) {
        let mut tasks = Vec::new();
        if rng.chance(70) {
            let kind = ActKind::Enable { feature: Feature::WorkerKeys };
            self.acts.push(Act { at_ms: 0, kind });
            tasks.extend((0..rng.between(0..=minutes)).map(|_| Task::ReplaceWorkerKey));
        }
        if rng.chance(60) {
            tasks.push(Task::AdmitDishonestWorker(rng.between(5..=40)));
        }
        for task in tasks {
            let at_ms = self.busy_moment(rng);
            self.acts.push(Act { at_ms, kind: ActKind::Run { task } });
        }
    }

    /// Returns a time, at which a job often runs.
    fn busy_moment(&self, rng: &mut Rng) -> u64 {
        let Shape { heal_ms, step_ms, .. } = self.shape;
        match !self.wishes.is_empty() && rng.chance(50) {
            true => heal_ms.min(rng.pick(&self.wishes).at_ms + rng.between(0..=8 * step_ms)),
            false => rng.below(heal_ms),
        }
    }

    pub(super) fn check_fleet(&self) -> Result<(), String> {
        for fault in &self.faults {
            if let FaultKind::Stop { peer } | FaultKind::Detach { peer, .. } = fault.kind
                && !self.shape.workers().contains(&peer)
            {
                return Err(format!("the fault \"{}\" needs a worker of \"fleet\"", fault.kind));
            }
        }
        let Some(Fleet { workers, ttl_s, .. }) = self.shape.fleet else { return Ok(()) };
        let is_upgraded = |peer| self.acts.iter().any(|it| it.kind == ActKind::Upgrade { peer });
        if (1..WORKER_CLIENTS).contains(&self.shape.level)
            && !(1..=self.shape.peers).all(is_upgraded)
        {
            let why = format!("no worker is admitted below feature level {WORKER_CLIENTS}");
            return Err(format!("\"fleet\" needs an upgrade of every peer: {why}"));
        }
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
fn worker_faults(rng: &mut Rng, shape: &Shape) -> Vec<FaultKind> {
    let (all, peer) = (shape.workers(), rng.between(shape.workers()));
    match rng.below(14) {
        0 | 1 => vec![FaultKind::Stop { peer }],
        2 => all.map(|peer| FaultKind::Stop { peer }).collect(),
        3 => vec![FaultKind::Crash { peer }],
        // A machine that is gone does not even refuse connections.
        4 => vec![FaultKind::Crash { peer }, FaultKind::Isolate { peer }],
        5 | 6 => all.map(|peer| FaultKind::Crash { peer }).collect(),
        7 => vec![FaultKind::Isolate { peer }],
        8 => vec![FaultKind::Pause { peer }],
        9..=11 => vec![FaultKind::Detach { peer, refused: rng.chance(40) }],
        // It loses some of the nodes, in one direction or in both.
        12 => {
            let links = (1..=shape.peers).flat_map(|node| [(peer, node), (node, peer)]);
            links
                .filter(|_| rng.chance(50))
                .map(|(from, to)| FaultKind::OneWay { from, to })
                .collect()
        }
        _ => vec![FaultKind::Engine { peer, trouble: *rng.pick(&Trouble::ALL) }],
    }
}

/// Starts the workers' supervisors, and has the operator issue their key.
pub(super) fn play(context: &Arc<Context>) {
    tokio::spawn(keys::issue(context.clone()));
    for machine in context.plan.shape.workers() {
        tokio::spawn(supervise(context.clone(), machine));
    }
}

/// Starts a worker, and again whenever it has ended or was not admitted.
async fn supervise(context: Arc<Context>, machine: u64) {
    let host = context.host(machine);
    loop {
        if !host.is_enabled() && host.life() > 0 {
            context.count("an ephemeral worker exits by itself");
        }
        host.reap();
        host.enable();
        host.start().await;
        sleep(RESTART_PAUSE).await;
    }
}

/// Injects [`FaultKind::Stop`].
pub(super) async fn stop(context: &Context, machine: u64, until: Instant) {
    let host = context.host(machine);
    if host.hold_stopped(until).await {
        let node = NodeId(context.onlooker.node_of(machine));
        if context.newest().is_some_and(|view| view.state.node(node).is_none()) {
            context.count("an ephemeral worker leaves");
        }
    }
    sleep_until(until).await;
    host.release().await;
}

/// Injects [`FaultKind::Detach`].
pub(super) async fn detach(context: &Context, machine: u64, refused: bool, until: Instant) {
    let attachment =
        || context.host(machine).worker().and_then(|it| Some((it.node(), it.attached_to()?)));
    let Some((worker, node)) = attachment() else { return };
    let (own, how) = (address(machine), if refused { Cut::Refusing } else { Cut::Silent });
    let links = [(&own, &node), (&node, &own)];
    links.iter().for_each(|(from, to)| context.network.cut(from, to, how));
    sleep_until(until).await;
    if attachment().is_some_and(|(same, other)| same == worker && other != node) {
        context.count("a worker moves to another node");
    }
    links.iter().for_each(|(from, to)| context.network.mend(from, to, how));
}
