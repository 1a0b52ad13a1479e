//! Sites in the cluster rig: outages lead to failover and failback, and break no property.

use atelier_simulation::cluster::{Fault, FaultKind, Outage, Plan, Site, run};
use std::collections::BTreeMap;

/// A plan with jobs from 12 s to 14 s, and these outages: site, kind, start and length in seconds.
fn plan(outages: &[(Site, Outage, u64, u64)]) -> Plan {
    let kept = include_str!("../seeds/two-workers-in-the-primary.json");
    let mut plan: Plan = serde_json::from_str(kept).expect("the plan is valid");
    for &(site, how, at_s, for_s) in outages {
        let kind = FaultKind::Outage { site, how };
        plan.faults.push(Fault { at_ms: 1_000 * at_s, for_ms: 1_000 * for_s, kind });
        plan.shape.heal_ms = plan.shape.heal_ms.max(1_000 * (at_s + for_s));
    }
    plan
}

fn reached(plan: &Plan) -> BTreeMap<String, u64> {
    assert_eq!(plan.check(), Ok(()));
    let run = run(plan);
    assert_eq!(run.violation, None, "{:?}", plan.faults);
    run.reached
}

#[test]
fn the_primary_fails_over_and_back_after_each_kind_of_outage() {
    for how in [Outage::Lost, Outage::CutOff, Outage::Frozen] {
        let reached = reached(&plan(&[(Site::North, how, 13, 12)]));
        for name in ["the primary fails over", "the primary fails back"] {
            assert_eq!(reached.get(name), Some(&1), "{how:?}, {name}: {reached:?}");
        }
    }
}

#[test]
fn a_flapping_primary_is_kept_out_once_its_hold_exceeds_its_uptime() {
    let flaps: Vec<_> = (0..7).map(|it| (Site::North, Outage::Lost, 10 + 15 * it, 8)).collect();
    let failovers = reached(&plan(&flaps))["the primary fails over"];
    // The holds are 2, 4 and 8 s, and the primary is up for 7 s at a time.
    assert!((2..=3).contains(&failovers), "{failovers}");
}

#[test]
fn images_stay_in_the_primary_while_the_standby_is_lost() {
    let reached = reached(&plan(&[(Site::South, Outage::Lost, 5, 15)]));
    assert!(reached.contains_key("an image is in one site"), "{reached:?}");
    assert!(!reached.contains_key("a vote moves"), "{reached:?}");
}

#[test]
fn the_vote_of_a_dead_node_moves_within_its_site() {
    let mut plan = plan(&[]);
    plan.faults.push(Fault { at_ms: 5_000, for_ms: 15_000, kind: FaultKind::Crash { peer: 1 } });
    let reached = reached(&plan);
    assert!(reached.contains_key("a vote moves"), "{reached:?}");
    assert!(!reached.contains_key("the primary fails over"), "{reached:?}");
}

#[test]
fn an_outage_without_sites_is_refused() {
    let mut plan = plan(&[(Site::North, Outage::Lost, 5, 5)]);
    plan.shape.sites = None;
    assert_eq!(plan.check(), Err("the fault \"lost site north\" needs \"sites\"".to_owned()));
}
