//! `member remove` while the cluster copies data, and against nodes without an inventory.

use serde_json::Value;
use tonic::Code;

use super::commands::{code, run, stderr, stdout};
use super::support::{Act, cluster};

const REMOVE: [&str; 5] = ["member", "remove", "3", "--yes", "--accept-two-voters"];

#[test]
fn a_removal_waits_beyond_its_timeout_while_data_is_copied() {
    let (_world, peers) = cluster(3);
    // More responses than one call may retry; the pauses between them also exceed the timeout.
    for done in 25..95 {
        let progress = vec![(atelier_proto::metadata::HAND_OVER, format!("{done}/100"))];
        peers[0].script("remove_member", Act::Refuse(Code::Unavailable, "copying", progress));
    }
    let output = run(&peers[0], &[&REMOVE[..], &["--timeout", "3s"]].concat());
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert_eq!(peers[0].calls("remove_member").len(), 71, "all on the same node");
    assert!(stderr(&output).contains("the staying copies: 25%"), "{}", stderr(&output));
}

#[test]
fn a_forced_removal_proceeds_if_the_loss_cannot_be_listed() {
    let (_world, peers) = cluster(3);
    let output = run(&peers[0], &[&REMOVE[..], &["--force", "--format", "json"]].concat());
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert!(stderr(&output).contains("cannot list all that will be lost"), "{}", stderr(&output));
    let document: Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert!(document["lost"]["incomplete"].is_string(), "{document}");
    assert_eq!(peers[0].calls("remove_member"), ["3"]);
}
