//! Clusters that `atelier cluster init --site` lays out: votes, leadership and distant sites.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::models::text_of;
use crate::support::{Cluster, PATIENCE, Setup, command_line, ends, picture};
use atelier_client::{Client, Member, Role};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// Replaces the cluster's files with those of `cluster init`, on the cluster's own ports.
///
/// `urls` are those of the north's voter, the south's voter, the witness and the north's learners.
fn init(cluster: &Cluster, urls: &[String]) {
    let directory = tempfile::tempdir().unwrap();
    let north = [&urls[..1], &urls[3..]].concat().join(",");
    let output = Command::new(command_line())
        .args(["cluster", "init", "studio", "--site", &format!("north={north}")])
        .args(["--site", &format!("south={}", urls[1]), "--witness", &urls[2], "--directory"])
        .arg(directory.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for (id, peer) in &cluster.peers {
        let text = fs::read_to_string(directory.path().join(format!("peer-{id}.toml"))).unwrap();
        let local = |line: &str| match line.split(' ').next() {
            Some("grpc") => format!("grpc = \"127.0.0.1:{}\"\n", peer.grpc),
            Some("http") => format!("http = \"127.0.0.1:{}\"\n", peer.http),
            Some("data") => format!("data = {:?}\n", cluster.data_of(*id)),
            Some("model") => format!("model = {:?}\nbackend = \"cpu\"\n", cluster.setup.model),
            _ => format!("{line}\n"),
        };
        fs::write(cluster.config(*id), text.lines().map(local).collect::<String>()).unwrap();
    }
}

fn run(endpoint: &str, words: &[&str]) -> String {
    let output =
        Command::new(command_line()).args(["--endpoints", endpoint]).args(words).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Waits until these members vote and the first of them leads, and returns all members.
async fn until_votes(client: &Client, voters: [&String; 3]) -> Vec<Member> {
    let start = Instant::now();
    loop {
        let members = client.members().await.unwrap();
        let is_right = |member: &Member| {
            (member.role == Role::Voter) == voters.contains(&&member.address)
                && member.leader == (member.address == *voters[0])
        };
        if members.iter().all(is_right) {
            return members;
        }
        assert!(start.elapsed() < PATIENCE, "expected {voters:?}, got {members:#?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn generate(client: &Client, seed: u64) {
    let accepted = client.submit_request(&picture("a cat", seed, 1)).await.unwrap();
    assert_eq!(ends(client, &[accepted.job]).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn votes_and_leadership_follow_the_live_nodes_of_the_primary() {
    let mut cluster = Cluster::prepare(Setup { peers: 4, ..Setup::default() });
    let urls = [1, 2, 3, 4].map(|id| cluster.address(id));
    let [north, south, witness, learner] = &urls;
    init(&cluster, &urls);
    cluster.start_all();
    let client = cluster.client_of(2);
    assert_eq!(client.regions().await.unwrap().primary.as_deref(), Some("north"));
    let members = until_votes(&client, [north, south, witness]).await;
    let regions = Vec::from_iter(members.iter().map(|member| member.labels["region"].as_str()));
    assert_eq!(regions, ["north", "south", "witness", "north"]);

    run(south, &["config", "set", "regions.vote_move_s=2"]);
    cluster.kill(1);
    until_votes(&client, [learner, south, witness]).await;
    let trail = client.trail(100).await.unwrap();
    assert!(trail.iter().any(|it| it.act.starts_with("move the vote of node 1")), "{trail:#?}");

    cluster.kill(4);
    until_votes(&client, [south, learner, witness]).await;
    generate(&client, 1).await;

    // The first voter returns as a learner, and gets the vote of the one that is down now.
    cluster.start_these(&[1]);
    run(south, &["config", "set", "regions.failback_s=1"]);
    until_votes(&client, [north, south, witness]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_timing_works_at_a_round_trip_of_100_ms() {
    let mut cluster = Cluster::prepare(Setup::default());
    let mut urls = Vec::new();
    for peer in cluster.peers.values() {
        urls.push(delaying_proxy(peer.grpc, Duration::from_millis(50)).await);
    }
    init(&cluster, &urls);
    cluster.start_all();
    let client = cluster.client_of(2);
    until_votes(&client, [&urls[0], &urls[1], &urls[2]]).await;
    generate(&client, 1).await;
    // An idle leader has only heartbeats to show that it has a quorum.
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.ready(1).await;
    }
    cluster.kill(1);
    generate(&client, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn at_a_round_trip_of_400_ms_the_cluster_names_timers_that_work() {
    let mut cluster = Cluster::prepare(Setup::default());
    let mut urls = Vec::new();
    for peer in cluster.peers.values() {
        urls.push(delaying_proxy(peer.grpc, Duration::from_millis(200)).await);
    }
    init(&cluster, &urls);
    cluster.ids().into_iter().for_each(|id| cluster.start_one(id));

    let endpoint = cluster.address(1);
    let timers_in = |words: &[&str]| {
        let started = Instant::now();
        loop {
            let mut command = Command::new(command_line());
            let output = command.args(["--endpoints", &endpoint]).args(words).output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            let text = Vec::from_iter(text.split_whitespace()).join(" ");
            let number =
                |key| text.split_once(key)?.1.split([' ', ',']).next()?.parse::<u64>().ok();
            let keys = ["heartbeat_ms = ", "election_ms_min = ", "election_ms_max = "];
            if let [Some(heartbeat), Some(min), Some(max)] = keys.map(number) {
                return [heartbeat, min, max];
            }
            assert!(started.elapsed() < PATIENCE, "{words:?}: {text}");
        }
    };
    let [heartbeat, min, max] = timers_in(&["status"]);
    assert!(timers_in(&["doctor"])[1] >= 1_000);
    assert!(timers_in(&["generate", "a cat", "--timeout", "15s"])[1] >= 1_000);

    cluster.kill_all();
    for id in cluster.ids() {
        let mut config: toml::Table =
            fs::read_to_string(cluster.config(id)).unwrap().parse().unwrap();
        let timers =
            format!("heartbeat_ms = {heartbeat}\nelection_ms_min = {min}\nelection_ms_max = {max}");
        config.insert("raft".into(), timers.parse::<toml::Table>().unwrap().into());
        fs::write(cluster.config(id), config.to_string()).unwrap();
    }
    cluster.start_all();
    let restarted = Instant::now();
    cluster.client_of(1).submit_request(&picture("a cat", 1, 1)).await.unwrap();
    while !cluster.client_of(2).members().await.unwrap().iter().all(|member| member.alive) {
        assert!(restarted.elapsed() < PATIENCE, "a follower never gets the leader's opinion");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_long_timers_a_node_without_a_quorum_still_gives_its_status() {
    let settings = "[raft]\nheartbeat_ms = 500\nelection_ms_min = 1900\nelection_ms_max = 2000\n";
    let setup = Setup { engine: false, settings: settings.to_owned(), ..Setup::default() };
    let mut cluster = Cluster::start(setup);
    cluster.leader().await;
    cluster.kill(2);
    cluster.kill(3);

    for command in ["status", "doctor"] {
        let text = text_of(&cluster.run_cli(&[command]));
        assert!(text.contains("quorum") && !text.contains("no node responds"), "{text}");
    }
}

/// Forwards connections to a local port, delaying each direction, and returns its URL.
async fn delaying_proxy(port: u16, delay: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.2:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(("127.0.0.1", port)).await else { continue };
            drop((near.set_nodelay(true), far.set_nodelay(true)));
            let (near, far) = (near.into_split(), far.into_split());
            tokio::spawn(forward(near.0, far.1, delay));
            tokio::spawn(forward(far.0, near.1, delay));
        }
    });
    url
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut receiver) = mpsc::channel(1_024);
    let read = async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let due = tokio::time::Instant::now() + delay;
            if sender.send((due, buffer[..length].to_vec())).await.is_err() {
                break;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = receiver.recv().await {
            tokio::time::sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                break;
            }
        }
    };
    tokio::join!(read, write);
}
