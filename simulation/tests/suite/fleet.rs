//! Ephemeral workers in the cluster rig.

use atelier_simulation::cluster::{Act, ActKind, Plan, Run, run};

fn read(text: &str) -> Plan {
    let plan: Plan = serde_json::from_str(text).expect("the plan is valid");
    assert_eq!(plan.check(), Ok(()));
    plan
}

#[track_caller]
fn run_through(plan: &Plan, paths: &[&str]) -> Run {
    let played = run(plan);
    assert_eq!(played.violation, None);
    for path in paths {
        assert!(played.reached.contains_key(*path), "{path}: {:?}", played.reached);
    }
    played
}

#[test]
fn jobs_wait_while_every_worker_is_gone_and_the_run_repeats() {
    let plan = read(include_str!("../seeds/workers-that-come-and-go.json"));
    let paths = [
        "an ephemeral worker completes a job",
        "an ephemeral worker leaves",
        "an ephemeral worker is removed",
        "a job waits for a worker",
        "a job uses a LoRA",
        "a job has an input image",
    ];
    assert!(run_through(&plan, &paths) == run(&plan), "the same plan gives another run");
}

#[test]
fn a_job_keeps_its_lease_when_only_the_node_of_its_worker_fails() {
    let plan = read(include_str!("../seeds/a-worker-whose-node-fails.json"));
    let played = run_through(&plan, &["a worker moves to another node"]);
    // Each worker is on one of the three nodes when that fails.
    assert!(played.reached["a lease outlives its worker's node"] >= 2, "{:?}", played.reached);
}

#[test]
fn a_revoked_key_and_a_dishonest_worker_get_nothing() {
    let plan = read(include_str!("../seeds/a-revoked-key-and-a-dishonest-worker.json"));
    let paths = [
        "a revocation ends a lease",
        "an ephemeral worker exits by itself",
        "a dishonest worker is refused",
        "a revoked worker's result is refused",
    ];
    run_through(&plan, &paths);
}

#[test]
fn workers_join_once_every_node_is_upgraded() {
    let mut plan = read(include_str!("../seeds/workers-that-come-and-go.json"));
    (plan.shape.level, plan.faults) = (17, Vec::new());
    let error = plan.check().expect_err("no worker would ever join");
    assert!(error.contains("an upgrade of every peer"), "{error}");
    plan.acts.extend((1..=3).map(|peer| Act { at_ms: 20_000, kind: ActKind::Upgrade { peer } }));
    run_through(&plan, &["an ephemeral worker completes a job"]);
}

#[test]
fn short_runs_with_ephemeral_workers_hold() {
    for seed in 1..=atelier_testing::rounds(2, 4) {
        let plan = Plan::brief(seed).with_features().with_fleet();
        assert_eq!((plan.check(), run(&plan).violation), (Ok(()), None), "seed {seed}");
    }
}
