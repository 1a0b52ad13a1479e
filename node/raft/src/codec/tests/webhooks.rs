//! The webhooks of feature level 25: golden bytes and round trips.

use super::level::{check_format, state_after};
use super::*;
use atelier_state::webhooks::{Delivery, Failure, SetDelivery, Target, WebhookRefusal};
use atelier_state::{RaiseFeatures, SetSettings, Settings};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry25.txt");
const GOLDEN_DIGEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry25-digest.txt");
const JOB: JobId = JobId(0x25);

/// In an order in which each is accepted.
fn commands() -> Vec<(&'static str, Command)> {
    let changes = Settings::default().list_changes("webhooks.allow", &["https://app/"]);
    let (changes, author) = (changes.expect("a URL"), Default::default());
    let target = Target::new("https://app/hook", Some(7));
    let set = |round, it| Command::SetDelivery(SetDelivery::new(JOB, LogIndex(round), it, 9));
    vec![
        ("raise to 25", Command::RaiseFeatures(RaiseFeatures { level: 25 })),
        ("allow", Command::SetSettings(SetSettings { expected_version: 0, changes, author })),
        ("submit", Command::WithWebhook(target, Command::Submit(submit(JOB.0)).into())),
        ("cancel", Command::Cancel(Cancel { job: JOB, reason: String::new(), finished_ms: 8 })),
        ("delivered", set(3, Delivery::Delivered)),
        ("redeliver", set(3, Delivery::Requested)),
        ("timeout", set(6, Delivery::Retrying(Failure::Timeout))),
        ("unreachable", set(6, Delivery::Retrying(Failure::Unreachable))),
        ("tls", set(6, Delivery::Retrying(Failure::Tls))),
        ("not allowed", set(6, Delivery::Retrying(Failure::NotAllowed))),
        ("no token", set(6, Delivery::Retrying(Failure::NoClusterToken))),
        ("gone", set(6, Delivery::Failed(Failure::Status(410)))),
    ]
}

#[test]
fn bytes_of_format_25_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &commands());
    let delivery = state.webhook(JOB).map(|webhook| webhook.delivery);
    assert_eq!(delivery, Some(Delivery::Failed(Failure::Status(410))));
}

#[test]
fn the_digest_of_level_25_is_that_of_the_golden_file() {
    check_golden(GOLDEN_DIGEST, &format!("digest: {}\n", state_after(&commands()).1.digest()));
}

#[test]
fn refusals_reach_other_nodes() {
    for reply in WebhookRefusal::ALL.iter().map(|it| Reply::Refused((*it).into())) {
        assert_eq!(reply_from_proto(reply_to_proto(&reply)), Ok(reply));
    }
}

#[test]
fn a_snapshot_keeps_the_reuse_of_a_job_id() {
    let mut commands = commands()[..4].to_vec();
    let again = Command::Submit(Submit { idempotency_key: None, ..submit(JOB.0) });
    let again = ("submit", Command::WithWebhook(Target::new("https://app/", None), again.into()));
    commands.push(("raise", Command::RaiseFeatures(RaiseFeatures { level: 26 })));
    commands.extend([("delete", Command::Delete(vec![(JOB, LogIndex(3))])), again]);
    let state = state_after(&commands).1;

    let mut bytes = Vec::new();
    let put = |part: &[u8]| std::io::Write::write_all(&mut bytes, part);
    crate::restore::encode_state(&state, put).expect("in memory");
    let decoded = crate::restore::decode_state(&bytes.into()).expect("valid");
    assert!(decoded.webhook(JOB).is_some_and(|webhook| webhook.is_repeat));
    assert_eq!(decoded.to_snapshot().webhook_ids, [JOB]);
}
