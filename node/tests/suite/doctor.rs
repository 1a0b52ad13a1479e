//! What `atelier doctor` says of a cluster that has something: a closed port, a wrong clock, a dead peer.

use std::process::Command;
use std::sync::Arc;

use crate::support::network::{self, Network};
use crate::support::{Cluster, Setup, command_line, today};
use serde_json::Value;

use crate::clock::{daemon_of_another_month, library};

/// What the doctor says: its exit code, and its checks.
struct Diagnosis {
    code: Option<i32>,
    checks: Vec<Value>,
}

impl Diagnosis {
    fn of(cluster: &Cluster) -> Diagnosis {
        let endpoints: Vec<String> = cluster.ids().iter().map(|id| cluster.address(*id)).collect();
        let mut doctor = Command::new(command_line());
        doctor.args(["doctor", "--output", "json", "--endpoints", &endpoints.join(",")]);
        let output = doctor.output().unwrap();
        let told: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&output.stderr)));
        Diagnosis { code: output.status.code(), checks: told["checks"].as_array().unwrap().clone() }
    }

    /// The checks that are not well, by node and name.
    fn faults(&self) -> Vec<(Option<u64>, &str)> {
        let bad = self.checks.iter().filter(|check| check["level"] != "ok");
        // These depend on this machine's disk and load.
        let bad = bad.filter(|check| {
            !["disk", "fsync", "timing"].contains(&check["check"].as_str().unwrap())
        });
        bad.map(|check| (check["node"].as_u64(), check["check"].as_str().unwrap())).collect()
    }

    /// What was found, and what to do.
    fn words(&self, node: Option<u64>, name: &str) -> String {
        let is_it = |check: &&Value| check["node"].as_u64() == node && check["check"] == name;
        let check = self.checks.iter().find(is_it).expect("such a check");
        format!("{}; {}", check["found"].as_str().unwrap(), check["fix"].as_str().unwrap_or("-"))
    }
}

#[test]
fn each_fault_is_named_with_its_place() {
    match network::enter(Some("doctor::each_fault_is_named_with_its_place")) {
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
    let mut cluster = Cluster::start(setup);
    let well = Diagnosis::of(&cluster);
    // The cluster is open, and listens beyond loopback.
    assert_eq!(well.faults(), [(None, "access")], "{:#?}", well.checks);

    // Peer 3 cannot come in at peer 2, and the other way is open.
    network.close(2, cluster.peers[&2].grpc, 3);
    let closed = Diagnosis::of(&cluster);
    let mut faults = closed.faults();
    faults.sort_unstable();
    assert_eq!(faults, [(None, "access"), (Some(3), "to node 2")], "{:#?}", closed.checks);
    assert_eq!(closed.code, Some(2));
    let words = closed.words(Some(3), "to node 2");
    assert!(
        words.contains(&cluster.address(2)) && words.contains("reach its gRPC port"),
        "{words}"
    );
    network.heal(2);

    if let Some(library) = library() {
        let directory = tempfile::tempdir().unwrap();
        cluster.terminate(2);
        cluster.upgrade(2, daemon_of_another_month(directory.path(), &library, "+1h"));
        cluster.start_these(&[2]);
        let wrong = Diagnosis::of(&cluster);
        assert!(wrong.faults().contains(&(Some(2), "clock")), "{:#?}", wrong.checks);
        assert!(wrong.faults().contains(&(Some(1), "to node 2")), "{:#?}", wrong.checks);
        let words = wrong.words(Some(2), "clock");
        assert!(words.starts_with("+3") && words.contains("a time service"), "{words}");
        cluster.terminate(2);
        cluster.upgrade(2, today());
        cluster.start_these(&[2]);
    }

    cluster.kill(1);
    let dead = Diagnosis::of(&cluster);
    assert!(dead.faults().contains(&(None, "quorum")), "{:#?}", dead.checks);
    assert!(dead.faults().contains(&(Some(1), "answers")), "{:#?}", dead.checks);
    let words = dead.words(None, "quorum");
    assert!(words.starts_with("2 of 3 voters alive, quorum 2, 0 more may fail"), "{words}");
    assert_eq!(dead.code, Some(2));
}
