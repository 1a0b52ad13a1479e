//! Random changes of regions and worker health among the other commands.

use super::{Op, Step, config, node, op, play, text};
use crate::regions::label;
use crate::story::apply_audited;
use atelier_state::limits::FEATURES;
use atelier_state::regions::SwitchCause::{Failback, Requested, Slow, Unhealthy};
use atelier_state::regions::{Drill, RegionsChange, WorkerHealth};
use atelier_state::{Command, LogIndex, NodeId, RaiseFeatures, Reply, place};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeSet;

proptest! {
    #![proptest_config(config())]

    #[test]
    fn placement_is_accepted_and_keeps_to_the_rotation(steps in steps()) {
        let alive: BTreeSet<_> = (1..4).map(NodeId).collect();
        play(&steps, |state, _| {
            let assigns = place(state, &alive, 8);
            let is_in_rotation = |node: NodeId| state.regions().is_in_rotation(node);
            let serves = |node: &NodeId| !place(state, &[*node].into(), 1).is_empty();
            let serving: Vec<_> = alive.iter().copied().filter(serves).collect();
            if serving.iter().copied().any(is_in_rotation) {
                assert!(!assigns.is_empty(), "a job waits beside a healthy worker");
                assert!(assigns.iter().all(|assign| is_in_rotation(assign.node)), "{assigns:?}");
            }
            let (mut state, index) = (state.clone(), LogIndex(state.applied().0 + 1));
            for assign in assigns {
                let reply = apply_audited(&mut state, index, &Command::Assign(assign));
                assert!(matches!(reply, Reply::Assigned { .. }), "{reply:?}");
            }
        });
    }
}

/// Random steps; the first few may come before the feature level allows them.
pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let any_op = || prop_oneof![3 => op(), 1 => command().prop_map(Op::Plain)];
    (vec(any_op(), 0..8), vec(any_op(), 1..160)).prop_map(|(before, after)| {
        let raise = Op::Plain(Command::RaiseFeatures(RaiseFeatures { level: FEATURES }));
        let ops = before.into_iter().chain([raise]).chain(after);
        ops.map(|op| Step { index_skip: 1, op }).collect()
    })
}

pub(super) fn command() -> impl Strategy<Value = Command> {
    let at_ms = select(vec![0, 7, 3_600_007, u64::MAX]);
    prop_oneof![
        1 => (node(), text()).prop_map(|(node, region)| label(node, &region)),
        5 => (change(), at_ms).prop_map(|(change, at_ms)| Command::regions(change, at_ms)),
    ]
}

fn change() -> impl Strategy<Value = RegionsChange> {
    let cause = select(vec![Unhealthy, Slow, Requested, Failback]);
    let rarely = || prop::bool::weighted(0.3);
    let health = (select(vec![0, 1, 100, 400, u64::MAX]), rarely(), rarely()).prop_map(
        |(cost_ns, breaker_open, responds_slowly)| WorkerHealth {
            cost_ns,
            breaker_open,
            responds_slowly,
        },
    );
    let drill = |(target, passed)| Drill { target, passed, rto_ms: u64::MAX, at_ms: 7 };
    prop_oneof![
        1 => text().prop_map(RegionsChange::SetPrimary),
        1 => text().prop_map(RegionsChange::InitPrimary),
        6 => (text(), cause).prop_map(|(to, cause)| RegionsChange::Switch(to, cause)),
        1 => (text(), any::<bool>()).prop_map(drill).prop_map(RegionsChange::RecordDrill),
        4 => (node(), health).prop_map(|(node, health)| RegionsChange::Report(node, health)),
        2 => (node(), any::<bool>()).prop_map(|(node, is)| RegionsChange::SetUnresponsive(node, is)),
    ]
}
