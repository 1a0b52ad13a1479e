//! Demands progress *during* faults, from voters that are healthy and reach each other well.
//!
//! | Throughout [`BOUND_MS`], some such group is | Then |
//! |---|---|
//! | a majority of every membership in that time | a write commits |
//! | the same | no joint configuration lasts that long |
//! | a majority of the first membership, and nothing else has changed | it is one of the last, too |
//!
//! Together they say that the cluster survives as many failures as its list of voters suggests.

use super::context::Context;
use super::features::Feature;
use super::plan::{Fault, FaultKind};
use super::rest::{Broken, Machine};
use super::rig::links;
use atelier_ports::Log;
use atelier_state::{Command, Forget};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The longest time without a write, at the default timers. A hung disk takes 5 s to notice.
const BOUND_MS: u64 = 8_000;
/// Between two samples, each of which proposes a write.
const SAMPLE_MS: u64 = 500;

type Machines = BTreeSet<u64>;

struct Sample {
    at_ms: u64,
    committed: u64,
    /// The machines that take part in Raft, each with its process.
    running: BTreeSet<(u64, u64)>,
    /// The sets of voters that any of them has.
    voter_sets: BTreeSet<Machines>,
    /// Whether all of them have a joint configuration.
    is_joint: bool,
}

/// Checks the properties until the cluster is healed.
pub(super) fn watch(context: &Arc<Context>) {
    if !context.setup.has(Feature::Progress) {
        return;
    }

    let context = context.clone();
    tokio::spawn(async move {
        let mut window = VecDeque::new();
        while context.now_ms() < context.plan.shape.heal_ms {
            sleep(Duration::from_millis(SAMPLE_MS)).await;
            propose(&context);
            window.push_back(Sample::of(&context));
            if window.len() as u64 > BOUND_MS / SAMPLE_MS {
                if let Err((property, detail)) = check(&context, window.make_contiguous()) {
                    context.onlooker.accuse(property, detail);
                }
                window.pop_front();
            }
        }
    });
}

/// Proposes a write that changes nothing to each node that takes itself for the leader.
fn propose(context: &Context) {
    let nodes = context.hosts.iter().filter_map(|host| Some(host.peer()?.raft().clone()));
    for raft in nodes.filter(|raft| raft.status().borrow().is_leader) {
        tokio::spawn(async move {
            let nothing = Command::Forget(Forget { jobs: Vec::new() });
            timeout(Duration::from_millis(SAMPLE_MS), raft.propose(vec![nothing])).await
        });
    }
}

impl Sample {
    fn of(context: &Context) -> Sample {
        let mut running = BTreeSet::new();
        let mut memberships = Vec::new();
        for host in &context.hosts {
            let Some(peer) = host.peer().filter(|it| it.raft().stopped().is_none()) else {
                continue;
            };
            let status = peer.raft().status().borrow().clone();
            // A node that has just joined knows no members yet.
            if !status.voters.is_empty() {
                running.insert((host.id, host.life()));
                memberships.push(context.onlooker.membership(host.id, &status));
            }
        }

        let machines = |nodes: BTreeSet<u64>| {
            nodes.into_iter().map(|it| context.onlooker.machine_of(it)).collect()
        };
        Sample {
            at_ms: context.now_ms(),
            committed: context.onlooker.committed(),
            running,
            is_joint: memberships.iter().all(|sets| sets.len() > 1),
            voter_sets: memberships.into_iter().flatten().map(machines).collect(),
        }
    }
}

fn check(context: &Context, window: &[Sample]) -> Result<(), Broken> {
    let (first, last) = (&window[0], &window[window.len() - 1]);
    let faults = context.plan.faults.iter();
    let faults: Vec<_> =
        faults.filter(|it| it.at_ms <= last.at_ms && first.at_ms <= end_ms(it)).collect();
    let kinds: Vec<_> = faults.iter().map(|fault| fault.kind).collect();
    let steady = first.running.iter().filter(|it| window.iter().all(|at| at.running.contains(it)));
    let groups = healthy_groups(&Vec::from_iter(steady.map(|it| it.0)), &kinds);
    let span = format!("from {} to {} ms", first.at_ms, last.at_ms);

    let decides = |group: &&Machines| window.iter().all(|sample| is_majority(group, sample));
    if let Some(group) = groups.iter().find(decides) {
        if last.committed == first.committed {
            return Err(("progress", format!("{span}, {group:?} are healthy and commit nothing")));
        }
        if window.iter().all(|sample| sample.is_joint) {
            let sets = &last.voter_sets;
            return Err(("joint", format!("{span}, the configuration stays joint: {sets:?}")));
        }
        if !faults.is_empty() {
            context.count("a majority commits during a fault");
        }
        return Ok(());
    }

    // Only a node that has long been down is certainly known to be.
    let is_known = |kind| matches!(kind, FaultKind::Crash { .. });
    let is_steady = faults.iter().all(|it| is_known(it.kind) && it.at_ms + 1_000 < first.at_ms);
    let decided = groups.iter().find(|group| is_majority(group, first));
    // A node that has returned meanwhile may be relied on.
    let running = last.running.iter().map(|(machine, _)| *machine).collect();
    match decided.filter(|_| is_steady && !is_majority(&running, last)) {
        Some(group) => {
            let sets = &last.voter_sets;
            Err(("quorum check", format!("{span}, {group:?} run, and the voters become {sets:?}")))
        }
        None => Ok(()),
    }
}

/// Returns when a fault's effect ends. A sync that began on a slow disk takes its whole time, which
/// is up to one and a half times the average.
fn end_ms(fault: &Fault) -> u64 {
    let last_sync_ms = match fault.kind {
        FaultKind::SlowDisk { by_ms, .. } => by_ms * 3 / 2,
        _ => 0,
    };
    fault.at_ms + fault.for_ms + last_sync_ms
}

fn is_majority(group: &Machines, sample: &Sample) -> bool {
    let has_majority = |voters: &Machines| 2 * voters.intersection(group).count() > voters.len();
    !sample.voter_sets.is_empty() && sample.voter_sets.iter().all(has_majority)
}

/// Lists the subsets of `running` that none of the faults impairs or divides.
fn healthy_groups(running: &[u64], faults: &[FaultKind]) -> Vec<Machines> {
    let subset = |bits: u64| {
        let chosen = running.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
        chosen.map(|(_, machine)| *machine).collect::<Machines>()
    };
    let subsets = (1..1 << running.len()).map(subset);
    subsets.filter(|group| !faults.iter().any(|fault| impairs(*fault, group))).collect()
}

fn impairs(fault: FaultKind, group: &Machines) -> bool {
    use FaultKind::*;
    match fault {
        Engine { .. } | Skew { .. } | FullStore { .. } | CheckpointLoss | Clone { .. } => false,
        PowerCut | SlowLinks { .. } | Resets { .. } => true,
        SlowLine { peer, .. } => group.contains(&peer),
        _ => {
            let machines = group.last().copied().unwrap_or(0);
            let is_inside = |(from, to): &(u64, u64)| group.contains(from) && group.contains(to);
            fault.peer().is_some_and(|peer| group.contains(&peer))
                || links(fault, machines).iter().any(is_inside)
        }
    }
}
