//! The history of leases and the cluster's events, from feature level 27 on.

use crate::regions::label;
use crate::registry::rig::Rig;
use atelier_state::history::HistoryChange;
use atelier_state::regions::{RegionsChange, SwitchCause, WorkerHealth};
use atelier_state::{Command, JobId, NodeId, Reply, State};

const MINUTE_MS: u64 = 60_000;

fn date(rig: &mut Rig, leader: u64, term: u64, at_ms: u64) {
    let change = HistoryChange::Date { leader: NodeId(leader), term, at_ms };
    assert_eq!(rig.apply(&Command::ChangeHistory(change)), Reply::Done);
}

fn change(rig: &mut Rig, change: RegionsChange, minute: u64) {
    assert_eq!(rig.apply(&Command::regions(change, minute * MINUTE_MS)), Reply::Done);
}

fn leases(rig: &Rig) -> Vec<String> {
    let describe = |it: &atelier_state::history::LeaseRecord| {
        let end = it.end.map_or("running", |end| end.code());
        format!(
            "{} n{} {}-{} {end} {:?}",
            it.number, it.node, it.started_ms, it.ended_ms, it.resumed
        )
    };
    rig.state.lease_history(JobId(1)).iter().map(describe).collect()
}

fn events(rig: &Rig) -> Vec<String> {
    let describe = |it: &atelier_state::events::Event| {
        let [first, last, ended] = [it.first_ms, it.last_ms, it.ended_ms].map(|ms| ms / MINUTE_MS);
        format!("{} n{}{} x{} {first} {last} {ended}", it.kind.code(), it.node, it.region, it.count)
    };
    rig.state.events().map(describe).collect()
}

#[test]
fn a_job_that_runs_once_stores_nothing() {
    let mut rig = Rig::at_level(27);
    rig.run("submit j1");
    rig.run("assign j1 n1");
    assert_eq!(leases(&rig), [""; 0]);

    rig.end(1, "complete", "");

    assert!(rig.state.to_snapshot().history.leases.is_empty());
    assert!(!rig.state.awaits_date(0));
}

#[test]
fn a_job_keeps_the_worker_the_times_the_cause_and_the_checkpoint_of_each_lease() {
    let mut rig = Rig::at_level(27);
    rig.run("submit j1");
    rig.run("assign j1 n1");
    date(&mut rig, 1, 0, 10);
    rig.run("remove n1");
    assert!(rig.state.awaits_date(0));
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));

    rig.run("assign j1 n2");
    date(&mut rig, 1, 0, 20);
    rig.end(1, "lose", "ms=30");
    rig.run("release j1");
    rig.run("assign j1 n3");
    date(&mut rig, 1, 0, 40);
    let token = rig.job(1).last_token.expect("it is leased");
    let resume = HistoryChange::Resume { job: JobId(1), token, image: 1, step: 4 };
    assert_eq!(rig.apply(&Command::ChangeHistory(resume)), Reply::Done);
    rig.end(1, "complete", "");

    let expected = [
        "1 n1 10-20 worker_removed (0, 0)",
        "2 n2 20-30 engine_lost (0, 0)",
        "3 n3 40-2000 succeeded (1, 4)",
    ];
    assert_eq!(leases(&rig), expected);
    rig.run("forget j1");
    assert!(rig.state.to_snapshot().history.leases.is_empty());
}

#[test]
fn a_job_keeps_its_last_eight_leases_and_none_below_level_27() {
    for (level, expected) in [(26, Vec::new()), (27, Vec::from_iter(5..=12))] {
        let mut rig = Rig::at_level(level);
        rig.run("submit j1");
        (0..12).for_each(|_| rig.attempt(1, 1, "revoke", ""));

        let numbers = rig.state.lease_history(JobId(1)).iter().map(|it| it.number);
        assert_eq!(Vec::from_iter(numbers), expected);
    }
}

#[test]
fn a_night_has_one_event_for_each_cause_and_a_flapping_node_is_merged() {
    let mut rig = Rig::at_level(27);
    rig.apply(&label(NodeId(2), "south"));
    change(&mut rig, RegionsChange::InitPrimary("north".to_owned()), 0);
    date(&mut rig, 1, 1, MINUTE_MS);
    date(&mut rig, 1, 1, 2 * MINUTE_MS);

    for minute in [10, 15, 20, 60] {
        change(&mut rig, RegionsChange::SetUnresponsive(NodeId(3), true), minute);
        change(&mut rig, RegionsChange::SetUnresponsive(NodeId(3), false), minute + 1);
    }
    for minute in [70, 71] {
        let health = WorkerHealth { breaker_open: true, ..WorkerHealth::default() };
        change(&mut rig, RegionsChange::Report(NodeId(1), health), minute);
    }
    change(&mut rig, RegionsChange::Switch("south".to_owned(), SwitchCause::Unhealthy), 72);
    date(&mut rig, 2, 2, 80 * MINUTE_MS);

    let expected = [
        "leader_elected n1 x1 1 1 0",
        "node_down n3 x3 10 20 21",
        "node_down n3 x1 60 60 61",
        "breaker_opened n1 x1 70 70 0",
        "region_switched n0south x1 72 72 0",
        "leader_elected n2 x1 80 80 0",
    ];
    assert_eq!(events(&rig), expected);
}

#[test]
fn frequent_events_do_not_push_out_a_rare_one() {
    let mut rig = Rig::at_level(27);
    date(&mut rig, 1, 1, MINUTE_MS);

    for hour in 1..=300 {
        change(&mut rig, RegionsChange::SetUnresponsive(NodeId(3), true), 60 * hour);
        change(&mut rig, RegionsChange::SetUnresponsive(NodeId(3), false), 60 * hour + 1);
    }

    let events = events(&rig);
    assert_eq!((events.len(), &*events[0]), (256, "leader_elected n1 x1 1 1 0"));
}
