//! A generator for each command, so that the properties hold for any mix of them.

use super::{Op, Step, job, node, op, play, regions, registry, submits, text, token, workers};
use atelier_state::auth::{Anonymous, ApiKey, AuthChange, Caller, Role};
use atelier_state::blame::Cause;
use atelier_state::capacity::WorkerMemory;
use atelier_state::cluster::{ClusterChange, StorageReport};
use atelier_state::fleet::{FleetChange, ModelDefaults};
use atelier_state::limits::FEATURES;
use atelier_state::space::{Space, SpaceClaim};
use atelier_state::usage::{Charge, Consumption};
use atelier_state::webhooks::{Delivery, Failure, Target};
use atelier_state::{
    Archive, Author, Cancel, CancelCause, ChangeAuth, Command, Digest, NodeId, PartialResult,
    RaiseFeatures, Reply, SetArchive, State, Submit,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::{Union, ValueTree};
use proptest::test_runner::TestRunner;
use std::collections::BTreeSet;

/// A new command makes this array too short.
pub(super) fn generators() -> [(&'static str, BoxedStrategy<Op>); Command::KINDS.len()] {
    let basic = |kind: &'static str| {
        let is_it = move |op: &Op| op.command(&State::new()).kind() == kind;
        let first = move |ops: Vec<Op>| ops.into_iter().find(is_it);
        (kind, vec(op(), 40).prop_filter_map(kind, first).boxed())
    };
    let plain =
        |kind, commands: BoxedStrategy<Command>| (kind, commands.prop_map(Op::Plain).boxed());
    let on_behalf = (callers(), op()).prop_map(|(caller, op)| Op::OnBehalfOf(caller, op.into()));
    let ids =
        (0..4_u64).prop_map(|it| atelier_state::requests::RequestId::new(Default::default(), it));
    let identified = (ids, op()).prop_map(|(id, op)| Op::Identified(id, op.into()));
    let endings = prop_oneof![basic("Complete").1, interruptions().prop_map(Op::Plain)];
    let external = (job(), token(), text())
        .prop_map(|(job, token, error)| Op::FailExternal(job, token, error));
    [
        plain("Submit", submits().prop_map(kept_if_odd).boxed()),
        basic("Assign"),
        basic("Complete"),
        basic("Fail"),
        basic("Revoke"),
        basic("Cancel"),
        basic("Forget"),
        basic("AllocateNode"),
        basic("RegisterNode"),
        basic("RemoveNode"),
        basic("Release"),
        basic("Expire"),
        basic("ForgetKeys"),
        basic("SetSettings"),
        basic("SetNode"),
        basic("RaiseFeatures"),
        basic("Mark"),
        basic("NoteAct"),
        ("ChangeRegistry", registry::registry_op().boxed()),
        plain("ChangeRegions", regions::command().boxed()),
        plain("ChangeAuth", auth_changes().boxed()),
        plain("SetArchive", archive_changes().boxed()),
        plain("ChangeCluster", cluster_changes().boxed()),
        ("FailExternal", external.boxed()),
        ("OnBehalfOf", on_behalf.boxed()),
        ("Decline", (job(), token()).prop_map(|(job, token)| Op::Decline(job, token)).boxed()),
        plain("ChangeFleet", prop_oneof![fleet_changes(), workers::changes()].boxed()),
        ("Metered", (any::<[u64; 3]>(), endings).prop_map(metered).boxed()),
        plain("Charge", charges().boxed()),
        ("EndAttempt", ends(select(Cause::ALL.map(Some).to_vec()).boxed())),
        ("TooLarge", ends(Just(None).boxed())),
        ("SetArchiveOf", fenced_archive_changes().boxed()),
        ("Delete", vec((job(), 0..8_u64), 0..3).prop_map(Op::Delete).boxed()),
        ("ChangePools", super::pools::changes().boxed()),
        ("OfferSlot", (job(), token()).prop_map(|(job, token)| Op::OfferSlot(job, token)).boxed()),
        plain("WithWebhook", submits().prop_map(with_webhook).boxed()),
        ("SetDelivery", deliveries().boxed()),
        ("Defer", deferrals().boxed()),
        ("Identified", identified.boxed()),
        ("LoseLease", (job(), token()).prop_map(|(job, token)| Op::LoseLease(job, token)).boxed()),
        ("ChangeHistory", history_changes().boxed()),
        ("ClaimSpace", claims().boxed()),
    ]
}

fn claims() -> impl Strategy<Value = Op> {
    let claim =
        select(vec![SpaceClaim::Reserve(100), SpaceClaim::Reserve(900), SpaceClaim::Await(900)]);
    (job(), token(), claim).prop_map(|(job, token, claim)| Op::ClaimSpace(job, token, claim))
}

/// Random steps at the newest feature level. Half of them keep jobs moving.
pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let any_command = Union::new(generators().map(|(_, generator)| generator));
    vec(prop_oneof![op(), any_command], 1..160).prop_map(|ops| {
        let raise = Op::Plain(Command::RaiseFeatures(RaiseFeatures { level: FEATURES }));
        [raise].into_iter().chain(ops).map(|op| Step { index_skip: 1, op }).collect()
    })
}

/// The basic steps, where leases are common, with each command that reports a failure.
fn failures() -> impl Strategy<Value = Vec<Step>> {
    super::steps().prop_map(|mut steps| {
        for (at, step) in steps.iter_mut().enumerate() {
            let Op::Fail(job, token, error, permanent) = step.op.clone() else { continue };
            step.op = match at % 5 {
                0 => Op::FailExternal(job, token, error),
                1 => Op::EndAttempt(job, token, permanent, Some(Cause::ALL[0])),
                2 => Op::Defer(job, token, Cause::Storage),
                3 => Op::LoseLease(job, token),
                _ => Op::EndAttempt(job, token, permanent, None),
            };
        }
        steps
    })
}

/// The basic steps at the newest level, with offers instead of most ends of a lease.
fn offers() -> impl Strategy<Value = Vec<Step>> {
    super::steps().prop_map(|mut steps| {
        for step in &mut steps {
            if let Op::Fail(job, token, ..) | Op::Revoke(job, token) = step.op.clone() {
                step.op = match job.0 % 2 {
                    0 => Op::OfferSlot(job, token),
                    _ => Op::ClaimSpace(job, token, SpaceClaim::Reserve(100)),
                };
            }
        }
        let op = Op::Plain(Command::RaiseFeatures(RaiseFeatures { level: FEATURES }));
        steps.insert(0, Step { index_skip: 1, op });
        steps
    })
}

/// The basic steps at the newest level, where jobs have webhooks, are kept and are deleted.
fn webhooks() -> impl Strategy<Value = Vec<Step>> {
    let basic = op().prop_map(|op| match op {
        Op::Plain(submit @ Command::Submit(_)) => Op::Plain(with_webhook(kept_if_odd(submit))),
        other => other,
    });
    let delete = vec((job(), 0..8_u64), 1..3).prop_map(Op::Delete);
    let ops =
        prop_oneof![12 => basic, 4 => deliveries(), 1 => delete, 1 => fenced_archive_changes()];
    vec(ops, 1..160).prop_map(|ops| {
        let first = [&format!("raise {FEATURES}"), "list v0 webhooks.allow +http://app/"];
        let first = first.map(|line| Op::Plain(crate::story::command(line)));
        first.into_iter().chain(ops).map(|op| Step { index_skip: 1, op }).collect()
    })
}

fn with_webhook(submit: Command) -> Command {
    Command::WithWebhook(Target::new("http://app/hook", Some(1)), submit.into())
}

fn deliveries() -> impl Strategy<Value = Op> {
    let failed = [Delivery::Retrying(Failure::Timeout), Delivery::Failed(Failure::Status(410))];
    let all = select([[Delivery::Requested, Delivery::Delivered], failed].concat());
    (job(), all, select(vec![0, 0, 0, 1]))
        .prop_map(|(job, it, more)| Op::SetDelivery(job, it, more))
}

proptest! {
    #[test]
    fn webhooks_keep_the_invariants_and_survive_a_snapshot(steps in webhooks()) {
        let state = play(&steps, |_, _| {});
        let purgeable = state.terminal_oldest().filter(|(_, job)| state.can_purge(job));
        prop_assert!(purgeable.eq(state.purgeable_oldest()));
        prop_assert_eq!(State::from_snapshot(state.to_snapshot()), Ok(state));
    }

    #[test]
    fn placement_on_offered_slots_is_accepted(steps in offers()) {
        let mut state = play(&steps, |_, _| {});
        let index = atelier_state::LogIndex(state.applied().0 + 1);
        for assign in atelier_state::place(&state, &(0..6).map(NodeId).collect(), 9) {
            let reply = crate::story::apply_audited(&mut state, index, &Command::Assign(assign));
            prop_assert!(!matches!(reply, Reply::Refused(_)), "{:?}", reply);
        }
    }
}

#[test]
fn every_command_is_generated_and_accepted() {
    assert_eq!(generators().map(|(kind, _)| kind), Command::KINDS);
    let mut missing = BTreeSet::from_iter(Command::KINDS.iter().copied());
    let served = super::served::steps();
    let mut sources =
        [steps().boxed(), served.boxed(), failures().boxed(), offers().boxed(), webhooks().boxed()]
            .map(|it| (it, TestRunner::deterministic()));
    for round in 0..1_000 {
        let (steps, runner) = &mut sources[round % 5];
        let steps = steps.new_tree(runner).expect("steps are made").current();
        play(&steps, |_, (_, command, reply)| {
            if !matches!(reply, Reply::Refused(_)) {
                missing.remove(command.kind());
            }
        });
        if missing.is_empty() {
            return;
        }
    }
    panic!("never accepted: {missing:?}");
}

fn kept_if_odd(command: Command) -> Command {
    match command {
        Command::Submit(submit) => {
            Command::Submit(Submit { keep: submit.job.0 % 2 == 1, ..submit })
        }
        other => other,
    }
}

fn callers() -> impl Strategy<Value = Caller> {
    prop_oneof![
        (1..4_u64).prop_map(Caller::Key),
        node().prop_map(Caller::Worker),
        select(&Anonymous::ALL[..]).prop_map(Caller::Anonymous)
    ]
}

fn auth_changes() -> impl Strategy<Value = Command> {
    let key = || {
        let parts = (1..4_u8, text(), select(&Role::ALL[..]), select(vec![0, 0, 9]));
        parts.prop_map(|(id, tenant, role, expires_ms)| {
            let (name, hash) = (format!("key-{id}"), Digest([id; 32]));
            ApiKey { id: id.into(), name, role, tenant, created_ms: 1, expires_ms, hash }
        })
    };
    let change = prop_oneof![
        3 => key().prop_map(AuthChange::Create),
        1 => key().prop_map(AuthChange::Init),
        1 => (1..4_u64).prop_map(AuthChange::Revoke),
        2 => select(&Anonymous::ALL[..]).prop_map(AuthChange::SetAnonymous),
    ];
    change.prop_map(|change| {
        Command::ChangeAuth(Box::new(ChangeAuth { change, author: Author::default() }))
    })
}

fn archive_changes() -> impl Strategy<Value = Command> {
    (job(), select(&Archive::ALL[..]))
        .prop_map(|(job, archive)| Command::SetArchive(SetArchive { job, archive }))
}

fn fenced_archive_changes() -> impl Strategy<Value = Op> {
    (job(), select(&Archive::ALL[..]), 0..8_u64)
        .prop_map(|(job, archive, number)| Op::SetArchiveOf(SetArchive { job, archive }, number))
}

fn cluster_changes() -> impl Strategy<Value = Command> {
    let report = (text(), proptest::option::of(text()))
        .prop_map(|(url, keys)| StorageReport::new(url, keys));
    let figure = || select(vec![None, Some(0), Some(500), Some(u64::MAX)]);
    prop_oneof![
        (0..3_u64, any::<bool>())
            .prop_map(|(id, is_upgraded)| ClusterChange::Identify { id, is_upgraded }),
        (node(), proptest::option::of(report))
            .prop_map(|(node, it)| ClusterChange::ReportStorage(node, it)),
        (node(), figure(), figure()).prop_map(|(node, free, store)| ClusterChange::ReportSpace(
            node,
            Space::new(free, store)
        )),
        any::<u64>().prop_map(ClusterChange::Restore),
        (node(), text()).prop_map(|(node, url)| ClusterChange::MarkStorage(node, url)),
        erasure_steps(),
    ]
    .prop_map(Command::ChangeCluster)
}

fn erasure_steps() -> impl Strategy<Value = ClusterChange> {
    use atelier_state::erasure::{ErasureStep, Scope};

    let index = || (0..40_u64).prop_map(atelier_state::LogIndex);
    let step = prop_oneof![
        Just(ErasureStep::Begin(0, atelier_state::Author::default())),
        Just(ErasureStep::AddFiles(vec![atelier_state::Digest([1; 32])])),
        (node(), index()).prop_map(|(node, index)| ErasureStep::Cleared(node, index)),
        index().prop_map(ErasureStep::Finish),
        Just(ErasureStep::DropNames(vec![atelier_state::Digest([1; 32])])),
    ];
    let job = proptest::option::of((1..4_u128).prop_map(atelier_state::JobId));
    (text(), job, step).prop_map(|(tenant, job, step)| {
        ClusterChange::Erase(Scope::new(tenant, job), Box::new(step))
    })
}

fn ends(causes: BoxedStrategy<Option<Cause>>) -> BoxedStrategy<Op> {
    let end = |(job, token, permanent, cause)| Op::EndAttempt(job, token, permanent, cause);
    (job(), token(), any::<bool>(), causes).prop_map(end).boxed()
}

fn history_changes() -> impl Strategy<Value = Op> {
    let date = |(leader, term, at_ms)| {
        let change = atelier_state::history::HistoryChange::Date { leader, term, at_ms };
        Op::Plain(Command::ChangeHistory(change))
    };
    prop_oneof![
        (node(), 0..3_u64, any::<u64>()).prop_map(date),
        (job(), token()).prop_map(|(job, token)| Op::Resume(job, token)),
    ]
}

fn deferrals() -> impl Strategy<Value = Op> {
    (job(), token(), select(&Cause::ALL[..]))
        .prop_map(|(job, token, cause)| Op::Defer(job, token, cause))
}

fn fleet_changes() -> impl Strategy<Value = Command> {
    let defaults = ModelDefaults::new(64, 64, 8, false);
    prop_oneof![
        3 => (text(), text(), 0..3_u64)
            .prop_map(|(address, region, nonce)| FleetChange::Join { address, region, nonce }),
        1 => text().prop_map(move |label| FleetChange::SetDefaults(label, defaults)),
        2 => (0..4_u64, 0..8_u64).prop_map(|(node, bytes)| {
            FleetChange::ReportMemory(NodeId(node), WorkerMemory::new("cpu", "toy", bytes, 8_000))
        }),
    ]
    .prop_map(Command::ChangeFleet)
}

fn interruptions() -> impl Strategy<Value = Command> {
    (job(), 0..3_usize).prop_map(|(job, images)| {
        let cause = CancelCause::Interrupted(PartialResult::Images(vec![Digest([1; 32]); images]));
        Command::Cancel(Cancel { job, reason: cause.to_stored(FEATURES), finished_ms: 7 })
    })
}

fn charges() -> impl Strategy<Value = Command> {
    (job(), text(), any::<u64>()).prop_map(|(job, tenant, tokens)| {
        Command::Charge(Charge::new(job, tenant.into(), Consumption::new(0, 1, tokens), 7))
    })
}

fn metered(([pixel_steps, engine_us, tokens], op): ([u64; 3], Op)) -> Op {
    Op::Metered(Consumption::new(pixel_steps, engine_us, tokens), op.into())
}
