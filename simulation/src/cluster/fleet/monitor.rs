//! Checks the ephemeral workers from outside: their membership, their removal, and their leases
//! while their node fails.

use super::dishonest;
use crate::cluster::context::{Context, REACHABLE_MS};
use crate::cluster::hardware::address;
use crate::cluster::host::Host;
use crate::cluster::plan::{Fault, FaultKind};
use crate::cluster::rest::{Broken, Machine};
use atelier_ports::Log;
use atelier_state::fleet::worker_address;
use atelier_state::{Command, FencingToken, JobId, RevokeReason};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time beyond the TTL and the leader's three lease times in which it must remove a worker
/// that has vanished.
pub(super) const EXPIRY_MARGIN_MS: u64 = 15_000;
/// For how many lease times after the failure of its node a worker's leases are watched.
const WATCHED_LEASE_TIMES: u64 = 6;

/// Checks that no ephemeral worker is a Raft member, and that those which have vanished are removed.
#[derive(Default)]
pub(in crate::cluster) struct FleetMonitor {
    /// Since when a leader has had the record of a vanished worker, by leader, term and worker.
    vanished_ms: BTreeMap<(u64, u64, u64), u64>,
}

impl FleetMonitor {
    pub(in crate::cluster) fn check(&mut self, context: &Context) -> Result<(), Broken> {
        let Context { plan, onlooker, .. } = context;
        let Some(fleet) = plan.shape.fleet else { return Ok(()) };
        let (now_ms, before) = (context.now_ms(), std::mem::take(&mut self.vanished_ms));
        let hosts = plan.shape.workers().filter(|machine| context.host(*machine).has_process());
        let running: BTreeSet<u64> = hosts.map(|machine| onlooker.node_of(machine)).collect();
        for peer in context.hosts.iter().filter(|it| !it.is_paused()).filter_map(|it| it.peer()) {
            let status = peer.raft().status().borrow().clone();
            let state = peer.raft().view().borrow().state.clone();
            let is_permanent = |at: &String| plan.shape.permanent().any(|it| address(it) == *at);
            let mut members = status.addresses.iter();
            if let Some((node, _)) =
                members.find(|(node, at)| state.is_ephemeral(**node) || !is_permanent(at))
            {
                return Err(("ephemeral members", format!("worker {node} is a Raft member")));
            }
            // The operator's shorter TTL applies only from the moment at which it commits.
            let ttl_s = state.settings().members_ephemeral_ttl_s();
            if !(status.is_leader && status.quorum_acked && ttl_s == fleet.ttl_s) {
                continue;
            }
            let dishonest = worker_address(dishonest::HOST);
            for (node, _) in state.nodes().filter(|(node, record)| {
                state.is_ephemeral(*node)
                    && !running.contains(&node.0)
                    && record.address != dishonest
            }) {
                let key = (status.node.0, status.term, node.0);
                let since_ms = before.get(&key).copied().unwrap_or(now_ms);
                self.vanished_ms.insert(key, since_ms);
                if now_ms - since_ms > 1_000 * ttl_s + 3 * plan.shape.lease_ms + EXPIRY_MARGIN_MS {
                    let detail = format!(
                        "worker {node} has been gone since {since_ms} ms, and leader {} still has \
                         its record; the TTL is {ttl_s} s",
                        status.node
                    );
                    return Err(("expiry", detail));
                }
            }
        }
        Ok(())
    }
}

/// Says why the cluster's ephemeral workers are not exactly those that should run, and ready.
pub(in crate::cluster) fn rests(context: &Context) -> Result<(), String> {
    let Some(view) = context.newest() else { return Ok(()) };
    let mut running = BTreeSet::new();
    for machine in context.plan.shape.workers() {
        let worker = context.host(machine).worker();
        let worker = worker.ok_or_else(|| format!("no worker runs on machine {machine}"))?;
        let reasons = worker.unready_reasons();
        if !reasons.is_empty() {
            return Err(format!("worker {} is not ready: {}", worker.node(), reasons.join(", ")));
        }
        running.insert(worker.node());
    }
    match BTreeSet::from_iter(view.state.fleet().ephemeral.keys().copied()) {
        known if known == running => Ok(()),
        known => Err(format!("the ephemeral workers are {known:?}, expected {running:?}")),
    }
}

/// Call it just before a fault begins. If that takes their node from some workers and nothing else
/// goes wrong, it checks that the leader takes none of their leases back.
pub(in crate::cluster) fn watch_leases(context: &Arc<Context>, fault: &Fault) {
    let leases = leases_at_risk(context, fault.kind);
    if leases.is_empty() || !has_spare_voter(context) {
        return;
    }
    let (context, fault) = (context.clone(), fault.clone());
    tokio::spawn(async move {
        let end_ms = fault.at_ms + WATCHED_LEASE_TIMES * context.plan.shape.lease_ms;
        context.sleep_until(end_ms).await;
        let others = context.plan.faults.iter().filter(|other| **other != fault);
        let mut spans = Vec::from_iter(others.map(|it| (it.at_ms, it.at_ms + it.for_ms)));
        spans.extend(context.ledger().impaired.iter().map(|(begin, end, _)| (*begin, *end)));
        let acts = context.plan.acts.iter().filter(|act| !act.kind.machines().is_empty());
        spans.extend(acts.map(|act| (act.at_ms, act.at_ms)));
        let overlaps =
            |(begin, end): &(u64, u64)| *begin <= end_ms && fault.at_ms <= end + REACHABLE_MS;
        let Some(view) = context.newest().filter(|_| !spans.iter().any(overlaps)) else { return };
        let log = context.onlooker.log(view.applied);
        let lost = log.iter().flat_map(|entry| &entry.commands).find_map(|command| match command {
            Command::Revoke(it) if it.reason == RevokeReason::Silent => {
                leases.contains(&(it.job, it.token)).then_some(it.token)
            }
            _ => None,
        });
        let Some(token) = lost else { return context.count("a lease outlives its worker's node") };
        let detail = format!("lease {token} was revoked, and the only fault was: {}", fault.kind);
        context.onlooker.accuse("moved worker", detail);
    });
}

/// Lists the leases of the workers that a fault separates from their node.
fn leases_at_risk(context: &Context, kind: FaultKind) -> Vec<(JobId, FencingToken)> {
    use FaultKind::{Crash, Detach, Isolate, Kill, Pause, Refuse};
    let leases_of = |machine: u64| {
        let worker = context.host(machine).worker()?;
        let node = worker.attached_to()?;
        let is_hit = match kind {
            Detach { peer, .. } => peer == machine,
            Crash { peer }
            | Kill { peer }
            | Pause { peer }
            | Isolate { peer }
            | Refuse { peer } => address(peer) == node,
            _ => false,
        };
        let part = worker.part().borrow().clone();
        is_hit.then(|| Vec::from_iter(part.leases.iter().map(|it| (it.job, it.token))))
    };
    context.plan.shape.workers().filter_map(leases_of).flatten().collect()
}

/// Whether the cluster keeps its quorum without any one node.
fn has_spare_voter(context: &Context) -> bool {
    let voters = |host: &Arc<Host>| Some(host.peer()?.raft().status().borrow().voters.len());
    context.hosts.iter().filter_map(voters).min() >= Some(3)
}
