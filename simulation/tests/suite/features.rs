//! Keys, storage, LoRAs, HTTP and chat in the cluster rig.

use atelier_simulation::cluster::{Plan, run};
use serde_json::{Value, json};

/// A plan with sites, model versions and every feature, in which the primary site is lost once.
fn plan() -> Plan {
    let mut plan: Value =
        serde_json::from_str(include_str!("../seeds/two-workers-in-the-primary.json"))
            .expect("it is JSON");
    (plan["shape"]["versioned"], plan["shape"]["heal_ms"]) = (true.into(), 50_000.into());
    plan["faults"] = json!([{ "at_ms": 21_000, "for_ms": 8_000, "fault": "outage", "site": "north", "how": "lost" }]);
    let enable = ["keys", "bucket", "http", "chat"]
        .map(|it| json!({ "at_ms": 0, "act": "enable", "feature": it }));
    let keys = ["root", "tenant_a", "tenant_b", "former_admin"]
        .map(|key| (1, json!({ "create_key": key })));
    let tasks = [
        (5, json!({ "add_lora": 1 })),
        (5, json!("add_control_net")),
        (8, json!("close")),
        (9, json!({ "revoke_key": "former_admin" })),
        (40, json!({ "back_up": { "peer": 2, "full": true } })),
        (45, json!("rehearse")),
        (45, json!("wipe_all")),
    ];
    let tasks = keys
        .into_iter()
        .chain(tasks)
        .map(|(s, task)| json!({ "at_ms": 1_000 * s, "act": "run", "task": task }));
    plan["acts"] = enable.into_iter().chain(tasks).collect();
    let order = |s: u64, order| json!({ "at_ms": 1_000 * s, "client": 0, "peer": 2, "deed": "order", "order": order });
    plan["deeds"] = json!([
        order(12, json!({ "number": 1, "lora": 1, "keep": true, "purge": true, "reuse": true })),
        order(20, json!({ "number": 2, "lora": 0, "input": true, "http": true, "version": 0 })),
        order(20, json!({ "number": 3, "lora": 1, "control": true })),
        { "at_ms": 12_000, "client": 0, "peer": 1, "deed": "chat", "topic": 1 },
    ]);
    serde_json::from_value(plan).expect("the plan is valid")
}

#[test]
fn every_feature_works_beside_the_others_and_the_run_repeats() {
    let plan = plan();
    assert_eq!(plan.check(), Ok(()));
    let first = run(&plan);
    assert_eq!(first.violation, None);
    for path in [
        "the primary fails over",
        "a withdrawn access is refused",
        "another tenant is refused",
        "a job uses a LoRA from a folder",
        "a job uses a ControlNet",
        "an input is in two regions",
        "a job names its version",
        "a job comes over HTTP",
        "a purged result is read",
        "a job id is reused",
        "a chat response is complete",
        "a backup restores",
        "operator rehearse a restore",
        "operator wipe every disk",
    ] {
        assert!(first.reached.contains_key(path), "{path}: {:?}", first.reached);
    }
    assert!(first == run(&plan), "the same plan gives another run");
}

#[test]
fn a_plan_that_lacks_a_feature_is_refused() {
    for (at, feature) in ["keys", "bucket", "http", "chat"].into_iter().enumerate() {
        let mut plan = plan();
        plan.acts.remove(at);
        let error = plan.check().expect_err(feature);
        assert!(error.contains(&format!("\"feature\":\"{feature}\"")), "{error}");
    }
}

#[test]
fn short_runs_with_random_features_hold() {
    for seed in 1..=atelier_testing::rounds(2, 6) {
        let plan = Plan::brief(seed).with_features();
        assert_eq!((plan.check(), run(&plan).violation), (Ok(()), None), "seed {seed}");
    }
}
