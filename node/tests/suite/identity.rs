//! Nodes that start on a copy of a data directory, or on an empty one.

use std::fs;
use std::process::Command;

use crate::support::{Cluster, Setup, command_line, picture};

fn output_of(cluster: &Cluster, id: u64, command: &str) -> String {
    let arguments = ["--endpoints", &cluster.address(id), command];
    let output = Command::new(command_line()).args(arguments).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Rewrites a node's configuration with other first lines, in place of its id and its peers.
fn reconfigure(cluster: &Cluster, id: u64, lines: &str) {
    let mut config: toml::Table = fs::read_to_string(cluster.config(id)).unwrap().parse().unwrap();
    config.retain(|key, _| !["node", "peers"].contains(&key));
    config.extend(lines.parse::<toml::Table>().unwrap());
    fs::write(cluster.config(id), config.to_string()).unwrap();
}

/// Starts node 1 as the only voter, and node 2 as a learner that its configuration does not name.
async fn voter_and_learner() -> Cluster {
    let mut cluster = Cluster::prepare(Setup { peers: 2, engine: false, ..Setup::default() });
    let token = "cluster_token = 'a-token-for-this-test'";
    reconfigure(&cluster, 1, &format!("{token}\nnode = 1"));
    reconfigure(&cluster, 2, &format!("{token}\njoin_through = '{}'", cluster.address(1)));
    cluster.start_these(&[1]);
    cluster.start_these(&[2]);
    cluster.client_of(2).submit_request(&picture("a cat", 1, 1)).await.unwrap();

    let record = cluster.data_of(1).with_added_extension("members");
    while !record.exists() {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    cluster.kill_all();
    fs::remove_dir_all(cluster.data_of(1)).unwrap();
    cluster
}

/// Starts node 1, and returns the output of `status` once that says why it founds nothing.
async fn start_and_see_it_wait(cluster: &mut Cluster) -> String {
    cluster.start_one(1);
    cluster.unready(1, "leader").await;
    loop {
        let status = output_of(cluster, 1, "status");
        if status.contains("founds") {
            return status;
        }
        assert_ne!(cluster.get(1, "/readyz").await.0, 200, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_voter_waits_for_its_learner_and_then_founds_nothing() {
    let mut cluster = voter_and_learner().await;

    let status = start_and_see_it_wait(&mut cluster).await;
    assert!(status.contains(&cluster.address(2)), "{status}");
    assert!(output_of(&cluster, 1, "doctor").contains("has been in cluster"));
    cluster.start_one(2);

    cluster.unready(1, "founds no second one").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_voter_founds_a_cluster_once_its_learner_is_empty_too() {
    let mut cluster = voter_and_learner().await;
    fs::remove_dir_all(cluster.data_of(2)).unwrap();

    start_and_see_it_wait(&mut cluster).await;
    cluster.start_these(&[2]);

    cluster.ready(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_join_with_a_wrong_token_does_not_end_the_wait() {
    let mut cluster = voter_and_learner().await;
    fs::remove_dir_all(cluster.data_of(2)).unwrap();
    reconfigure(&cluster, 2, "cluster_token = 'the-token-of-another-cluster'");
    start_and_see_it_wait(&mut cluster).await;

    let (_, log) = cluster.start_until_it_ends(2);

    assert!(log.contains("token"), "{log}");
    // Several of the founder's rounds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert!(output_of(&cluster, 1, "status").contains("founds no new cluster"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_lets_an_emptied_voter_go_on_by_deleting_the_file_that_it_names() {
    let mut cluster = voter_and_learner().await;

    let status = start_and_see_it_wait(&mut cluster).await;
    let (_, rest) = status.split_once("delete ").unwrap();
    fs::remove_file(rest.split(';').next().unwrap()).unwrap();

    cluster.ready(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_retires_and_doctor_names_it() {
    let mut cluster = Cluster::prepare(Setup { peers: 4, engine: false, ..Setup::default() });
    let configure = |cluster: &Cluster, machine, node, machines: [u64; 3]| {
        let peer = |(id, at)| format!("{{ id = {id}, address = '{}' }}", cluster.address(at));
        let peers = Vec::from_iter((1..).zip(machines).map(peer)).join(", ");
        reconfigure(cluster, machine, &format!("node = {node}\npeers = [{peers}]"));
    };
    (1..=3).for_each(|id| configure(&cluster, id, id, [1, 2, 3]));
    configure(&cluster, 4, 3, [1, 2, 4]);
    cluster.start_these(&[1, 2, 3]);

    cluster.kill(3);
    drop(fs::remove_dir_all(cluster.data_of(4)));
    let copy = Command::new("cp").arg("-a").args([3, 4].map(|id| cluster.data_of(id))).status();
    assert!(copy.unwrap().success());
    cluster.start_these(&[3]);
    cluster.start_one(4);

    cluster.unready(4, "with a copy of this data directory").await;
    let doctor = output_of(&cluster, 1, "doctor");
    assert!(doctor.contains(&cluster.address(4)), "{doctor}");
    cluster.ready(3).await;

    // It stays retired while the original is down.
    cluster.terminate(4);
    cluster.kill(3);
    let (_, log) = cluster.start_until_it_ends(4);
    assert!(log.contains("with a copy of this data directory"), "{log}");
    assert!(!log.contains("corrupted"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_does_not_count_a_voter_that_has_stopped() {
    let mut cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    let follower = 2 + u64::from(cluster.leader().await == 2);
    cluster.kill(follower);
    fs::remove_dir_all(cluster.data_of(follower)).unwrap();
    cluster.start_one(follower);
    cluster.unready(follower, "emptied or replaced").await;

    let status = output_of(&cluster, 1, "status");

    assert!(status.contains("2 of 3 voters alive, quorum 2, 0 more may fail"), "{status}");
}
