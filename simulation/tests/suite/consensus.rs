//! A healthy majority commits during lasting faults, in the cluster rig.

use atelier_simulation::cluster::{Plan, run};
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
