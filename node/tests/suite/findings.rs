//! `atelier doctor` and `/api/v1/findings` report the same, since they share their rules.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;

use atelier_client::ApiKey;
use atelier_testing::eventually;
use serde_json::{Value, json};

use crate::support::models::{is_served_by, json_of, list};
use crate::support::network::{self, Network};
use crate::support::{Cluster, PATIENCE, Setup, command_line, keys};

/// Checks whose text has a measurement, which differs between two runs.
const MEASURED: [&str; 4] = ["clock", "fsync", "disk", "to node"];

/// Returns the status and the findings of node 1's route, in the form of `doctor`'s checks.
fn route(cluster: &Cluster, key: Option<&ApiKey>) -> (u16, Vec<Value>) {
    let peer = &cluster.peers[&1];
    let mut socket = TcpStream::connect((peer.host.as_str(), peer.http)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let key = key.map(|key| format!("Authorization: Bearer {}\r\n", key.expose_secret()));
    let head = "GET /api/v1/findings HTTP/1.0\r\nHost: localhost\r\n";
    socket.write_all(format!("{head}{}\r\n", key.unwrap_or_default()).as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    let body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    let check = |it: &Value| {
        let node = (it["cluster_wide"] == false).then_some(&it["node"]);
        let fix = Some(&it["fix"]).filter(|fix| *fix != "");
        let codes = Vec::from_iter(list(&it["found_details"]).iter().map(|it| &it["code"]));
        let mut check = it.clone();
        (check["node"], check["fix"], check["codes"]) = (json!(node), json!(fix), json!(codes));
        check
    };
    let findings = body["findings"].as_array().into_iter().flatten();
    (response[9..12].parse().unwrap(), findings.map(check).collect())
}

fn comparable(checks: &[Value]) -> Vec<String> {
    let line = |it: &Value| {
        let name = it["check"].as_str().unwrap();
        match MEASURED.iter().any(|measured| name.starts_with(measured)) {
            true => format!("{} {name} {}", it["node"], it["codes"]),
            false => ["node", "check", "level", "codes", "found", "fix"]
                .map(|field| it[field].to_string())
                .join(" "),
        }
    };
    // Only a client has a round trip to report.
    let mut lines =
        Vec::from_iter(checks.iter().filter(|it| it["check"] != "round trip").map(line));
    lines.sort();
    lines
}

/// Waits until both report the same, with a finding that has some text. Returns `doctor`'s checks.
fn same_findings(cluster: &Cluster, endpoint: &str, text: &str) -> Vec<Value> {
    eventually(text, || {
        let arguments = ["doctor", "--format", "json", "--endpoints", endpoint];
        let report = json_of(&Command::new(command_line()).args(arguments).output().unwrap());
        let checks = list(&report["checks"]).to_vec();
        let (of_doctor, of_route) = (comparable(&checks), comparable(&route(cluster, None).1));
        eprintln!("doctor: {of_doctor:#?}\nroute: {of_route:#?}");
        (of_doctor == of_route && of_route.iter().any(|it| it.contains(text))).then_some(checks)
    })
}

/// Returns the level, node and name of each check that did not pass, except for this machine's.
fn faults(checks: &[Value]) -> Vec<String> {
    let is_local = |it: &Value| {
        ["disk", "fsync", "timing", "round trip"].iter().any(|own| it["check"] == *own)
    };
    let faults = checks.iter().filter(|it| it["level"] != "ok" && !is_local(it));
    faults
        .map(|it| format!("{} {} {}", it["level"], it["node"], it["check"]).replace('"', ""))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn both_report_the_weaknesses_of_two_sites() {
    let cluster = Cluster::start(Setup::default());
    cluster.await_registry().await;
    cluster.await_models("all nodes serve", |models| is_served_by(models, 3));
    for (node, label) in [("1", "region=a"), ("2", "region=a"), ("3", "region=b")] {
        cluster.cli(&["member", "label", node, label]);
    }
    cluster.cli(&["region", "set-primary", "a"]);
    cluster.cli(&["queue", "pause", "--reason", "new disks"]);

    let checks = same_findings(&cluster, &cluster.address(2), "new disks");
    let warnings = ["warn null region loss", "warn null drill", "warn null queue"];
    assert!(warnings.iter().all(|one| faults(&checks).iter().any(|it| it == one)), "{checks:#?}");
    let loss = checks.iter().find(|it| it["codes"] == json!(["region_loss_ends_quorum"])).unwrap();
    assert!(loss["found"].as_str().unwrap().starts_with("does not survive the loss of region a"));
}

#[test]
fn both_report_a_lost_quorum() {
    let mut cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    cluster.kill(2);
    cluster.freeze(3);
    let expected = ["fail null quorum", "fail null leader", "fail 2 answers", "fail 3 answers"];
    let has_all =
        |checks: &[Value]| expected.iter().all(|one| faults(checks).iter().any(|it| it == one));
    eventually("a node that hangs is reported", || has_all(&route(&cluster, None).1).then_some(()));

    cluster.kill(3);
    let checks = same_findings(&cluster, &cluster.address(1), "1 of 3 voters alive, quorum 2");
    assert!(has_all(&checks), "{checks:#?}");
}

/// Forwards a port of the loopback interface, as `kubectl port-forward` does, and returns its URL.
fn forward(host: String, port: u16) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(node) = TcpStream::connect((host.as_str(), port)) else { continue };
            let back = (node.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, node), back] {
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    url
}

#[test]
fn doctor_examines_all_members_through_one_forwarded_port() {
    match network::enter(Some("findings::doctor_examines_all_members_through_one_forwarded_port")) {
        Ok(None) => {}
        Ok(Some(success)) => return assert!(success, "see above"),
        Err(why) => {
            return atelier_testing::skip(
                &why,
                "apt-get install iproute2 nftables, and run as root",
            );
        }
    }
    let network = Arc::new(Network::new(3));
    let setup = Setup { engine: false, network: Some(network.clone()), ..Setup::default() };
    let cluster = Cluster::start(setup);
    // This process has the network's address 254.
    for id in [2, 3] {
        network.close(id, cluster.peers[&id].grpc, 254);
    }
    let endpoint = forward(Network::host(1), cluster.peers[&1].grpc);

    let checks = same_findings(&cluster, &endpoint, "3 of 3 voters alive");
    // The cluster is open, and listens beyond loopback.
    assert_eq!(faults(&checks), ["warn null access"], "{checks:#?}");
    let relayed = checks.iter().filter(|it| it["codes"] == json!(["node_relayed"]));
    assert_eq!(Vec::from_iter(relayed.map(|it| it["node"].as_u64())), [Some(2), Some(3)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_is_told_of_another_callers_key() {
    let cluster = keys::open_cluster().await;
    let create = ["key", "create", "shop", "--role", "generate", "--expires", "2d"];
    let tenant: ApiKey = keys::succeeds(keys::cli(&cluster, None).args(create)).parse().unwrap();
    let [admin, view] = ["admin", "view"].map(|it| keys::create(keys::cli(&cluster, None), it, it));
    let sees = |key: &ApiKey| {
        let (status, findings) = route(&cluster, Some(key));
        (status, findings.iter().any(|it| it.to_string().contains("key shop expires")))
    };
    assert_eq!([&admin, &view, &tenant].map(sees), [(200, true), (200, false), (403, false)]);
}
