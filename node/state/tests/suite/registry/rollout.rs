//! Rollouts: phases, the canary's share, failures on the candidate, and automatic rollbacks.

use super::rig::{CANARY, CANDIDATE, Rig, STABLE, abort, manifest, plan, probed, refused};
use atelier_state::limits::CANDIDATE_FAILURES_MAX;
use atelier_state::registry::RegistryRefusal::{WrongPhase, WrongVersion};
use atelier_state::registry::{
    RegistryChange, RollbackCause, RolloutPhase, RolloutPlan, RolloutStep, STRIKES_MAX,
};
use atelier_state::{Command, Fail, JobId, NodeId, Phase};

fn cause(rig: &Rig) -> Option<RollbackCause> {
    rig.rollout().rollback.as_ref().map(|rollback| rollback.cause)
}

#[test]
fn candidate_gets_jobs_only_after_its_probes_and_until_a_rollback() {
    let mut rig = Rig::probing(100);
    rig.run("submit j1");
    assert_eq!(rig.assign(1, CANARY), refused(WrongVersion));
    assert_eq!(rig.advance(probed(1, CANDIDATE, 1_000)), refused(WrongPhase), "not the canary");
    rig.step(probed(CANARY, CANDIDATE, 1_000));
    assert_eq!(rig.placed(&[1, 2, CANARY]), [(1, CANARY)]);

    rig.step(abort());
    assert!(rig.is_active(STABLE) && cause(&rig) == Some(RollbackCause::Requested));
    assert_eq!(rig.assign(1, CANARY), refused(WrongVersion));
    rig.load(CANARY, STABLE);
    rig.run("assign j1 n3");
}

#[test]
fn promoted_candidate_becomes_active_and_a_revert_needs_no_canary() {
    let mut rig = Rig::canary(10);
    rig.run("submit j1");
    rig.step(RolloutStep::Promote);
    rig.step(RolloutStep::Switch(NodeId(1)));
    assert_eq!(rig.assign(1, 1), refused(WrongVersion), "it has yet to load the candidate");
    assert_eq!(rig.placed(&[2]), [(1, 2)]);
    rig.step(RolloutStep::Finish);
    assert!(rig.is_active(CANDIDATE));
    assert_eq!(rig.state.registry().previous, Some(manifest(STABLE).id()));
    assert_eq!(rig.assign(1, 2), refused(WrongVersion));
    assert_eq!(rig.advance(abort()), refused(WrongPhase));

    rig.accept(RegistryChange::Start(RolloutPlan { reverts: true, ..plan(STABLE, 0) }));
    assert_eq!(rig.advance(RolloutStep::ChooseCanary(NodeId(1))), refused(WrongPhase));
    rig.step(RolloutStep::Promote);
    rig.step(RolloutStep::Finish);
    assert!(rig.is_active(STABLE));
}

#[test]
fn replaced_canary_repeats_the_probes() {
    let mut rig = Rig::canary(100);
    rig.run("submit j1");
    rig.step(RolloutStep::ChooseCanary(NodeId(2)));
    assert_eq!((rig.rollout().phase, rig.rollout().canaries), (RolloutPhase::Probing, 2));
    assert_eq!(rig.state.registry().probe_images().count(), 0);
    assert_eq!(rig.placed(&[2, CANARY]), []);
}

#[test]
fn canary_gets_its_share_of_the_leases() {
    for share_percent in [0, 10, 35, 100] {
        let mut rig = Rig::canary(share_percent);
        for job in 1..=20 {
            rig.run(&format!("submit j{job}"));
            let [(_, node)] = rig.placed(&[1, 2, CANARY])[..] else { panic!("one job waits") };
            rig.attempt(job, node, "complete", "");
        }
        let (rollout, share) = (rig.rollout(), u64::from(share_percent / 5));
        assert_eq!((rollout.leases, rollout.candidate_leases), (20, share));
        assert_eq!(rollout.succeeded, share);
    }
}

#[test]
fn canary_does_not_exceed_its_share_if_no_other_node_can_serve() {
    let mut rig = Rig::canary(0);
    (1..=6).for_each(|job| rig.run(&format!("submit j{job}")));
    assert_eq!(rig.placed(&[1, CANARY]), [(1, 1), (2, 1), (3, 1), (4, 1)]);
    assert_eq!(rig.placed(&[CANARY]), []);
}

#[test]
fn canary_without_a_share_gets_no_job_that_names_it_or_fits_nowhere_else() {
    let mut rig = Rig::canary(0);
    rig.run(&format!("raise {}", atelier_state::features::RECORDED_FACTS));
    rig.submit_for(1, CANDIDATE);
    rig.run("submit j2");
    for node in [1, 2] {
        rig.run(&format!("assign j2 n{node}"));
        let (token, error) = (rig.job(2).last_token.expect("leased"), "too large".to_owned());
        let fail = Fail { job: JobId(2), token, error, permanent: false, finished_ms: 1 };
        rig.apply(&Command::too_large(fail, 1, &rig.state));
        assert_eq!(rig.placed(&[CANARY]), []);
    }

    rig.run("submit j3");
    assert_eq!(rig.placed(&[CANARY]), []);
    rig.step(RolloutStep::Promote);
    assert!(rig.placed(&[CANARY]).contains(&(3, CANARY)));
}

#[test]
fn every_phase_has_a_deadline() {
    for (manual, planned_s) in [(false, 7), (true, atelier_state::limits::SOAK_S_MAX)] {
        let mut rig = Rig::serving();
        rig.run("raise 14");
        let timeout_s = rig.state.settings().models_phase_timeout_s();
        let check = |rig: &Rig, phase, planned_s: u32| {
            let deadline_s = rig.state.rollout_phase_limits_s().map(|(_, deadline_s)| deadline_s);
            let expected = Some(u64::from(planned_s) + timeout_s);
            assert_eq!((rig.rollout().phase, deadline_s), (phase, expected));
        };
        rig.accept(RegistryChange::Start(RolloutPlan { manual, soak_s: 7, ..plan(CANDIDATE, 50) }));
        check(&rig, RolloutPhase::Fetching, 0);
        rig.step(RolloutStep::ChooseCanary(NodeId(CANARY)));
        check(&rig, RolloutPhase::Probing, 0);
        rig.step(probed(CANARY, STABLE, 1_000));
        rig.load(CANARY, CANDIDATE);
        rig.step(probed(CANARY, CANDIDATE, 1_000));
        check(&rig, RolloutPhase::Canary, planned_s);
        rig.step(RolloutStep::Promote);
        check(&rig, RolloutPhase::Switching, 0);
    }
}

#[test]
fn failure_that_the_client_caused_is_not_charged_to_the_candidate() {
    let mut rig = Rig::canary(100);
    rig.run("raise 14");
    for job in 1..=u128::from(STRIKES_MAX) {
        rig.run(&format!("submit j{job} attempts=1"));
        rig.run(&format!("assign j{job} n{CANARY}"));
        let (token, error) = (rig.job(job).last_token.expect("leased"), "too long".to_owned());
        let fail = Fail { job: JobId(job), token, error, permanent: false, finished_ms: 1 };
        rig.apply(&Command::fail_external(fail, &rig.state));
        assert_eq!(rig.job(job).phase, Phase::Failed);
    }
    let rollout = rig.rollout();
    assert_eq!(
        (rollout.phase, rollout.strikes, rollout.failed.len()),
        (RolloutPhase::Canary, 0, 0)
    );
}

#[test]
fn failure_on_the_candidate_is_no_attempt_and_the_job_avoids_it() {
    for options in ["", "permanent"] {
        let mut rig = Rig::canary(100);
        rig.run("submit j1 attempts=1");
        rig.attempt(1, CANARY, "fail", options);
        assert!(rig.job(1).phase == Phase::Queued && rig.job(1).attempts.is_empty());
        assert_eq!(rig.assign(1, CANARY), refused(WrongVersion));
        assert_eq!(rig.placed(&[1, CANARY]), [(1, 1)], "without a back-off");

        // The job is at fault, so the candidate gets no strike.
        rig.attempt(1, 1, "fail", options);
        assert_eq!(rig.job(1).phase, Phase::Failed);
        assert_eq!((rig.rollout().strikes, rig.rollout().failed.len()), (0, 0));
    }
}

#[test]
fn late_failure_is_forgiven_after_a_rollback_but_not_after_success() {
    let phase_after = |steps: Vec<RolloutStep>| {
        let mut rig = Rig::canary(100);
        rig.run("submit j1 attempts=1");
        rig.run("assign j1 n3");
        steps.into_iter().for_each(|step| rig.step(step));
        rig.end(1, "fail", "");
        rig.job(1).phase.name()
    };
    assert_eq!(phase_after(vec![abort()]), "queued");
    assert_eq!(phase_after(vec![RolloutStep::Promote, RolloutStep::Finish]), "failed");
}

#[test]
fn last_strike_rolls_back() {
    let mut rig = Rig::canary(100);
    for job in 1..=STRIKES_MAX.into() {
        rig.run(&format!("submit j{job}"));
        rig.attempt(job, CANARY, "fail", "");
        assert_eq!(cause(&rig), None);
        rig.attempt(job, 1, "complete", "");
    }
    assert_eq!(cause(&rig), Some(RollbackCause::JobsFailed));
    assert!(rig.is_active(STABLE));
}

#[test]
fn too_many_unfinished_failures_roll_back() {
    let mut rig = Rig::canary(100);
    for job in (1..).take(CANDIDATE_FAILURES_MAX) {
        assert_eq!(cause(&rig), None);
        rig.run(&format!("submit j{job}"));
        rig.attempt(job, CANARY, "fail", "");
    }
    assert_eq!(cause(&rig), Some(RollbackCause::JobsFailed));
}

#[test]
fn slow_probes_roll_back_unless_the_limit_is_off() {
    let cause_at = |elapsed_ms, percent: u32| {
        let mut rig = Rig::probing(10);
        rig.run(&format!("set v0 models.slowdown_percent_max={percent}"));
        rig.step(probed(CANARY, CANDIDATE, elapsed_ms));
        cause(&rig)
    };
    // 1,000 ms on the stable version, 50 % more, and 500 ms of slack.
    assert_eq!(cause_at(2_000, 50), None);
    assert_eq!(cause_at(2_001, 50), Some(RollbackCause::Slower));
    assert_eq!(cause_at(u64::MAX, 0), None);
}
