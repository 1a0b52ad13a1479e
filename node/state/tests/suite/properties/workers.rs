//! The random commands, many of them on behalf of ephemeral workers.

use super::commands::generators;
use super::{Op, Step, node, op, play, submit};
use crate::story::apply_audited;
use crate::workers::{ADDRESS, create_key, create_pool_key, enroll, revoke_key};
use atelier_state::auth::Caller;
use atelier_state::fleet::FleetChange;
use atelier_state::limits::FEATURES;
use atelier_state::pools::PoolChange;
use atelier_state::regions::RegionsChange;
use atelier_state::registry::RegistryChange;
use atelier_state::{Command, JobId, LogIndex, NodeId, RaiseFeatures, Reply, State};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::{Union, ValueTree};
use proptest::test_runner::TestRunner;
use std::collections::BTreeSet;

/// Node 1 is a worker with a key and a lease on job 1, and node 2 a worker with the cluster token.
fn opening() -> Vec<Step> {
    let register = crate::story::command(&format!("register n1 address={ADDRESS} slots=3"));
    let commands = [
        Command::RaiseFeatures(RaiseFeatures { level: FEATURES }),
        create_key(1, "key-1"),
        enroll(Some(1), 1),
        enroll(None, 2),
        register,
        Command::Submit(submit(JobId(1), 5)),
    ];
    let ops = commands.map(Op::Plain).into_iter().chain([Op::Assign(JobId(1), NodeId(1), 0)]);
    ops.map(|op| Step { index_skip: 0, op }).collect()
}

/// Random steps that often share an entry.
pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let any_command = Union::new(generators().map(|(_, generator)| generator));
    let own = (node(), prop_oneof![op(), any_command]).prop_map(|(worker, op)| by(worker, op));
    let any_op = prop_oneof![8 => op(), 8 => own, 1 => changes().prop_map(Op::Plain)];
    let step = (0..2_u64, any_op).prop_map(|(index_skip, op)| Step { index_skip, op });
    vec(step, 1..160).prop_map(|steps| [opening(), steps].concat())
}

pub(super) fn changes() -> impl Strategy<Value = Command> {
    prop_oneof![
        4 => (proptest::option::of(1..4_u64), 0..9_u64).prop_map(|(key, nonce)| enroll(key, nonce)),
        2 => (1..4_u8, 1..4_u8).prop_map(|(id, name)| create_key(id, &format!("key-{name}"))),
        1 => (1..4_u8).prop_map(|id| create_pool_key(id, &format!("key-{id}"), "studio")),
        1 => (1..4_u64).prop_map(revoke_key),
    ]
}

fn by(worker: NodeId, mut op: Op) -> Op {
    let inner = match &mut op {
        Op::InPool(_, inner) => &mut **inner,
        other => other,
    };
    if let Op::Register(register, ..) = inner {
        ADDRESS.clone_into(&mut register.address);
    }
    Op::OnBehalfOf(Caller::Worker(worker), op.into())
}

/// Whether a command belongs to a worker's work, whichever node or job it names.
fn is_work(command: &Command) -> bool {
    match command {
        Command::Metered(_, command) => matches!(**command, Command::Complete(_)),
        Command::ChangeFleet(change) => {
            matches!(change, FleetChange::ReportMemory(..) | FleetChange::SetDefaults(..))
        }
        Command::ChangePools(it) => {
            use PoolChange::{Register, ReportCatalog, ReportContents};
            matches!(**it, Register(..) | ReportCatalog(..) | ReportContents(..))
        }
        Command::OfferSlot(..)
        | Command::ClaimSpace(..)
        | Command::Defer(..)
        | Command::LoseLease(_) => true,
        Command::ChangeHistory(it) => {
            matches!(it, atelier_state::history::HistoryChange::Resume { .. })
        }
        Command::ChangeRegions(it) => matches!(it.change, RegionsChange::Report(..)),
        Command::ChangeRegistry(it) => matches!(it.change, RegistryChange::Report(..)),
        _ => ["Complete", "Revoke", "EndAttempt", "TooLarge", "RegisterNode", "RemoveNode"]
            .contains(&command.kind()),
    }
}

#[test]
fn every_kind_of_command_beside_its_work_is_refused_for_a_worker() {
    let start = play(&opening(), |_, _| {});
    let mut runner = TestRunner::deterministic();
    for (_, generator) in generators() {
        for round in 0..40 {
            let op = generator.new_tree(&mut runner).expect("a command is made").current();
            let command = by(NodeId(1 + round % 2), op.clone()).command(&start);
            let reply = apply_audited(&mut State::clone(&start), LogIndex(2), &command);
            let is_refused = matches!(reply, Reply::Refused(_));
            assert!(is_refused || is_work(&op.command(&start)), "{command:?}");
        }
    }
}

/// Without this the properties might hold only because no worker gets anything done.
#[test]
fn random_workers_end_leases_and_lose_them_with_their_key() {
    let mut missing = BTreeSet::from(["Complete", "Revoke", "RemoveNode", "ChangeFleet"]);
    let (steps, mut runner) = (steps(), TestRunner::deterministic());
    for _ in 0..600 {
        let mut leases = 0;
        let steps = steps.new_tree(&mut runner).expect("steps are made").current();
        play(&steps, |state, (_, command, _)| {
            let before = std::mem::replace(&mut leases, state.leases().count());
            let is_new = matches!(
                command,
                Command::OnBehalfOf(Caller::Worker(_), _) | Command::ChangeFleet(_)
            );
            if is_new && leases < before {
                missing.remove(command.action().kind());
            }
        });
        if missing.is_empty() {
            return;
        }
    }
    panic!("never ended a lease: {missing:?}");
}
