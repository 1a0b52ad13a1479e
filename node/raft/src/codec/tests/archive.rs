//! The kept results of the feature levels 12 and 19: golden bytes, round trips, and snapshots.

use super::level::check_format;
use super::*;
use atelier_state::{Archive, RaiseFeatures, SetArchive};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry12.txt");
const GOLDEN_19: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry19.txt");

#[test]
fn bytes_of_format_12_are_those_of_the_golden_file() {
    let (job, node) = (JobId(0x12), NodeId(6));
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
    let media_type = "image/png".to_owned();
    let artifact =
        ArtifactRef { digest: Digest([0xab; 32]), bytes: 100, media_type, holders: vec![node] };
    let complete = Complete {
        job,
        token: FencingToken(4),
        artifacts: vec![artifact],
        warnings: Vec::new(),
        finished_ms: 1_763_755_260_000,
    };
    let set = |archive| Command::SetArchive(SetArchive { job, archive });
    let commands = [
        ("raise to 12", Command::RaiseFeatures(RaiseFeatures { level: 12 })),
        ("register", Command::RegisterNode(register)),
        ("submit", Command::Submit(Submit { idempotency_key: None, keep: true, ..submit(job.0) })),
        ("assign", Command::Assign(Assign { job, node, incarnation: 3 })),
        ("complete", Command::Complete(complete)),
        ("stop keeping", set(Archive::NotKept)),
        ("keep", set(Archive::Pending)),
        ("archived", set(Archive::Archived)),
    ];
    let state = check_format(GOLDEN, &[], &commands);
    assert_eq!(state.job(job).expect("accepted").archive, Archive::Archived);
}

#[test]
fn bytes_of_format_19_are_those_of_the_golden_file() {
    let (job, accepted) = (JobId(0x19), atelier_state::LogIndex(2));
    let cancel = Cancel { job, reason: String::new(), finished_ms: 1_763_755_260_000 };
    let commands = [
        ("raise to 19", Command::RaiseFeatures(RaiseFeatures { level: 19 })),
        ("submit", Command::Submit(submit(job.0))),
        ("keep", Command::SetArchiveOf(SetArchive { job, archive: Archive::Pending }, accepted)),
        ("cancel", Command::Cancel(cancel)),
        ("delete", Command::Delete(vec![(job, accepted)])),
    ];
    assert_eq!(check_format(GOLDEN_19, &[], &commands).forgotten_count(), 1);
}

#[test]
fn refusal_of_a_full_backlog_keeps_its_limit() {
    let reply = Reply::Refused(Refusal::ArchiveFull(7));
    assert_eq!(reply_from_proto(reply_to_proto(&reply)), Ok(reply));
}
