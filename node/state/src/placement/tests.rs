//! Compares placement and the index of speeds with their rules, written without regard to cost.

use super::*;
use crate::command::{Command, RaiseFeatures, RegisterNode, RemoveNode, Submit};
use crate::job::Attempt;
use crate::lease::FencingToken;
use crate::regions::{REGION_LABEL, RegionsChange, WorkerHealth};
use crate::registry::{Blob, Manifest, RegistryChange, RolloutPlan};
use crate::{Digest, LogIndex, features, part::Peers};
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use std::sync::Arc;

const NODES: u64 = 6;

#[derive(Clone, Debug)]
enum Step {
    Register { node: NodeId, slots: u32, class: u8, version: u8 },
    Report(NodeId, WorkerHealth),
    Remove(NodeId),
    MoveNorth(NodeId),
    Lease(NodeId),
    Submit { failed_on: Option<NodeId>, declined: BTreeSet<NodeId> },
}

fn node() -> impl Strategy<Value = NodeId> {
    (1..=NODES).prop_map(NodeId)
}

fn step() -> impl Strategy<Value = Step> {
    let cost = prop::sample::select(vec![0_u64, 10, 15, 40, 200]);
    let declined = prop_oneof![Just(BTreeSet::new()), btree_set(node(), 0..6)];
    prop_oneof![
        6 => (node(), 0..4_u32, 0..2_u8, prop::bool::weighted(0.2)).prop_map(
            |(node, slots, class, is_next)| {
                Step::Register { node, slots, class, version: u8::from(is_next) }
            }
        ),
        6 => (node(), cost, prop::bool::weighted(0.2)).prop_map(|(node, cost_ns, breaker_open)| {
            Step::Report(node, WorkerHealth { cost_ns, breaker_open, responds_slowly: false })
        }),
        1 => node().prop_map(Step::Remove),
        2 => node().prop_map(Step::MoveNorth),
        2 => node().prop_map(Step::Lease),
        4 => (prop::option::of(node()), declined)
            .prop_map(|(failed_on, declined)| Step::Submit { failed_on, declined }),
    ]
}

fn manifest(version: u8) -> Manifest {
    let blob = Blob { digest: Digest([version; 32]), bytes: 1 };
    Manifest::new("toy", [("weights".to_owned(), blob)]).expect("a valid path")
}

fn apply(state: &mut State, command: Command) {
    state.apply(LogIndex(state.applied().0 + 1), &command);
}

fn register(node: NodeId, slots: u32, class: u8, version: u8) -> Command {
    Command::RegisterNode(RegisterNode {
        node,
        address: "http://a:1".to_owned(),
        incarnation: 1,
        slots,
        class: class.to_string(),
        model: manifest(version).label().to_string(),
        witness: false,
        serves: None,
    })
}

fn play(steps: Vec<Step>) -> State {
    let mut state = State::new();
    apply(&mut state, Command::RaiseFeatures(RaiseFeatures { level: features::LATEST }));
    apply(&mut state, Command::regions(RegionsChange::SetPrimary("north".to_owned()), 1));
    for version in [0, 1] {
        let (name, manifest, activates) = (format!("v{version}"), manifest(version), version == 0);
        apply(&mut state, Command::registry(RegistryChange::Add { name, manifest, activates }, 1));
    }
    for (job, step) in (1..).map(JobId).zip(steps) {
        let submit = Submit { attempts_max: 3, ..Submit::new(job, "k", bytes::Bytes::new()) };
        match step {
            Step::Register { node, slots, class, version } => {
                apply(&mut state, register(node, slots, class, version));
                let report = RegistryChange::Report(node, Some(Default::default()));
                apply(&mut state, Command::registry(report, 1));
            }
            Step::Report(node, health) => {
                apply(&mut state, Command::regions(RegionsChange::Report(node, health), 1));
            }
            Step::Remove(node) => {
                apply(
                    &mut state,
                    Command::RemoveNode(RemoveNode { node, author: Default::default() }),
                );
            }
            Step::MoveNorth(id) => {
                if let Some(node) = state.nodes.get_mut(&id) {
                    node.labels.insert(REGION_LABEL.to_owned(), "north".to_owned());
                }
            }
            Step::Lease(node) => {
                apply(&mut state, Command::Submit(submit));
                apply(&mut state, Command::Assign(Assign { job, node, incarnation: 1 }));
            }
            Step::Submit { failed_on, declined } => {
                apply(&mut state, Command::Submit(submit));
                state.change(job, |job| {
                    let (token, error) = (FencingToken(1), String::new());
                    job.attempts.extend(failed_on.map(|node| Attempt {
                        token,
                        node,
                        error,
                        failed_ms: 0,
                    }));
                    job.last_node = failed_on;
                });
                state.set_declined(job, declined);
            }
        }
    }
    state
}

fn start_canary(state: &mut State, canary: NodeId, share_percent: u32) {
    let (to, soak_s, request_id) = (manifest(1).id(), 1, 1);
    let plan = RolloutPlan { to, share_percent, soak_s, manual: true, reverts: false, request_id };
    apply(state, Command::registry(RegistryChange::Start(plan), 1));
    apply(state, register(canary, 3, 0, 1));
    let rollout = Arc::make_mut(&mut state.registry).rollout.as_mut().expect("it has started");
    (rollout.phase, rollout.canary) = (RolloutPhase::Canary, Some(canary));
    rollout.switched.insert(canary);
}

fn peer_costs(state: &State, id: NodeId) -> Vec<u64> {
    let class = |node| state.node(node).map(|node| &node.class);
    let peers = state.nodes().filter(|(other, _)| *other != id && class(*other) == class(id));
    peers.map(|(other, _)| state.regions().worker(other).cost_ns).filter(|it| *it > 0).collect()
}

fn is_slow(state: &State, id: NodeId) -> bool {
    let (own, peers) = (state.regions().worker(id).cost_ns, peer_costs(state, id));
    let factor = state.settings().health_slow_factor();
    let faster = peers.iter().filter(|cost| **cost * factor <= own).count();
    faster > 0 && 2 * faster >= peers.len()
}

/// Finds the node for one job, and reads everything from the state again.
fn best_node(state: &State, alive: &BTreeSet<NodeId>, job: &Job) -> Option<NodeId> {
    let rollout = state.registry().rollout.as_ref();
    let rollout = rollout.filter(|it| it.plan.share_percent == 0 || state.has_several_workers());
    let percent = rollout.map_or(0, |it| u64::from(it.plan.share_percent));
    let is_due = rollout.is_some_and(|it| it.candidate_leases * 100 < percent * (it.leases + 1));
    let is_canary = |id| rollout.is_some_and(|it| it.canary == Some(id));
    let ready = state.ready_workers(None).map(|(id, _)| id);
    let mut nodes: Vec<NodeId> = ready.filter(|id| alive.contains(id)).collect();
    if nodes.iter().any(|id| !is_canary(*id) && state.regions().is_in_rotation(*id)) {
        nodes.retain(|id| state.regions().is_in_rotation(*id));
    }
    let others: Vec<NodeId> = nodes.iter().copied().filter(|id| !is_canary(*id)).collect();
    let record = |id| state.node(id).expect("it is ready");
    let free = |id| (record(id).slots as usize).saturating_sub(state.leased_count_of(id));
    let cost = |id| state.regions().worker(id).cost_ns;
    let is_new = |id| job.attempts.iter().all(|attempt| attempt.node != id);
    let needs_new =
        !job.attempts.is_empty() && others.iter().any(|id| is_new(*id) && !state.avoids(job, *id));
    let needs_canary =
        percent > 0 && !others.is_empty() && others.iter().all(|id| state.avoids(job, *id));
    let fastest = nodes.iter().map(|id| cost(*id)).filter(|cost| *cost > 0).min().unwrap_or(1);
    let before = job.last_node.and_then(|id| state.node(id));
    let allowed = nodes.iter().copied().filter(|&id| {
        free(id) > 0
            && !state.avoids(job, id)
            && (!needs_new || is_new(id))
            && (is_due || needs_canary || !is_canary(id))
    });
    allowed.max_by_key(|&id| {
        let Node { class, model, .. } = record(id);
        let resumes = before.is_some_and(|it| it.class == *class && it.model == *model);
        let tier = (cost(id) / fastest).checked_ilog2().unwrap_or(0);
        let speed = (Reverse(tier), free(id), Reverse(cost(id)));
        let preference = (!is_slow(state, id), state.is_in_active_region(id));
        (is_new(id), resumes, is_canary(id), preference, speed, Reverse(id))
    })
}

proptest! {
    #[test]
    fn each_job_goes_to_the_node_that_the_rules_prefer(
        steps in vec(step(), 0..60),
        down in btree_set(node(), 0..2),
        canary in prop::option::of((node(), prop::sample::select(vec![0_u32, 30, 100]))),
    ) {
        let mut state = play(steps);
        if let Some((canary, percent)) = canary {
            start_canary(&mut state, canary, percent);
        }
        let alive: BTreeSet<_> = (1..=NODES).map(NodeId).filter(|id| !down.contains(id)).collect();
        let placed = place(&state, &alive, 100);
        let mut expected = Vec::new();
        for job in Vec::from_iter(state.queued().map(|(id, _)| *id)) {
            if let Some(node) = best_node(&state, &alive, state.indexed(&job)) {
                expected.push(Assign { job, node, incarnation: 1 });
                apply(&mut state, Command::Assign(Assign { job, node, incarnation: 1 }));
            }
        }
        prop_assert_eq!(placed, expected);
    }

    #[test]
    fn the_index_of_speeds_follows_reports_classes_removals_and_snapshots(
        mut steps in vec(step(), 0..60),
    ) {
        steps.retain(|step| !matches!(step, Step::Submit { .. }));
        let state = play(steps);
        for id in (1..=NODES).map(NodeId) {
            let expected = match peer_costs(&state, id).len() {
                0 => Peers::Unmeasured,
                _ if is_slow(&state, id) => Peers::Faster,
                _ => Peers::Measured,
            };
            prop_assert_eq!(state.part(id, []).peers, expected);
        }
        let restored = State::from_snapshot(state.to_snapshot()).expect("it was made here");
        prop_assert_eq!(restored.speeds, state.speeds);
    }
}

/// The digest of release 0.4 has that entry.
#[test]
fn a_set_of_declines_stays_when_it_loses_the_awaited_worker() {
    let (mut state, job, node) = (State::new(), JobId(1), NodeId(1));
    apply(&mut state, Command::RaiseFeatures(RaiseFeatures { level: features::RESILIENCE }));
    apply(&mut state, register(node, 1, 0, 0));
    apply(&mut state, Command::Submit(Submit::new(job, "kind", "parameters".into())));
    state.record_memory(node, &crate::capacity::WorkerMemory::new("", "", 9, 0));
    state.set_declined(job, [crate::capacity::AWAITED_WORKER].into());

    state.await_memory_of(node);

    assert_eq!(state.declined.get(&job), Some(&BTreeSet::new()));
}
