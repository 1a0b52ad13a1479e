//! A backlog that no present worker can run.

use crate::story::command;
use atelier_state::{JobId, LogIndex, NodeId, Reply, State, place};

/// Applies a command without the audit, which would visit every job.
fn run(state: &mut State, line: &str) {
    let reply = state.apply(LogIndex(state.applied().0 + 1), &command(line));
    assert!(!matches!(reply, Reply::Refused(_)), "{line}: {reply:?}");
}

fn decline(state: &mut State, job: u32, node: u64) {
    run(state, &format!("assign j{job} n{node}"));
    run(state, &format!("lack j{job} token={}", state.applied().0));
}

fn join(state: &mut State, node: u64, contents: &str) {
    run(state, &format!("join n{node} serves=studio slots=1"));
    run(state, &format!("contents n{node} {contents}"));
    run(state, &format!("catalog n{node} {node}"));
}

/// Workers 1 and 2 have declined so many workflows, which wait for worker 3.
fn backlog(jobs: u32) -> State {
    let mut state = State::new();
    run(&mut state, "raise 27");
    run(&mut state, "set v0 queue.jobs_max=200000");
    (1..=3).for_each(|node| join(&mut state, node, &node.to_string()));
    for job in 1..=jobs {
        run(&mut state, &format!("workflow j{job} tenant=default"));
        (1..=2).for_each(|node| decline(&mut state, job, node));
    }
    state
}

fn placed(state: &State, alive: &[u64]) -> Vec<(JobId, u64)> {
    let assigns = place(state, &alive.iter().copied().map(NodeId).collect(), 9);
    assigns.into_iter().map(|it| (it.job, it.node.0)).collect()
}

#[test]
fn a_job_starts_behind_100_000_declined_ones_also_after_a_decline_of_its_own() {
    let mut state = backlog(100_000);
    assert_eq!(placed(&state, &[1, 2]), []);

    run(&mut state, "workflow j100001 tenant=default");
    assert_eq!(placed(&state, &[1, 2]), [(JobId(100_001), 1)]);

    decline(&mut state, 100_001, 1);
    assert_eq!(placed(&state, &[1, 2]), [(JobId(100_001), 2)]);
}

#[test]
fn a_new_worker_tries_the_backlog_only_if_its_catalog_differs_from_those_that_declined_it() {
    let mut state = backlog(600);

    join(&mut state, 4, "1");
    join(&mut state, 5, "5");

    assert_eq!(placed(&state, &[4]), []);
    assert_eq!(placed(&state, &[5]), [(JobId(1), 5)]);
    assert_eq!(State::from_snapshot(state.to_snapshot()).as_ref(), Ok(&state));

    run(&mut state, "catalog n4 changed");
    assert_eq!(placed(&state, &[4]), [(JobId(1), 4)], "its server has changed");
}

#[test]
fn equal_workers_that_come_and_go_leave_no_declines_behind() {
    let mut state = backlog(1);

    for node in 10..30 {
        join(&mut state, node, "1");
        run(&mut state, &format!("remove n{node}"));
    }

    assert_eq!(state.declined_count(JobId(1)), 3);
}
