//! A ComfyUI pool in the cluster rig.

use atelier_simulation::cluster::{Act, ActKind, Plan, Run, run};

fn plan() -> Plan {
    let text = include_str!("../seeds/a-pool-of-unequal-servers.json");
    serde_json::from_str(text).expect("the plan is valid")
}

#[track_caller]
fn run_through(plan: &Plan, paths: &[&str]) -> Run {
    let played = run(plan);
    assert_eq!((plan.check(), &played.violation), (Ok(()), &None));
    for path in paths {
        assert!(played.reached.contains_key(*path), "{path}: {:?}", played.reached);
    }
    played
}

#[test]
fn each_workflow_finds_the_server_with_its_model_and_the_run_repeats() {
    let paths = [
        "a pool refuses a tenant",
        "a workflow is declined",
        "no worker has a workflow's model",
        "a workflow has two copies",
        "a workflow's result is read",
        "a kept workflow is purged",
        "a restored workflow ends",
    ];
    let played = run_through(&plan(), &paths);
    // Six of the plan's eight, and the one after healing.
    assert_eq!(played.reached["a workflow succeeds"], 7);
    assert!(played == run(&plan()), "the same plan gives another run");
}

#[test]
fn a_pool_starts_once_every_node_is_upgraded() {
    let mut plan = plan();
    (plan.shape.level, plan.faults) = (20, Vec::new());
    let error = plan.check().expect_err("no workflow would ever run");
    assert!(error.contains("an upgrade of every peer"), "{error}");
    plan.acts.extend([3, 1, 2].map(|peer| Act { at_ms: 15_000, kind: ActKind::Upgrade { peer } }));
    plan.acts.sort_by_key(|act| act.at_ms);
    let played = run_through(&plan, &["a workflow is declined"]);
    assert!(played.reached["a workflow succeeds"] >= 4, "{:?}", played.reached);
}

#[test]
fn short_runs_with_a_pool_hold() {
    for seed in 1..=atelier_testing::rounds(2, 4) {
        run_through(&Plan::brief(seed).with_features().with_pool(), &["a workflow succeeds"]);
    }
}

#[test]
fn a_result_that_no_disk_can_hold_waits_until_they_grow() {
    let mut plan = Plan::brief(1).without_versions().with_small_disks();
    plan.faults.clear();
    run_through(&plan, &["a result waits for space"]);
}
