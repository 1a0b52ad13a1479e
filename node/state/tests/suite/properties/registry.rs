//! Random changes of the model registry among the other commands.

use super::{Op, Step, config, job, node, op, play, submit};
use crate::registry::rig::{abort, add, blob, manifest, plan, probed, report};
use crate::registry::variants;
use crate::story::apply_audited;
use atelier_state::limits::FEATURES;
use atelier_state::registry::{LoraFiles, RegistryChange, RolloutPlan, RolloutStep, VariantOrigin};
use atelier_state::{Command, LogIndex, NodeId, RaiseFeatures, RegisterNode, Reply, Submit, place};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use std::collections::BTreeSet;

proptest! {
    #![proptest_config(config())]

    #[test]
    fn placement_is_accepted_in_every_phase(steps in steps()) {
        let alive = (1..4).map(NodeId).collect();
        play(&steps, |state, _| {
            let (mut state, index) = (state.clone(), LogIndex(state.applied().0 + 1));
            for assign in place(&state, &alive, 8) {
                let reply = apply_audited(&mut state, index, &Command::Assign(assign));
                assert!(matches!(reply, Reply::Assigned { .. }), "{reply:?}");
            }
        });
    }
}

/// Without this the properties might hold only because no rollout gets anywhere.
#[test]
fn random_changes_reach_every_phase_and_a_failure_on_the_candidate() {
    let (mut phases, mut has_failure) = (BTreeSet::new(), false);
    let mut runner = TestRunner::deterministic();
    for _ in 0..100 {
        play(&steps().new_tree(&mut runner).expect("steps are made").current(), |state, _| {
            let Some(rollout) = &state.registry().rollout else { return };
            phases.insert(rollout.phase as u8);
            has_failure |= !rollout.failed.is_empty();
        });
    }
    assert_eq!((Vec::from_iter(phases), has_failure), (vec![1, 2, 3, 4, 5, 6], true));
}

/// Random steps that follow the first part, of random length, of a rollout up to its canary's first job.
pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let job = atelier_state::JobId(1);
    let opening = vec![
        Op::Plain(Command::RaiseFeatures(RaiseFeatures { level: FEATURES })),
        load(NodeId(1), 1),
        load(NodeId(2), 1),
        load(NodeId(3), 2),
        change(report(1, 1)),
        change(add("v2", 2, false)),
        change(RegistryChange::Start(plan(2, 50))),
        Op::Advance(RolloutStep::ChooseCanary(NodeId(3))),
        Op::Advance(probed(3, 1, 100)),
        Op::Advance(probed(3, 2, 100)),
        Op::Plain(Command::Submit(submit(job, 5))),
        Op::Assign(job, NodeId(3), 0),
    ];
    let length = prop_oneof![Just(opening.len()), 0..opening.len()];
    let random = vec(prop_oneof![3 => op(), 1 => registry_op()], 1..160);
    (length, random).prop_map(move |(length, random)| {
        let ops = opening[..length].iter().cloned().chain(random);
        ops.map(|op| Step { index_skip: 1, op }).collect()
    })
}

fn change(change: RegistryChange) -> Op {
    Op::Plain(Command::registry(change, 7))
}

fn load(node: NodeId, version: u8) -> Op {
    let (address, class) = ("x".to_owned(), "x".to_owned());
    let model = manifest(version).label().to_string();
    let register = RegisterNode {
        node,
        address,
        incarnation: 0,
        slots: 2,
        class,
        model,
        witness: false,
        serves: None,
    };
    Op::Register(register, 0, 0)
}

pub(super) fn registry_op() -> impl Strategy<Value = Op> {
    let version = || 1..4_u8;
    let name = || select(vec!["v1", "v2", "v3", "", "a:b"]);
    let pinned = |(job, version)| {
        let model = Some(manifest(version).label().clone());
        Op::Plain(Command::Submit(Submit { model, ..submit(job, 5) }))
    };
    let start = |(to, share, reverts, request_id)| {
        change(RegistryChange::Start(RolloutPlan { reverts, request_id, ..plan(to, share) }))
    };
    let lora = (1..3_u8).prop_map(|it| LoraFiles { weights: blob(it), config: None });
    prop_oneof![
        6 => (node(), version()).prop_map(|(node, version)| load(node, version)),
        2 => (job(), version()).prop_map(pinned),
        2 => (node(), version()).prop_map(|(node, own)| change(report(node.0, own))),
        1 => node().prop_map(|node| change(RegistryChange::Report(node, None))),
        1 => version().prop_map(|it| change(RegistryChange::Follow(manifest(it).id()))),
        2 => (name(), version(), any::<bool>()).prop_map(|(a, b, c)| change(add(a, b, c))),
        1 => (node(), version(), select(&[VariantOrigin::Guess, VariantOrigin::Setting]))
            .prop_map(|(node, own, origin)| change(variants::report(node.0, own, Some(origin)))),
        1 => name().prop_map(|name| change(RegistryChange::Remove(name.to_owned()))),
        2 => (version(), select(vec![0, 50, 100, 101]), any::<bool>(), 0..3_u64).prop_map(start),
        1 => (name(), proptest::option::of(lora))
            .prop_map(|(name, files)| change(RegistryChange::SetLora(name.to_owned(), files))),
        8 => rollout_step().prop_map(Op::Advance),
    ]
}

fn rollout_step() -> impl Strategy<Value = RolloutStep> {
    prop_oneof![
        1 => node().prop_map(RolloutStep::ChooseCanary),
        6 => (node(), 1..4_u8, select(vec![100, 100, u64::MAX]))
            .prop_map(|(node, version, elapsed_ms)| probed(node.0, version, elapsed_ms)),
        2 => Just(RolloutStep::Promote),
        3 => node().prop_map(RolloutStep::Switch),
        2 => Just(RolloutStep::Finish),
        1 => Just(abort()),
        1 => select(vec![RolloutStep::ReleaseCanary, RolloutStep::DropCanary]),
    ]
}
