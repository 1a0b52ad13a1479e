//! The warnings of feature level 10: golden bytes, round trips, and snapshots.

use super::level::check_format;
use super::*;
use atelier_state::{RaiseFeatures, Warning};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry10.txt");

#[test]
fn bytes_of_format_10_are_those_of_the_golden_file() {
    let (job, node) = (JobId(0x10), NodeId(6));
    let warnings = |code: &str| {
        let [code, field, message] = [code, "prompt", "not applied"].map(str::to_owned);
        vec![Warning { code, field, message }]
    };
    let register = RegisterNode {
        node,
        address: "http://10.0.0.6:7861".to_owned(),
        incarnation: 3,
        slots: 2,
        class: String::new(),
        model: "z-image-turbo@0123456789ab".to_owned(),
        witness: false,
        serves: None,
    };
    let artifact = ArtifactRef {
        digest: Digest([0xab; 32]),
        bytes: 100,
        media_type: "image/png".to_owned(),
        holders: vec![node],
    };
    let complete = Complete {
        job,
        token: FencingToken(4),
        artifacts: vec![artifact],
        warnings: warnings("of_engine"),
        finished_ms: 1_763_755_260_000,
    };
    let submit =
        Submit { idempotency_key: None, warnings: warnings("of_request"), ..submit(job.0) };
    let commands = [
        ("raise to 10", Command::RaiseFeatures(RaiseFeatures { level: 10 })),
        ("register", Command::RegisterNode(register)),
        ("submit", Command::Submit(submit)),
        ("assign", Command::Assign(Assign { job, node, incarnation: 3 })),
        ("complete", Command::Complete(complete)),
    ];
    let state = check_format(GOLDEN, &[], &commands);
    let codes: Vec<_> = state.job(job).expect("accepted").warnings().map(|it| &*it.code).collect();
    assert_eq!(codes, ["of_request", "of_engine"]);
}
