//! The state of feature level 26: golden bytes and round trips.

use super::level::{check_format, state_after};
use super::*;
use atelier_state::RaiseFeatures;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry26.txt");
const GOLDEN_DIGEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry26-digest.txt");

/// In the image queue and in a named one, a job overtakes another of priority 0.
fn commands() -> Vec<(&'static str, Command)> {
    let mut commands = vec![("raise to 26", Command::RaiseFeatures(RaiseFeatures { level: 26 }))];
    for (number, queue) in [(1, None), (3, Some("chat"))] {
        let node = NodeId(number);
        let register = RegisterNode {
            node,
            address: format!("http://a:{number}"),
            incarnation: 1,
            slots: 1,
            class: "cpu".to_owned(),
            model: "toy".to_owned(),
            witness: false,
            serves: queue.map(Into::into),
        };
        let queued = |job, priority| {
            let queue = queue.map(Into::into);
            Command::Submit(Submit { priority, queue, idempotency_key: None, ..submit(job) })
        };

        let job = JobId(number.into());
        commands.extend([
            ("register", Command::RegisterNode(register)),
            ("submit low", queued(job.0 + 1, 0)),
            ("submit urgent", queued(job.0, 9)),
            ("assign", Command::Assign(Assign { job, node, incarnation: 1 })),
        ]);
    }
    commands
}

#[test]
fn bytes_of_format_26_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &commands());
    let ages = [1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(state.to_snapshot().ages, [(None, ages), (Some("chat".into()), ages)].into());
}

#[test]
fn the_digest_of_level_26_is_that_of_the_golden_file() {
    check_golden(GOLDEN_DIGEST, &format!("digest: {}\n", state_after(&commands()).1.digest()));
}
