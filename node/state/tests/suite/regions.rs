//! Regions and worker health: switches, relapses, and their effect on placement.

use crate::registry::rig::Rig;
use atelier_state::regions::SwitchCause::{self, Failback, Requested, Slow, Unhealthy};
use atelier_state::regions::{Drill, Regions, RegionsChange, WorkerHealth};
use atelier_state::{Author, Command, NodeId, Refusal, RemoveNode, Reply, SetNode, State};

const HOUR_MS: u64 = 3_600_000;
const BROKEN: WorkerHealth =
    WorkerHealth { cost_ns: 0, breaker_open: true, responds_slowly: false };

pub(crate) fn label(node: NodeId, region: &str) -> Command {
    Command::SetNode(SetNode {
        node,
        draining: None,
        labels_set: [("region".to_owned(), region.to_owned())].into(),
        labels_removed: Vec::new(),
        author: Author::default(),
    })
}

/// Node 1 in the standby `south`, and nodes 2 and 3 in the primary `north`; one slot each.
fn sites() -> Rig {
    let mut rig = Rig { state: State::new() };
    rig.run("raise 9");
    for (node, region) in (1..).zip(["south", "north", "north"]) {
        rig.run(&format!("register n{node} slots=1"));
        assert_eq!(rig.apply(&label(NodeId(node), region)), Reply::Done);
    }
    change(&mut rig, RegionsChange::InitPrimary("north".to_owned()));
    rig
}

#[track_caller]
fn change(rig: &mut Rig, change: RegionsChange) {
    assert_eq!(rig.apply(&Command::regions(change, 7)), Reply::Done);
}

#[track_caller]
fn switch(rig: &mut Rig, to: &str, cause: SwitchCause, at_ms: u64) {
    let switch = RegionsChange::Switch(to.to_owned(), cause);
    assert_eq!(rig.apply(&Command::regions(switch, at_ms)), Reply::Done);
}

fn report_costs(rig: &mut Rig, costs_ns: [u64; 3]) {
    for (node, cost_ns) in (1..).zip(costs_ns) {
        let health = WorkerHealth { cost_ns, ..WorkerHealth::default() };
        change(rig, RegionsChange::Report(NodeId(node), health));
    }
}

/// Returns the nodes in the order in which three jobs would be placed on them.
fn order(rig: &Rig, alive: &[u64]) -> Vec<u64> {
    let mut rig = rig.clone();
    (1..=3).for_each(|job| rig.run(&format!("submit j{job}")));
    rig.placed(alive).into_iter().map(|(_, node)| node).collect()
}

#[test]
fn a_switch_is_recorded_once_however_often_it_is_repeated() {
    let mut rig = sites();
    let lines = rig.state.trail().count();
    switch(&mut rig, "south", Unhealthy, 100);
    switch(&mut rig, "south", Unhealthy, 200);
    let regions = rig.state.regions();
    assert_eq!((&*regions.primary, &*regions.active), ("north", "south"));
    let last = regions.last_switch.as_ref().expect("it switched");
    assert_eq!((&*last.from, last.cause, last.at_ms), ("north", Unhealthy, 100));
    let logged: Vec<_> = rig.state.trail().skip(lines).map(|it| it.act.as_str()).collect();
    assert_eq!(logged, ["switch from region north to south (unhealthy)"]);
}

#[test]
fn each_relapse_doubles_the_hold_up_to_a_limit_and_a_healthy_hour_resets_it() {
    let (mut rig, mut holds_s) = (sites(), Vec::new());
    for cause in [Unhealthy, Slow].repeat(5) {
        switch(&mut rig, "south", cause, 0);
        holds_s.push(rig.state.failback_s());
        switch(&mut rig, "north", Failback, 0);
    }
    assert_eq!(holds_s, [1, 2, 4, 8, 16, 32, 64, 128, 256, 256].map(|times| 300 * times));
    switch(&mut rig, "south", Unhealthy, HOUR_MS);
    assert_eq!(rig.state.failback_s(), 300);
}

#[test]
fn a_requested_switch_holds_until_the_operator_or_a_failure_ends_it() {
    let mut held = sites();
    switch(&mut held, "south", Requested, 1);
    switch(&mut held, "north", Failback, 2);
    assert!(held.state.regions().is_held());
    for cause in [Requested, Unhealthy] {
        let mut rig = held.clone();
        switch(&mut rig, "north", cause, 3);
        let regions = rig.state.regions();
        assert_eq!((&*regions.active, regions.is_held(), regions.relapses), ("north", false, 0));
    }
}

#[test]
fn a_requested_switch_after_a_failover_holds_the_standby() {
    let mut rig = sites();
    switch(&mut rig, "south", Unhealthy, 1);
    assert!(!rig.state.regions().is_held());
    switch(&mut rig, "south", Requested, 2);
    assert!(rig.state.regions().is_held());
}

#[test]
fn a_configuration_does_not_override_the_operator() {
    for primary in ["south", ""] {
        let mut rig = sites();
        change(&mut rig, RegionsChange::SetPrimary(primary.to_owned()));
        change(&mut rig, RegionsChange::InitPrimary("north".to_owned()));
        let regions = rig.state.regions();
        assert_eq!((&*regions.primary, &*regions.active), (primary, primary));
    }
}

#[test]
fn a_switch_needs_a_primary_and_a_report_needs_a_node() {
    let mut rig = Rig::at_level(9);
    let switch = Command::regions(RegionsChange::Switch("south".to_owned(), Requested), 7);
    assert!(matches!(rig.apply(&switch), Reply::Refused(Refusal::Invalid(_))));
    let report = Command::regions(RegionsChange::Report(NodeId(9), BROKEN), 7);
    assert_eq!(rig.apply(&report), Reply::Refused(Refusal::UnknownNode));
    assert_eq!(*rig.state.regions(), Regions::default());
}

#[test]
fn level_8_refuses_changes_of_regions() {
    let mut rig = Rig::at_level(8);
    let reply = rig.apply(&Command::regions(RegionsChange::SetPrimary("north".to_owned()), 7));
    assert!(matches!(reply, Reply::Refused(Refusal::Unsupported(_))), "{reply:?}");
    assert_eq!(*rig.state.regions(), Regions::default());
}

#[test]
fn jobs_prefer_the_active_region_and_overflow_to_the_standby() {
    let mut rig = sites();
    assert_eq!(order(&rig, &[1, 2, 3]), [2, 3, 1]);
    switch(&mut rig, "south", Unhealthy, 1);
    assert_eq!(order(&rig, &[1, 2, 3]), [1, 2, 3]);
}

#[test]
fn jobs_prefer_the_fastest_worker_of_the_active_region() {
    let mut rig = sites();
    report_costs(&mut rig, [100, 300, 200]);
    assert_eq!(order(&rig, &[1, 2, 3]), [3, 2, 1]);
}

#[test]
fn a_much_slower_worker_comes_after_the_standby() {
    let mut rig = sites();
    report_costs(&mut rig, [100, 399, 100]);
    assert_eq!(order(&rig, &[1, 2, 3]), [3, 2, 1]);
    report_costs(&mut rig, [100, 400, 100]);
    assert_eq!(order(&rig, &[1, 2, 3]), [3, 1, 2]);
}

#[test]
fn a_worker_out_of_rotation_gets_jobs_only_if_it_is_the_last() {
    let (node, healthy) = (NodeId(2), WorkerHealth::default());
    let report = |health| RegionsChange::Report(node, health);
    for (out, back) in [
        (report(BROKEN), report(healthy)),
        (report(WorkerHealth { responds_slowly: true, ..healthy }), report(healthy)),
        (RegionsChange::SetUnresponsive(node, true), RegionsChange::SetUnresponsive(node, false)),
    ] {
        let mut rig = sites();
        change(&mut rig, out);
        assert_eq!(order(&rig, &[1, 2, 3]), [3, 1]);
        assert_eq!(order(&rig, &[2]), [2]);
        change(&mut rig, back);
        assert_eq!(order(&rig, &[1, 2, 3]), [2, 3, 1]);
    }
}

#[test]
fn a_removed_node_leaves_no_health_record() {
    let (mut rig, node) = (sites(), NodeId(2));
    let before = rig.state.regions().clone();
    change(&mut rig, RegionsChange::Report(node, BROKEN));
    change(&mut rig, RegionsChange::SetUnresponsive(node, true));
    rig.apply(&Command::RemoveNode(RemoveNode { node, author: Author::default() }));
    assert_eq!(*rig.state.regions(), before);
}

#[test]
fn each_change_reaches_the_digest_and_survives_a_snapshot() {
    let drill = Drill { target: "region north".to_owned(), passed: true, rto_ms: 900, at_ms: 5 };
    let unchanged = {
        let mut rig = sites();
        change(&mut rig, RegionsChange::InitPrimary("south".to_owned()));
        rig.state.digest()
    };
    for it in [
        RegionsChange::SetPrimary("south".to_owned()),
        RegionsChange::Switch("south".to_owned(), Slow),
        RegionsChange::RecordDrill(drill),
        RegionsChange::Report(NodeId(1), BROKEN),
        RegionsChange::SetUnresponsive(NodeId(1), true),
    ] {
        let mut rig = sites();
        change(&mut rig, it.clone());
        assert_ne!(rig.state.digest(), unchanged, "{it:?}");
        assert_eq!(State::from_snapshot(rig.state.to_snapshot()).ok(), Some(rig.state), "{it:?}");
    }
}
