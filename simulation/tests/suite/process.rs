//! The process rig: real peers under real faults, and no false alarm. For root, beside a daemon that was built; elsewhere
//! it says what is missing.

use atelier_simulation::cluster::{Fault, FaultKind, Plan, Wish};
use atelier_simulation::process;
use atelier_simulation::scenario::Scenario;
use atelier_simulation::world::Damage;
use std::process::Command;

/// Half a minute in which each peer has its faults by turns, so that two are always well: as many kinds as this machine
/// can make.
fn plan() -> Plan {
    let mut plan = Plan { deeds: Vec::new(), acts: Vec::new(), ..process::plan(1) };
    plan.shape.peers = 3;
    plan.shape.clients = 2;
    plan.shape.snapshot_entries = 10_000;
    plan.shape.heal_ms = 24_000;
    plan.wishes = (1..=9)
        .map(|job| Wish { at_ms: 2_000 * job, client: job % 2, job, cancel_ms: 0 })
        .collect();
    let fault = |at_ms, kind| Fault { at_ms, for_ms: 3_000, kind };
    plan.faults = vec![
        fault(2_000, FaultKind::Pause { peer: 1 }),
        fault(3_000, FaultKind::SlowLinks { by_ms: 40 }),
        fault(6_000, FaultKind::OneWay { from: 2, to: 3 }),
        fault(7_000, FaultKind::Skew { peer: 2, by_ms: -3_600_000 }),
        fault(10_000, FaultKind::Crash { peer: 3 }),
        fault(14_000, FaultKind::FullDisk { peer: 1 }),
        fault(19_000, FaultKind::Damage { peer: 2, how: Damage::Corrupted }),
    ];
    let alone = |fault: &Fault| Plan { faults: vec![fault.clone()], ..plan.clone() };
    let possible = plan.faults.iter().filter(|fault| process::check(&alone(fault)).is_ok());
    plan.faults = possible.cloned().collect();
    plan
}

#[test]
fn real_peers_survive_what_simulated_ones_do() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("plan.json");
    std::fs::write(&file, Scenario::Process(plan()).write()).expect("a plan is written");
    let output = Command::new(env!("CARGO_BIN_EXE_atelier-simulation"))
        .args(["reproduce", "--rig", "process", "--plan"])
        .arg(&file)
        .output()
        .expect("the simulation runs");
    let (told, error) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if error.contains("cargo build") || told.starts_with("skipped") {
        return atelier_testing::skip(format!("{told}{error}").trim(), "run `make test` as root");
    }
    assert!(output.status.success(), "{told}\n{error}");
    assert!(told.contains("no violation") && told.contains("9 jobs accepted"), "{told}");
    assert!(told.contains("left: 3 from their first entry on"), "their logs are judged: {told}");
}
