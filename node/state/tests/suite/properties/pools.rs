//! The random commands, with most jobs and nodes in a pool.

use super::{Op, Step, artifacts, node, play};
use atelier_state::blame::Cause;
use atelier_state::pools::{PoolChange, Protocol};
use atelier_state::{Author, Command, Digest, Phase, Reply, SettingChange, SettingValue};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use std::collections::BTreeSet;

pub(super) fn changes() -> impl Strategy<Value = Op> {
    let name = || select(vec!["studio", "studio", "chat", "no pool"]).prop_map(str::to_owned);
    let protocol = || select(&Protocol::ALL[..]);
    let plain = |change| Op::Plain(Command::pools(change));
    prop_oneof![
        (name(), protocol()).prop_map(move |(name, protocol)| {
            plain(PoolChange::Add(name, protocol, Author::default()))
        }),
        name().prop_map(move |name| plain(PoolChange::Remove(name, Author::default()))),
        (super::registering(), name(), protocol()).prop_map(|(mut op, name, protocol)| {
            if let Op::Register(register, ..) = &mut op {
                register.serves = Some(name.into());
            }
            Op::InPool(protocol, op.into())
        }),
        (node(), artifacts()).prop_filter_map("a catalog", move |(node, mut artifacts)| {
            Some(plain(PoolChange::ReportCatalog(node, artifacts.pop()?)))
        }),
        (node(), 0..3_u8).prop_map(move |(node, contents)| {
            plain(PoolChange::ReportContents(node, Digest([contents; 32])))
        }),
        node().prop_map(move |node| plain(PoolChange::StopAwaiting(node))),
        (name(), name(), name(), any::<bool>()).prop_map(move |(tenant, name, input, is_use)| {
            let order = atelier_state::file_names::NameFile::new(tenant, name, input, 1);
            plain(if is_use { PoolChange::UseName(order) } else { PoolChange::NameFile(order) })
        }),
    ]
}

/// Every fifth command leaves the pool alone, and revocations become declines.
pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let changes = proptest::collection::vec(changes(), 30);
    (super::steps(), changes).prop_map(|(mut steps, changes)| {
        for (at, step) in steps.iter_mut().enumerate().filter(|(at, _)| at % 5 > 0) {
            move_to_pool(&mut step.op, at);
        }
        for (at, op) in changes.into_iter().enumerate() {
            steps.insert(steps.len().min(7 * at + 6), Step { index_skip: 1, op });
        }
        steps
    })
}

fn move_to_pool(op: &mut Op, at: usize) {
    match op {
        Op::Plain(Command::Submit(submit)) => {
            (submit.queue, submit.keep) = (Some("studio".into()), at.is_multiple_of(3));
            submit.kind = Protocol::ComfyUi.kind().into();
            if &*submit.tenant == "x" {
                submit.tenant = "default".into();
            }
        }
        Op::Register(register, ..) => {
            register.serves = Some("studio".into());
            *op = Op::InPool(Protocol::ComfyUi, op.clone().into());
        }
        Op::Revoke(job, token) => {
            *op = Op::EndAttempt(*job, token.clone(), false, Some(Cause::Capacity));
        }
        Op::Set(changes, _) => {
            let key = format!("pools.tenants.studio={}", ["*", "y", "default"][at % 3]);
            let value = at.is_multiple_of(2).then_some(SettingValue::Flag(true));
            changes.push(SettingChange { key, value });
        }
        _ => {}
    }
}

/// Without this the properties might hold only because no workflow ever runs.
#[test]
fn random_workflows_succeed_wait_for_another_worker_and_find_none() {
    let mut missing = BTreeSet::from(["succeeded", "queued", "failed"]);
    let (steps, mut runner) = (steps(), TestRunner::deterministic());
    for _ in 0..600 {
        let steps = steps.new_tree(&mut runner).expect("steps are made").current();
        play(&steps, |state, (_, command, reply)| {
            let job = match (command, reply) {
                (Command::Complete(it), Reply::Done) => it.job,
                (Command::EndAttempt(it, Cause::Capacity), Reply::Done) => it.job,
                _ => return,
            };
            let job = state.job(job).filter(|job| job.submit.is_workflow());
            let job =
                job.filter(|it| it.phase != Phase::Queued || state.declined_count(it.id()) > 0);
            missing.remove(job.map_or("", |job| job.phase.name()));
        });
        if missing.is_empty() {
            return;
        }
    }
    panic!("no workflow was ever {missing:?}");
}
