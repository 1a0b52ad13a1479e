//! The causes of failures at feature level 18: golden bytes, round trips, and snapshots.

use super::level::check_format;
use super::*;
use atelier_state::RaiseFeatures;
use atelier_state::blame::Cause;
use atelier_state::capacity::WorkerMemory;
use atelier_state::fleet::FleetChange;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry18-causes.txt");

fn register(node: NodeId) -> Command {
    Command::RegisterNode(RegisterNode {
        node,
        address: format!("http://10.0.0.{node}:7861"),
        incarnation: 3,
        slots: 1,
        class: "cpu".to_owned(),
        model: "toy".to_owned(),
        witness: false,
        serves: None,
    })
}

#[test]
fn bytes_of_the_causes_of_format_18_are_those_of_the_golden_file() {
    let (job, small, large) = (JobId(0x18), NodeId(6), NodeId(7));
    let fail = |token| {
        let (token, error) = (FencingToken(token), "it failed".to_owned());
        Fail { job, token, error, permanent: false, finished_ms: 1_763_755_260_000 }
    };
    let memory = WorkerMemory::new("cpu", "toy", 5_000_000_000, 8_500);
    let commands = [
        ("raise to 18", Command::RaiseFeatures(RaiseFeatures { level: 18 })),
        ("register", register(small)),
        ("register another", register(large)),
        ("report memory", Command::ChangeFleet(FleetChange::ReportMemory(small, memory.clone()))),
        ("submit", Command::Submit(submit(job.0))),
        ("assign", Command::Assign(Assign { job, node: small, incarnation: 3 })),
        ("too large", Command::TooLarge(fail(6), 4_000_000_000)),
        ("assign again", Command::Assign(Assign { job, node: large, incarnation: 3 })),
        ("end the attempt", Command::EndAttempt(fail(8), Cause::Storage)),
    ];
    let state = check_format(GOLDEN, &[], &commands);
    assert!(state.is_declined(job, small));
    assert_eq!(state.worker_memory(small), Some(&memory));
}
