//! The commands of feature level 14: golden bytes, round trips, and snapshots.

use super::level::check_format;
use super::*;
use atelier_state::auth::{Anonymous, Caller};
use atelier_state::cluster::{ClusterChange, StorageReport};
use atelier_state::{Fail, RaiseFeatures};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry14.txt");

#[test]
fn bytes_of_format_14_are_those_of_the_golden_file() {
    let (job, node) = (JobId(0x14), NodeId(6));
    let register = RegisterNode {
        node,
        address: "http://10.0.0.6:7861".to_owned(),
        incarnation: 3,
        slots: 2,
        class: String::new(),
        model: "toy@a".to_owned(),
        witness: false,
        serves: None,
    };
    let report = StorageReport::new("s3://bucket".to_owned(), Some("age12345678".to_owned()));
    let on_behalf = |caller, command| Command::OnBehalfOf(caller, Box::new(command));
    let error = "too long".to_owned();
    let fail = Fail { job, token: FencingToken(7), error, permanent: true, finished_ms: 9 };
    let commands = [
        ("raise to 14", Command::RaiseFeatures(RaiseFeatures { level: 14 })),
        ("identify", Command::ChangeCluster(ClusterChange::Identify { id: 77, is_upgraded: true })),
        ("register", Command::RegisterNode(register)),
        (
            "report storage",
            Command::ChangeCluster(ClusterChange::ReportStorage(node, Some(report))),
        ),
        ("submit with a key", on_behalf(Caller::Key(5), Command::Submit(submit(job.0)))),
        ("mark without one", on_behalf(Caller::Anonymous(Anonymous::Admin), Command::Mark)),
        ("assign", Command::Assign(Assign { job, node, incarnation: 3 })),
        ("fail", Command::FailExternal(fail)),
    ];
    let state = check_format(GOLDEN, &[], &commands);
    assert_eq!((state.cluster().id, state.cluster().storage.len()), (77, 1));
}
