//! A healthy majority commits during lasting faults, in the cluster rig.

use atelier_simulation::cluster::{Act, ActKind, Fault, FaultKind, Plan, run};
use std::collections::BTreeSet;

#[test]
fn a_majority_commits_while_operators_clones_and_links_interfere() {
    let mut reached = BTreeSet::new();
    for seed in [12, 33] {
        let played = run(&Plan::of(seed));
        assert_eq!(played.violation, None, "seed {seed}");
        reached.extend(played.reached.into_keys());
    }

    for path in [
        "a majority commits during a fault",
        "a clone retires",
        "a resent command is recognised",
        "operator change a vote",
        "operator replace once",
    ] {
        assert!(reached.contains(path), "{path}: {reached:?}");
    }
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced_although_its_heartbeats_succeed() {
    let mut plan = Plan::of(12);
    (plan.shape.peers, plan.shape.spares, plan.shape.heal_ms) = (3, 0, 30_000);
    plan.acts.retain(|act| matches!(act.kind, ActKind::Enable { .. }));
    plan.acts.push(Act { at_ms: 2_000, kind: ActKind::Transfer { to: 1 } });
    (plan.wishes, plan.deeds) = Default::default();
    let faults =
        [FaultKind::SlowDisk { peer: 1, by_ms: 18_000 }, FaultKind::Unlink { first: 1, second: 2 }];
    plan.faults = faults.map(|kind| Fault { at_ms: 5_000, for_ms: 20_000, kind }).into();

    let played = run(&plan);

    assert_eq!(played.violation, None);
    assert!(played.reached.contains_key("a majority commits during a fault"));
}
