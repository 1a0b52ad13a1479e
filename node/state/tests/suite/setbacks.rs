//! Jobs that are deferred, from feature level 26 on.

use crate::registry::rig::Rig;
use crate::story::command;
use crate::workers::is_invalid;
use atelier_state::blame::Cause;
use atelier_state::setbacks::WaitingReason;
use atelier_state::{Command, JobId, Phase, Refusal, Reply, State};

fn reason(rig: &Rig, job: u128) -> Option<WaitingReason> {
    rig.state.waiting_reason(rig.job(job))
}

/// Defers a job on a node, and ends its backoff.
fn defer(rig: &mut Rig, job: u128, node: u64) {
    rig.attempt(job, node, "defer", "error=no-space");
    rig.run(&format!("release j{job}"));
}

#[test]
fn level_25_refuses_a_deferral() {
    let mut rig = Rig::at_level(25);
    assert_eq!(rig.apply(&command("defer j1 token=1")), Reply::Refused(Refusal::Unsupported(25)));
}

#[test]
fn a_job_is_deferred_any_number_of_times_and_keeps_its_attempts() {
    let mut rig = Rig::at_level(26);
    rig.run("submit j1 attempts=1");

    let mut delays = Vec::new();
    for _ in 0..40 {
        rig.attempt(1, 1, "defer", "ms=1000");
        rig.end(1, "defer", "ms=9000");
        delays.push(rig.job(1).retry_at_ms - 1_000);
        assert_eq!(rig.placed(&[1]), [], "it has a backoff");
        rig.run("release j1");
    }
    assert!(delays[0] >= 250 && delays[0] < delays[4], "{delays:?}");
    assert_eq!(delays[4], delays[39], "the backoff stops growing");
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));

    rig.attempt(1, 1, "complete", "");
    assert_eq!((&rig.job(1).phase, rig.job(1).attempts.len()), (&Phase::Succeeded, 0));
    assert_eq!(rig.state.setbacks(JobId(1)), None);
}

#[test]
fn only_a_fault_of_the_worker_or_the_storage_defers_and_no_request_to_a_served_model() {
    let mut rig = Rig::at_level(26);
    rig.run("register n4 serves=chat");
    for (job, node, options) in [(1, 1, ""), (2, 4, "queue=chat")] {
        rig.run(&format!("submit j{job} {options}"));
        rig.run(&format!("assign j{job} n{node}"));
        let token = rig.job(job).last_token.expect("it was leased");
        let Command::Fail(fail) = command(&format!("fail j{job} token={token}")) else { panic!() };

        for cause in Cause::ALL {
            let reply = rig.clone().apply(&Command::Defer(fail.clone(), cause));
            let is_deferred = job == 1 && [Cause::Worker, Cause::Storage].contains(&cause);
            assert_eq!(is_invalid(&reply), !is_deferred, "job {job}, {cause:?}");
        }
    }
}

#[test]
fn a_retry_waits_for_a_busy_worker_that_has_not_tried_the_job() {
    for verb in ["defer", "fail"] {
        let mut rig = Rig::at_level(26);
        for job in 2..=5 {
            rig.run(&format!("submit j{job}"));
            rig.run(&format!("assign j{job} n2"));
        }
        rig.run("submit j1 attempts=9");
        rig.attempt(1, 1, verb, "");
        rig.run("release j1");

        assert_eq!(rig.placed(&[1, 2]), [], "{verb}");
        assert_eq!(rig.placed(&[1]), [(1, 1)], "{verb}: no other worker is alive");
        rig.end(2, "complete", "");
        assert_eq!(rig.placed(&[1, 2]), [(1, 2)], "{verb}");
    }
}

#[test]
fn jobs_that_are_deferred_again_and_again_leave_every_second_lease_to_others() {
    let mut rig = Rig::at_level(26);
    (1..=8).for_each(|job| rig.run(&format!("submit j{job}")));
    for job in [1, 2, 3, 4, 1, 2, 3, 4] {
        defer(&mut rig, job, 1);
    }

    let placed = rig.placed(&[1]);
    assert_eq!((placed.len(), placed.iter().filter(|(job, _)| *job > 4).count()), (4, 2));

    (5..=8).for_each(|job| rig.run(&format!("cancel j{job}")));
    assert_eq!(rig.placed(&[1]).len(), 4, "no slot stays empty");
}

#[test]
fn a_job_says_what_it_waits_for() {
    let mut rig = Rig::at_level(26);
    rig.run("submit j1");
    assert_eq!(reason(&rig, 1), None);

    rig.attempt(1, 1, "defer", &format!("error={}", "é".repeat(400)));
    assert_eq!(reason(&rig, 1), Some(WaitingReason::UnhealthyWorker));
    assert_eq!(rig.state.setbacks(JobId(1)).expect("it was deferred").error, "é".repeat(192));

    (1..=3).for_each(|node| rig.run(&format!("set-node n{node} drain")));
    assert_eq!(reason(&rig, 1), Some(WaitingReason::NoWorker));
    rig.run("set v0 queue.paused=true");
    assert_eq!(reason(&rig, 1), Some(WaitingReason::Paused));
}

#[test]
fn only_a_lease_that_was_not_given_back_is_lost() {
    let mut rig = Rig::at_level(26);
    rig.run("submit j1");
    defer(&mut rig, 1, 1);
    rig.attempt(1, 1, "revoke", "");
    rig.run("assign j1 n2");
    rig.run("remove n2");

    let setbacks = rig.state.setbacks(JobId(1)).expect("it was deferred");
    assert_eq!((setbacks.deferrals, setbacks.lost_leases), (1, 2));
}

#[test]
fn a_job_fails_with_its_last_error_at_the_limit_of_deferrals_or_of_lost_engines() {
    for (verb, runs, waited_ms_min) in [("defer", 100, 3_600_000), ("lose", 33, 0)] {
        let mut rig = Rig::at_level(27);
        rig.run("submit j1 attempts=1");

        let mut waited_ms = 0;
        for _ in 1..runs {
            rig.attempt(1, 1, verb, "ms=1000");
            assert_eq!((&rig.job(1).phase, rig.job(1).attempts.len()), (&Phase::Queued, 0));
            waited_ms += rig.job(1).retry_at_ms - 1_000;
            rig.run("release j1");
        }
        rig.attempt(1, 1, verb, "error=last");

        assert_eq!((&rig.job(1).phase, rig.job(1).last_error()), (&Phase::Failed, Some("last")));
        assert!(waited_ms >= waited_ms_min, "{verb}: {waited_ms} ms");
    }
}
