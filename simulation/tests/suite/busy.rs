//! An old, busy cluster in the cluster rig.

use atelier_simulation::cluster::{ActKind, Fault, FaultKind, Plan, run};

fn plan() -> Plan {
    serde_json::from_str(include_str!("../seeds/a-busy-cluster.json")).expect("the plan is valid")
}

#[test]
fn nothing_is_lost_where_purges_backups_deletions_and_replacements_meet() {
    let played = run(&plan());
    assert_eq!(played.violation, None);
    for path in [
        "a job is purged during a backup",
        "a backup without a fault is complete",
        "a released job is not deleted",
        "the id of a released job is reused",
        "a deleted job stays deleted",
        "a member leaves while no worker runs",
        "every permanent node is replaced",
    ] {
        assert!(played.reached.contains_key(path), "{path}: {:?}", played.reached);
    }
}

#[test]
fn a_plan_that_collects_faster_than_its_faults_allow_is_refused() {
    let mut plan = plan();
    assert_eq!(plan.check(), Ok(()));
    plan.faults.push(Fault { at_ms: 20_000, for_ms: 8_000, kind: FaultKind::Pause { peer: 1 } });
    let error = plan.check().expect_err("a result may take 8 s longer");
    assert!(error.contains("unnamed_kept_ms") && error.contains("38000"), "{error}");
}

#[test]
fn many_seeds_are_busy_and_some_replace_every_node() {
    let busy = Vec::from_iter((1..=140).map(Plan::of).filter(|plan| plan.shape.busy.is_some()));
    let replaces_all = |plan: &&Plan| {
        plan.acts.iter().filter(|act| matches!(act.kind, ActKind::Replace { .. })).count() == 3
    };
    let replacing = busy.iter().filter(replaces_all).count();
    assert!(busy.len() >= 20 && replacing >= 8, "{} are busy, {replacing} replace all", busy.len());
}
