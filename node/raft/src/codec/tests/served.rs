//! The served models of feature levels 13 and 16: golden bytes, round trips, and snapshots.

use super::level::check_format;
use super::*;
use atelier_state::RaiseFeatures;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry13.txt");
const GOLDEN_16: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry16.txt");

fn register(node: NodeId, model: &str) -> Command {
    Command::RegisterNode(RegisterNode {
        node,
        address: "http://10.0.0.6:7861".to_owned(),
        incarnation: 3,
        slots: 2,
        class: String::new(),
        model: model.to_owned(),
        witness: false,
        serves: Some("chat".into()),
    })
}

fn request(job: u128) -> Command {
    Command::Submit(Submit { idempotency_key: None, queue: Some("chat".into()), ..submit(job) })
}

#[test]
fn bytes_of_format_13_are_those_of_the_golden_file() {
    let (job, node) = (JobId(0x13), NodeId(6));
    let complete = Complete {
        job,
        token: FencingToken(5),
        artifacts: Vec::new(),
        warnings: Vec::new(),
        finished_ms: 1_763_755_260_000,
    };
    let commands = [
        ("raise to 13", Command::RaiseFeatures(RaiseFeatures { level: 13 })),
        ("register", register(node, "")),
        ("submit", request(job.0)),
        ("submit another", request(job.0 + 1)),
        ("assign", Command::Assign(Assign { job, node, incarnation: 3 })),
        ("complete", Command::Complete(complete)),
    ];
    let state = check_format(GOLDEN, &[], &commands);
    assert_eq!((state.served_ended_count(), state.queue_counts(Some("chat")).queued), (1, 1));
}

#[test]
fn bytes_of_format_16_are_those_of_the_golden_file() {
    let (job, node) = (JobId(0x16), NodeId(6));
    let commands = [
        ("raise to 16", Command::RaiseFeatures(RaiseFeatures { level: 16 })),
        ("register", register(node, "smol@0123abcd")),
        ("submit", request(job.0)),
        ("assign", Command::Assign(Assign { job, node, incarnation: 3 })),
        ("decline", Command::Decline(job, FencingToken(4))),
    ];
    let state = check_format(GOLDEN_16, &[], &commands);
    assert!(state.is_declined(job, node));
    assert_eq!(state.reference_model("chat"), Some("smol@0123abcd"));
}
