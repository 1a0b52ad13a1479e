//! A worker that lacks a workflow's model declines it.

use super::{ask, studio};
use crate::registry::rig::Rig;
use crate::story::command;
use crate::workers::is_invalid;
use atelier_state::{JobId, LogIndex, Phase, Reply, State};

/// Workflow 1, which node 4 has declined.
fn declined() -> Rig {
    let mut rig = studio();
    rig.run("workflow j1");
    rig.attempt(1, 4, "lack", "error=no-sdxl");
    rig
}

#[test]
fn a_decline_costs_no_attempt_and_the_last_one_fails_the_job_with_its_text() {
    let mut rig = declined();
    rig.end(1, "lack", "error=no-sdxl");
    assert!(rig.job(1).attempts.is_empty() && !rig.job(1).is_delayed());
    assert_eq!((rig.placed(&[1, 4]), rig.placed(&[1, 4, 5])), (vec![], vec![(1, 5)]));
    rig.attempt(1, 5, "lack", "error=no-vae");
    rig.end(1, "lack", "error=no-vae");
    assert_eq!((&rig.job(1).phase, rig.job(1).last_error()), (&Phase::Failed, Some("no-vae")));
    assert_eq!((rig.job(1).attempts.len(), rig.state.declined_count(JobId(1))), (1, 0));
}

#[test]
fn a_job_waits_for_a_worker_that_is_down_unless_that_was_never_ready() {
    for (class, has_catalog, waits) in [("cpu", false, true), ("", true, true), ("", false, false)]
    {
        let mut rig = studio();
        if has_catalog {
            rig.run("catalog n5 a");
        }
        rig.run(&format!("join n5 serves=studio slots=0 class={class}"));
        rig.run("workflow j1");
        rig.attempt(1, 4, "lack", "");
        let expected = if waits { Phase::Queued } else { Phase::Failed };
        assert_eq!((&rig.job(1).phase, rig.placed(&[4, 5])), (&expected, vec![]));
    }
}

#[test]
fn when_the_last_untried_worker_leaves_one_more_trial_fails_the_job() {
    for leave in ["remove n5", "join n5 serves=other", "register n5"] {
        let mut rig = declined();
        rig.run(leave);
        assert_eq!(rig.placed(&[4, 5]), [(1, 4)], "{leave}");
        rig.attempt(1, 4, "lack", "error=no-sdxl");
        assert_eq!(rig.job(1).phase, Phase::Failed);
    }
}

#[test]
fn only_a_changed_catalog_gets_a_worker_another_trial() {
    let mut rig = studio();
    rig.run("catalog n4 a");
    rig.run("workflow j1");
    rig.attempt(1, 4, "lack", "");
    for line in ["catalog n4 a", "catalog n5 b", "join n4 serves=studio incarnation=2"] {
        rig.run(line);
        assert_eq!(rig.placed(&[4]), [], "{line}");
    }
    rig.run("catalog n4 b");
    assert_eq!(rig.placed(&[4]), [(1, 4)]);
}

#[test]
fn a_decline_outlasts_a_failed_attempt_a_snapshot_and_its_worker() {
    let mut rig = declined();
    rig.attempt(1, 5, "fail", "");
    rig.run("release j1");
    rig.state = State::from_snapshot(rig.state.to_snapshot()).expect("it was made here");
    assert_eq!(rig.placed(&[4, 5]), [(1, 5)]);
    for line in ["remove n4", "join n6 serves=studio"] {
        rig.run(line);
    }
    rig.attempt(1, 6, "lack", "");
    assert_eq!(rig.state.declined_count(JobId(1)), 2, "the reaper subtracts both leases");
}

#[test]
fn the_origin_of_a_request_cannot_decline_a_workflow() {
    let mut rig = declined();
    let Reply::Assigned { token } = rig.assign(1, 5) else { panic!("it waits") };
    assert!(is_invalid(&ask(&mut rig, &format!("decline j1 token={token}"))));
}

#[test]
fn a_backlog_that_one_worker_has_declined_hides_no_later_job_from_it() {
    let mut rig = studio();
    // Without the audit, whose time grows with the state.
    for job in 1..=1_200 {
        let index = rig.state.applied().0 + 1;
        let lines = [
            format!("workflow j{job}"),
            format!("assign j{job} n4"),
            format!("lack j{job} token={index}"),
        ];
        for line in lines {
            let reply = rig.state.apply(LogIndex(index), &command(&line));
            assert!(!matches!(reply, Reply::Refused(_)), "{line}: {reply:?}");
        }
    }
    rig.run("workflow j2000");
    assert_eq!(rig.placed(&[4, 5]), [(1, 5), (2000, 4)]);
}

#[test]
fn declines_put_no_tenants_backlog_before_another_tenants_job() {
    let mut rig = studio();
    rig.run("list v0 pools.tenants.studio +*");
    (1..=4).for_each(|job| rig.run(&format!("workflow j{job}")));
    (1..=4).for_each(|job| rig.attempt(job, 4, "lack", ""));
    rig.run("workflow j5 tenant=acme");
    let order = rig.state.queued_in(Some("studio")).map(|(id, _)| id.0);
    assert_eq!(Vec::from_iter(order), [1, 5, 2, 3, 4]);
}
