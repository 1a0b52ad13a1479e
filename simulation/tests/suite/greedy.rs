//! A greedy tenant, an erased one, and workers of different sizes, in the cluster rig.

use atelier_simulation::cluster::{Plan, run};

fn assert_reaches(plan: &str, paths: &[&str]) {
    let plan: Plan = serde_json::from_str(plan).expect("the plan is valid");
    let played = run(&plan);
    assert_eq!(played.violation, None);
    for path in paths {
        assert!(played.reached.contains_key(*path), "{path}: {:?}", played.reached);
    }
}

#[test]
fn retention_purges_only_the_greedy_tenants_jobs() {
    let paths = ["retention purges a succeeded job", "retention purges a cancelled job"];
    assert_reaches(include_str!("../seeds/a-greedy-tenant.json"), &paths);
}

#[test]
fn stars_outlast_retention_within_their_limit() {
    let paths = [
        "a new job is starred",
        "a job is starred afterwards",
        "a star is removed",
        "a star is refused",
        "stars outlast a purge",
    ];
    assert_reaches(include_str!("../seeds/stars-without-a-bucket.json"), &paths);
}

#[test]
fn webhooks_outlast_a_failover_retention_and_a_failing_receiver() {
    let paths = [
        "a succeeded job is delivered",
        "a failed job is delivered",
        "a cancelled job is delivered",
        "a webhook's receiver hangs",
        "a webhook's response is lost",
        "a redelivery is requested",
        "a deletion cancels a delivery",
        "a pending webhook outlasts a purge",
        "a pending webhook outlasts its leader",
    ];
    assert_reaches(include_str!("../seeds/webhooks-across-a-failover.json"), &paths);
}

#[test]
fn an_erasure_outlasts_the_crash_of_each_node() {
    let paths =
        ["operator erase a tenant", "a purged result is erased", "an erasure outlasts a fault"];
    assert_reaches(include_str!("../seeds/an-erasure-across-failovers.json"), &paths);
}

#[test]
fn a_job_that_is_too_large_goes_to_a_larger_worker_or_fails() {
    let paths = ["a job is too large for a worker", "a large job succeeds", "a job fits no worker"];
    assert_reaches(include_str!("../seeds/workers-of-two-sizes.json"), &paths);
}

#[test]
fn short_runs_with_a_greedy_tenant_hold() {
    for seed in 1..=atelier_testing::rounds(2, 3) {
        let plan = Plan::brief(seed).with_features().with_tight_retention().with_mixed_sizes();
        assert_eq!((plan.check(), run(&plan).violation), (Ok(()), None), "seed {seed}");
    }
}
