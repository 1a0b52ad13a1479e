//! Rollouts in the cluster rig: each kind of version ends as it should, and no job notices.

use atelier_simulation::cluster::{Act, ActKind, Defect, Plan, run};
use std::collections::BTreeMap;

/// A rollout without faults, with jobs during its canary phase.
fn plan(defect: Option<Defect>) -> Plan {
    let kept = include_str!("../seeds/a-candidate-that-fails-jobs.json");
    let mut plan: Plan = serde_json::from_str(kept).expect("the plan is valid");
    let start = ActKind::StartRollout { version: 1, share_percent: 100, soak_s: 20, manual: false };
    let acts = [ActKind::AddModel { version: 1, defect }, start];
    plan.acts = acts.map(|kind| Act { at_ms: 4_000, kind }).into();
    plan
}

fn counts(plan: &Plan) -> BTreeMap<String, u64> {
    assert_eq!(plan.check(), Ok(()));
    let run = run(plan);
    assert_eq!(run.violation, None, "{:?}", plan.acts);
    run.reached
}

#[test]
fn a_defective_version_is_rolled_back_for_its_defect() {
    for (defect, cause) in [
        (Defect::TooLarge, "rollback disk_full"),
        (Defect::DoesNotLoad, "rollback load_failed"),
        (Defect::FailsProbes, "rollback probe_failed"),
        (Defect::Slow, "rollback slower"),
        (Defect::FailsJobs, "rollback jobs_failed"),
    ] {
        let counts = counts(&plan(Some(defect)));
        assert_eq!(counts.get(cause), Some(&1), "{defect:?}: {counts:?}");
    }
}

#[test]
fn a_sound_version_reaches_every_node_and_can_be_reverted() {
    let mut plan = plan(None);
    (plan.shape.odd_node, plan.shape.heal_ms) = (2, 70_000);
    plan.acts.push(Act { at_ms: 65_000, kind: ActKind::RollBack });
    let counts = counts(&plan);
    for reached in ["a candidate gets a lease", "a rollout succeeds", "a rollout is reverted"] {
        assert!(counts.contains_key(reached), "{reached}: {counts:?}");
    }
}
