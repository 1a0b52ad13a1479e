//! Ephemeral workers in the cluster rig.

use atelier_simulation::cluster::{Plan, run};

#[test]
fn jobs_wait_while_every_worker_is_gone_and_the_run_repeats() {
    let plan: Plan = serde_json::from_str(include_str!("../seeds/workers-that-come-and-go.json"))
        .expect("the plan is valid");
    let first = run(&plan);
    assert_eq!(first.violation, None);
    for path in [
        "an ephemeral worker completes a job",
        "an ephemeral worker leaves",
        "an ephemeral worker is removed",
        "a job waits for a worker",
        "a job uses a LoRA",
        "a job has an input image",
    ] {
        assert!(first.reached.contains_key(path), "{path}: {:?}", first.reached);
    }
    assert!(first == run(&plan), "the same plan gives another run");
}

#[test]
fn short_runs_with_ephemeral_workers_hold() {
    for seed in 1..=4 {
        let plan = Plan::brief(seed).with_features().with_fleet();
        assert_eq!((plan.check(), run(&plan).violation), (Ok(()), None), "seed {seed}");
    }
}
