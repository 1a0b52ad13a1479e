//! What each cause of a failure costs, and where a job goes that is too large for its worker.

use crate::registry::rig::{CANARY, Rig, STABLE, manifest};
use atelier_state::blame::{Cause, Penalty};
use atelier_state::capacity::{AWAITED_WORKER, WorkerMemory};
use atelier_state::fleet::FleetChange;
use atelier_state::registry::{RolloutPhase, RolloutStep, STRIKES_MAX};
use atelier_state::setbacks::LOST_LEASES_MAX;
use atelier_state::{Command, Fail, JobId, NodeId, Phase, Refusal, Reply, State};

/// Three workers of one class with so much spare memory.
fn workers(spare_bytes: [u64; 3]) -> Rig {
    let mut rig = Rig::serving();
    rig.run("raise 18");
    (1..).zip(spare_bytes).for_each(|(node, bytes)| report(&mut rig, node, bytes));
    rig
}

fn canary(share_percent: u32) -> Rig {
    let mut rig = Rig::canary(share_percent);
    rig.run("raise 18");
    rig
}

fn report(rig: &mut Rig, node: u64, spare_bytes: u64) {
    let class = &rig.state.node(NodeId(node)).expect("it exists").class;
    let memory = WorkerMemory::new(class, manifest(STABLE).label(), spare_bytes, 8_000);
    let command = Command::ChangeFleet(FleetChange::ReportMemory(NodeId(node), memory));
    assert_eq!(rig.apply(&command), Reply::Done);
}

fn lease(rig: &mut Rig, job: u128, node: u64) -> Fail {
    rig.run(&format!("assign j{job} n{node}"));
    let (token, error) =
        (rig.job(job).last_token.expect("it exists"), "needs 9 GB, has 5 GB".to_owned());
    Fail { job: JobId(job), token, error, permanent: false, finished_ms: 1 }
}

/// The job lacks 400 bytes on the node. The command is sent twice, as after a lost reply.
fn too_large(rig: &mut Rig, job: u128, node: u64) {
    let command = Command::too_large(lease(rig, job, node), 400, &rig.state);
    assert_eq!([rig.apply(&command), rig.apply(&command)], [Reply::Done, Reply::Done]);
}

fn fail(rig: &mut Rig, job: u128, node: u64, cause: Cause) {
    let command = Command::end_attempt(lease(rig, job, node), cause, &rig.state);
    assert_eq!(rig.apply(&command), Reply::Done);
}

#[test]
fn a_job_that_is_too_large_waits_for_a_larger_worker_and_costs_no_attempt() {
    let mut rig = workers([100, 200, 900]);
    rig.run("submit j1 attempts=1");
    too_large(&mut rig, 1, 1);
    assert!(rig.job(1).phase == Phase::Queued && rig.job(1).attempts.is_empty());
    assert_eq!(rig.placed(&[1, 2]), [], "the second worker needs no trial");
    assert_eq!(rig.placed(&[1, 2, 3]), [(1, 3)]);
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));

    rig.run("assign j1 n3");
    rig.run(&format!("revoke j1 token={}", rig.job(1).last_token.expect("it exists")));
    assert_eq!(rig.placed(&[1, 2]), [], "losing the large worker does not make them larger");
    report(&mut rig, 2, 900);
    assert_eq!(rig.placed(&[1, 2]), [(1, 2)]);
}

#[test]
fn a_job_that_fits_nowhere_fails_after_one_trial_with_the_figures() {
    let mut rig = workers([100, 100, 300]);
    rig.run("submit j1");
    too_large(&mut rig, 1, 2);
    let errors = Vec::from_iter(rig.job(1).attempts.iter().map(|it| &it.error));
    assert_eq!(errors, ["no worker has enough memory: needs 9 GB, has 5 GB"]);
    assert_eq!(rig.job(1).phase, Phase::Failed);
}

#[test]
fn a_job_fails_once_the_last_large_worker_is_removed() {
    let mut rig = workers([100, 100, 900]);
    rig.run("submit j1");
    too_large(&mut rig, 1, 1);
    rig.run("remove n3");
    assert_eq!(rig.placed(&[1, 2]), [(1, 1)]);
    too_large(&mut rig, 1, 1);
    assert_eq!(rig.job(1).phase, Phase::Failed);
}

#[test]
fn from_level_26_a_job_waits_for_the_largest_worker_that_has_left_by_itself() {
    let mut rig = workers([100, 100, 900]);
    rig.run("raise 26");
    rig.run("remove n3");
    rig.run("submit j1");
    too_large(&mut rig, 1, 1);
    assert_eq!((&rig.job(1).phase, rig.placed(&[1, 2])), (&Phase::Queued, vec![]));

    rig.load(4, STABLE);
    report(&mut rig, 4, 880);
    assert_eq!(rig.placed(&[1, 2, 4]), [(1, 4)]);
    assert!(!rig.state.fleet().memory.contains_key(&AWAITED_WORKER));
}

#[test]
fn a_backlog_of_large_jobs_neither_blocks_nor_overtakes_another_tenant() {
    let mut rig = workers([100, 100, 900]);
    let backlog = 600;
    (1..=backlog).for_each(|job| rig.run(&format!("submit j{job} tenant=greedy")));
    // The other tenant's earlier jobs put its next one behind the whole backlog.
    for job in 1_001..=1_000 + backlog {
        rig.run(&format!("submit j{job} tenant=busy"));
        rig.run(&format!("cancel j{job}"));
    }
    (1..=backlog).for_each(|job| too_large(&mut rig, job, 1));
    rig.run("submit j2000 tenant=busy");
    assert_eq!(rig.placed(&[1]), [(2000, 1)]);
    rig.run("submit j3000 tenant=new");
    assert_eq!(rig.state.position(JobId(3000)), Some(1));
}

#[test]
fn the_last_attempt_of_an_image_job_waits_for_a_worker_where_it_has_not_failed() {
    let mut rig = workers([100; 3]);
    (1..=4).for_each(|job| rig.run(&format!("submit j{job}")));
    (1..=4).for_each(|job| rig.run(&format!("assign j{job} n2")));
    rig.run("submit j5 attempts=2");
    fail(&mut rig, 5, 1, Cause::Worker);
    rig.run("release j5");
    assert_eq!(rig.placed(&[1, 2]), []);
    assert_eq!(rig.placed(&[1]), [(5, 1)], "unless no other is alive");
}

#[test]
fn only_the_model_and_a_confirmed_suspicion_strike_a_candidate() {
    for cause in Cause::ALL {
        let mut rig = canary(100);
        for job in 1..=u128::from(STRIKES_MAX) {
            rig.run(&format!("submit j{job}"));
            fail(&mut rig, job, CANARY, cause);
            rig.run(&format!("release j{job}"));
            rig.attempt(job, 1, "complete", "");
        }
        let strikes = [Cause::PresumedRequest, Cause::Worker, Cause::Model].contains(&cause);
        assert_eq!(rig.rollout().phase == RolloutPhase::RolledBack, strikes, "{cause:?}");
    }
}

#[test]
fn no_failure_on_a_candidate_counts_against_its_worker() {
    let mut rig = canary(100);
    for (job, node, expected) in [(1, CANARY, Penalty::Never), (2, 1, Penalty::Always)] {
        rig.run(&format!("submit j{job}"));
        lease(&mut rig, job, node);
        assert_eq!(rig.state.consequences(JobId(job), Cause::Worker).breaker, expected);
    }
}

#[test]
fn a_clients_failures_neither_roll_back_nor_hold_up_a_rollout() {
    let mut rig = canary(100);
    for job in 1..=200 {
        rig.run(&format!("submit j{job} attempts=1"));
        fail(&mut rig, job, CANARY, Cause::PresumedRequest);
    }
    assert_eq!(rig.rollout().phase, RolloutPhase::Canary);

    let mut rig = canary(100);
    rig.step(RolloutStep::Promote);
    rig.run("submit j1 attempts=1");
    fail(&mut rig, 1, CANARY, Cause::PresumedRequest);
    assert!(rig.rollout().failed.is_empty(), "the next node would wait for the job");
}

#[test]
fn a_canary_with_a_share_gets_the_jobs_that_fit_nowhere_else() {
    let mut rig = canary(1);
    rig.run("submit j1");
    rig.attempt(1, CANARY, "complete", "");
    rig.run("submit j2");
    too_large(&mut rig, 2, 1);
    assert_eq!(rig.placed(&[1, 2, CANARY]), [(2, 2)]);
    too_large(&mut rig, 2, 2);
    assert_eq!(rig.placed(&[1, 2, CANARY]), [(2, CANARY)]);
}

#[test]
fn a_job_that_fails_on_the_candidate_and_fits_nowhere_else_does_not_hold_up_the_rollout() {
    let mut rig = canary(100);
    rig.run("submit j1 attempts=1");
    fail(&mut rig, 1, CANARY, Cause::Worker);
    too_large(&mut rig, 1, 1);
    too_large(&mut rig, 1, 2);
    assert!(rig.rollout().failed.is_empty());
    assert_eq!(rig.placed(&[1, 2, CANARY]), [(1, CANARY)]);
    fail(&mut rig, 1, CANARY, Cause::Worker);
    assert!(rig.job(1).phase == Phase::Failed && rig.rollout().failed.is_empty());
}

/// A canary, and a job with one attempt that is too large for both stable workers.
fn canary_with_a_large_job() -> Rig {
    let mut rig = canary(100);
    rig.run("raise 27");
    rig.run("submit j1 attempts=1");
    too_large(&mut rig, 1, 1);
    too_large(&mut rig, 1, 2);
    rig
}

#[test]
fn a_job_that_only_the_candidate_can_run_keeps_its_attempts_when_the_engine_is_killed() {
    let mut rig = canary_with_a_large_job();

    fail(&mut rig, 1, CANARY, Cause::Worker);

    assert!(rig.job(1).phase == Phase::Queued && rig.job(1).attempts.is_empty());
    assert!(rig.rollout().failed.is_empty(), "it would wait for a stable worker");
    rig.run("release j1");
    assert_eq!(rig.placed(&[1, 2, CANARY]), [(1, CANARY)]);
}

#[test]
fn a_job_that_only_the_candidate_can_run_ends_if_it_always_fails_there() {
    let mut rig = canary_with_a_large_job();

    for _ in 0..LOST_LEASES_MAX {
        fail(&mut rig, 1, CANARY, Cause::Worker);
        assert_eq!(rig.job(1).phase, Phase::Queued);
        rig.run("release j1");
    }
    fail(&mut rig, 1, CANARY, Cause::Worker);

    assert_eq!(rig.job(1).phase, Phase::Failed);
    assert_eq!(rig.rollout().phase, RolloutPhase::Canary, "one job proves nothing");
}

#[test]
fn a_job_waits_for_a_large_worker_that_restarts_but_not_for_one_that_never_was_ready() {
    for (has_reported, expected) in [(true, Phase::Queued), (false, Phase::Failed)] {
        let mut rig = Rig::serving();
        rig.run("raise 18");
        (1..=2).for_each(|node| report(&mut rig, node, 100));
        if has_reported {
            report(&mut rig, 3, 900);
        }
        rig.run("register n3 slots=0");
        rig.run("submit j1");
        too_large(&mut rig, 1, 1);
        assert_eq!(rig.job(1).phase, expected);
    }
}

#[test]
fn after_a_restore_large_jobs_wait_for_the_large_worker_to_join_again() {
    let mut rig = workers([100, 100, 900]);
    let large = rig.state.worker_memory(NodeId(3)).expect("it exists").clone();
    rig.run("remove n3");
    rig.apply(&Command::ChangeFleet(FleetChange::ReportMemory(AWAITED_WORKER, large)));
    rig.run("submit j1");
    too_large(&mut rig, 1, 1);
    assert!(rig.job(1).phase == Phase::Queued && rig.placed(&[1, 2]).is_empty());
    rig.load(4, STABLE);
    report(&mut rig, 4, 880);
    assert_eq!(rig.placed(&[1, 2, 4]), [(1, 4)]);
    assert!(!rig.state.fleet().memory.contains_key(&AWAITED_WORKER));
}

#[test]
fn below_level_18_a_failure_takes_the_form_that_older_nodes_read() {
    let mut rig = Rig::canary(100);
    rig.run("raise 17");
    rig.run("submit j1");
    let fail = lease(&mut rig, 1, CANARY);
    let new = Command::TooLarge(fail.clone(), 1);
    assert_eq!(rig.apply(&new), Reply::Refused(Refusal::Unsupported(17)));
    let old = Command::too_large(fail.clone(), 1, &rig.state);
    assert_eq!(old, Command::FailExternal(fail.clone()));
    assert_eq!(Command::end_attempt(fail.clone(), Cause::Worker, &rig.state), Command::Fail(fail));
}
