//! `atelier worker`, and the keys of workers.

use std::process::Output;

use atelier_proto::client::v1 as wire;
use atelier_proto::credentials::Fingerprint;
use atelier_proto::worker_token::WorkerToken;
use serde_json::json;

use super::auth::{failed, json, run_with, secured, succeeded};
use super::commands::{run, stderr};
use super::fleet::{change, fleet};
use super::support::auth::Access;
use super::support::{Peer, lock};

fn line(peer: &Peer, line: &str) -> Output {
    run(peer, &Vec::from_iter(line.split(' ')))
}

fn with_tls() -> wire::WorkerAccess {
    let addresses = vec!["peer-1:7861".to_owned(), "[fd00::2]:7861".to_owned()];
    let ca_sha256 = vec![vec![7; 32].into()];
    wire::WorkerAccess { addresses, tls: true, ca_sha256, needs_client_certificate: false }
}

#[test]
fn a_token_is_printed_alone_and_holds_the_key_that_was_created() {
    let (world, peers, root) = secured("none");
    change(&world, |fleet| fleet.access = with_tls());
    let admin =
        |line: &str| run_with(root.expose_secret(), &peers[0], &Vec::from_iter(line.split(' ')));
    let output = admin("worker token rented --expires 1h");
    let token: WorkerToken = succeeded(&output).parse().unwrap();
    assert_eq!(succeeded(&output), token.encode() + "\n");
    assert_eq!((&token.addresses, token.tls), (&with_tls().addresses, true));
    assert_eq!((&token.ca_sha256[..], token.names.len()), (&[[7; 32]][..], 0));
    let (fingerprint, key) = lock(&world).access.as_ref().unwrap().keys[1].clone();
    assert_eq!(fingerprint, Fingerprint::of_key(&token.key()).unwrap().to_string());
    assert!(key.role == "worker" && key.expires_ms > 0);
    let told = stderr(&output);
    assert!(told.contains("atelierd worker") && !told.contains("warning"), "{told}");
    assert!(succeeded(&admin("key list")).contains("rented\tworker"));
    let secret = token.encode();
    assert!(!failed(&admin(&format!("key revoke {secret}")), 2, "worker token").contains(&secret));

    let public = json(&admin("worker token public --address https://gpu.example:443 -o json"));
    let token: WorkerToken = public["token"].as_str().unwrap().parse().unwrap();
    assert_eq!(public["addresses"], json!(["gpu.example:443"]));
    assert_eq!(token.addresses, ["gpu.example:443"]);
    assert_eq!(token.names, ["peer-1", "fd00::2"]);
}

#[test]
fn a_token_that_is_unsafe_or_cannot_work_comes_with_warnings() {
    let (world, peers, _) = secured("admin");
    let addresses = vec!["127.0.0.1:1".to_owned(), "[::1]:1".to_owned()];
    change(&world, |fleet| fleet.access = wire::WorkerAccess { addresses, ..Default::default() });
    let told = stderr(&line(&peers[0], "worker token plain"));
    for warning in ["loopback", "unencrypted", "anyone who reaches it is an administrator"] {
        assert!(told.contains(warning), "{warning}: {told}");
    }
    let strict = wire::WorkerAccess { needs_client_certificate: true, ..with_tls() };
    change(&world, |fleet| fleet.access = strict);
    assert!(stderr(&line(&peers[0], "worker token strict")).contains("client certificates"));
}

#[test]
fn no_key_is_created_for_a_token_that_cannot_be_made() {
    let (world, peers, _) = secured("admin");
    failed(&line(&peers[0], "worker token rented"), 4, "feature level 20");
    change(&world, |fleet| fleet.access = wire::WorkerAccess { tls: false, ..with_tls() });
    failed(&line(&peers[0], "worker token rented --address gpu.example"), 2, "HOST:PORT");
    failed(&line(&peers[0], "worker token rented --address https://a:1"), 2, "no TLS");
    failed(&line(&peers[0], "key create rented --role worker"), 2, "atelier worker token rented");
    assert!(peers.iter().all(|peer| peer.calls("create_key").is_empty()));
}

#[test]
fn workers_are_listed_with_their_reports_and_counted_when_their_key_is_revoked() {
    let (world, peers) = fleet();
    let report = wire::WorkerReport {
        key: "rented".to_owned(),
        attached_to: 2,
        engine: "unfit".to_owned(),
        detail: "no\tCUDA\x1b[2J".to_owned(),
        gpu: "RTX 4090".to_owned(),
        ..Default::default()
    };
    let mut shared = lock(&world);
    let worker = &mut shared.members[3];
    (worker.address, worker.celsius) = ("worker://gpu-4".to_owned(), Some(61));
    (worker.slots, worker.leases, worker.worker) = (0, 0, Some(report));
    let key = wire::Key { name: "rented".into(), role: "worker".into(), ..Default::default() };
    let (keys, anonymous) = (vec![(String::new(), key)], "admin".to_owned());
    shared.access = Some(Access { keys, anonymous, ..Access::default() });
    drop(shared);

    let output = line(&peers[0], "worker list");
    let row = "\n4\tgpu-4\trented\t-\t2\tnot ready\tunfit\tRTX 4090\t61 °C\t0/0\tno CUDA [2J\n";
    assert!(succeeded(&output).contains(row), "{}", succeeded(&output));
    assert!(stderr(&output).contains("1 not ready, 1 unresponsive"), "{}", stderr(&output));
    assert_eq!(json(&line(&peers[0], "worker list -o json"))["workers"][0]["gpu"], "RTX 4090");
    assert_eq!(succeeded(&line(&peers[0], "worker list -o name")), "4\n5\n");
    let revoked = succeeded(&line(&peers[0], "key revoke rented"));
    assert_eq!(revoked, "revoked key rented and removed its worker\n");
}
