//! What is accepted on a worker's behalf. The property tests try every other kind of command.

use super::{busy_worker, by, cluster, is_invalid, register};
use crate::registry::rig::{
    CANDIDATE, ODD, Rig, STABLE, abort, add, manifest, plan, probed, report,
};
use crate::story::command;
use atelier_state::blame::Cause;
use atelier_state::capacity::WorkerMemory;
use atelier_state::fleet::{FleetChange, ModelDefaults};
use atelier_state::regions::{RegionsChange, WorkerHealth};
use atelier_state::registry::{RegistryChange, Rollback, RollbackCause, RolloutPhase, RolloutStep};
use atelier_state::usage::Consumption;
use atelier_state::{Command, JobId, NodeId, Phase, Refusal, Reply};

/// Every command with which a worker ends an attempt.
fn endings(rig: &Rig, job: u128) -> [Command; 5] {
    let token = rig.state.job(JobId(job)).and_then(|it| it.last_token).map_or(1, |it| it.0);
    let ask = |verb: &str| command(&format!("{verb} j{job} token={token}"));
    let Command::Fail(fail) = ask("fail") else { unreachable!() };
    [
        ask("complete"),
        Command::Metered(Consumption::new(1, 2, 0), Box::new(ask("complete"))),
        ask("revoke"),
        Command::EndAttempt(fail.clone(), Cause::Worker),
        Command::TooLarge(fail, 4),
    ]
}

fn set_defaults(version: u8, steps: u32) -> Command {
    let defaults = ModelDefaults::new(64, 64, steps, false);
    Command::ChangeFleet(FleetChange::SetDefaults(manifest(version).label().to_string(), defaults))
}

#[test]
fn a_worker_ends_its_own_lease_and_may_repeat_that() {
    let mut rig = cluster();
    let worker = busy_worker(&mut rig, Some(1), 1);
    for ending in endings(&rig, 1) {
        let (mut rig, command) = (rig.clone(), by(worker, ending));
        assert_eq!(rig.apply(&command), Reply::Done, "{command:?}");
        assert!(rig.job(1).lease().is_none());
        assert_eq!(rig.apply(&command), Reply::Done, "a repeat of {command:?}");
    }
}

#[test]
fn a_foreign_job_is_as_unknown_as_one_that_does_not_exist() {
    let mut rig = cluster();
    let [worker, other] = [1, 2].map(|job| busy_worker(&mut rig, Some(1), job));
    // Job 1 was its own, a member holds job 3, and job 4 waits.
    rig.end(1, "revoke", "");
    rig.run(&format!("assign j1 n{other}"));
    for ask in ["submit j3", "assign j3 n1", "submit j4"] {
        rig.run(ask);
    }
    for job in 1..=5 {
        for ending in endings(&rig, job) {
            let reply = rig.apply(&by(worker, ending));
            assert_eq!(reply, Reply::Refused(Refusal::UnknownJob), "job {job}");
        }
    }
}

#[test]
fn a_worker_reports_only_about_itself() {
    let mut rig = cluster();
    rig.accept(report(1, STABLE));
    let [worker, other] = [1, 2].map(|job| busy_worker(&mut rig, Some(1), job));
    let about = |node: NodeId| {
        let memory = WorkerMemory::new("cpu", "toy", 5, 8_000);
        [
            register(node, ""),
            Command::regions(RegionsChange::Report(node, WorkerHealth::default()), 7),
            Command::ChangeFleet(FleetChange::ReportMemory(node, memory)),
            Command::registry(report(node.0, STABLE), 7),
            command(&format!("remove n{node}")),
        ]
    };
    for command in [other, NodeId(1), NodeId(0)].into_iter().flat_map(about) {
        assert!(is_invalid(&rig.apply(&by(worker, command.clone()))), "{command:?}");
    }
    for command in about(worker) {
        assert_eq!(rig.apply(&by(worker, command.clone())), Reply::Done, "{command:?}");
    }
    assert_eq!(rig.job(1).phase, Phase::Queued, "it has left");
}

#[test]
fn a_worker_cannot_change_its_role_or_write_the_audit_log() {
    let mut rig = cluster();
    let worker = busy_worker(&mut rig, None, 1);
    for command in [
        register(worker, "address=http://host:7861"),
        register(worker, "witness slots=0"),
        register(worker, "serves=chat"),
        command(&format!("remove n{worker} who=ann")),
        command(&format!("set-node n{worker} resume")),
        Command::regions(RegionsChange::SetUnresponsive(worker, false), 7),
    ] {
        assert!(is_invalid(&rig.apply(&by(worker, command.clone()))), "{command:?}");
    }
    let member = by(NodeId(1), command("remove n1"));
    assert_eq!(rig.apply(&member), Reply::Refused(Refusal::AccessRevoked));
}

#[test]
fn only_the_cluster_token_brings_a_model() {
    let mut rig = cluster();
    let (rented, own) = (busy_worker(&mut rig, Some(1), 1), busy_worker(&mut rig, None, 2));
    let tell = |worker: NodeId, own| by(worker, Command::registry(report(worker.0, own), 7));
    assert!(is_invalid(&rig.apply(&tell(rented, STABLE))));
    assert_eq!(rig.apply(&tell(own, STABLE)), Reply::Done);
    assert!(rig.is_active(STABLE));
    assert!(is_invalid(&rig.apply(&tell(rented, ODD))), "a majority would activate it");
    assert_eq!(rig.apply(&tell(rented, STABLE)), Reply::Done);
}

#[test]
fn a_worker_sets_defaults_once_and_only_for_a_version_that_it_may_load() {
    let mut rig = cluster();
    rig.accept(report(1, STABLE));
    rig.accept(add("new", CANDIDATE, false));
    let worker = busy_worker(&mut rig, Some(1), 1);
    for _ in 0..2 {
        assert_eq!(rig.apply(&by(worker, set_defaults(STABLE, 8))), Reply::Done);
    }
    for command in [set_defaults(STABLE, 9), set_defaults(CANDIDATE, 8)] {
        assert!(is_invalid(&rig.apply(&by(worker, command))));
    }
}

#[test]
fn only_the_canary_reports_probes_or_a_candidate_that_fails() {
    let mut rig = cluster();
    rig.accept(report(1, STABLE));
    rig.accept(add("new", CANDIDATE, false));
    let [canary, other] = [1, 2].map(|job| busy_worker(&mut rig, Some(1), job));
    rig.accept(RegistryChange::Start(plan(CANDIDATE, 50)));
    rig.step(RolloutStep::ChooseCanary(canary));
    let number = rig.rollout().number;
    let step =
        |worker, step| by(worker, Command::registry(RegistryChange::Advance(number, step), 7));
    let failed = |node| {
        let (cause, detail) = (RollbackCause::LoadFailed, String::new());
        RolloutStep::Abort(Rollback { cause, node: Some(node), detail })
    };
    for command in [
        step(other, probed(canary.0, STABLE, 9)),
        step(other, probed(other.0, STABLE, 9)),
        step(other, failed(other)),
        step(other, failed(canary)),
        step(canary, abort()),
        step(canary, RolloutStep::Promote),
        step(other, RolloutStep::ChooseCanary(other)),
    ] {
        assert!(matches!(rig.apply(&command), Reply::Refused(_)), "{command:?}");
    }
    for command in [step(canary, probed(canary.0, STABLE, 9)), step(canary, failed(canary))] {
        assert_eq!(rig.apply(&command), Reply::Done, "{command:?}");
    }
    assert_eq!(rig.rollout().phase, RolloutPhase::RolledBack);
}
