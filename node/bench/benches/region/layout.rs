//! Starts the layout that `atelier cluster init` writes for two sites and a witness.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use atelier_testing::support::{Cluster, PATIENCE, Setup, command_line};

use crate::wan::Wan;
use crate::{NODES, PRIMARY, STANDBY, WITNESS};

/// Starts a new cluster behind the proxies, and returns when the primary leads and generates.
pub(crate) async fn start(wan: &Wan) -> Cluster {
    let mut cluster = Cluster::prepare(Setup { peers: NODES, ..Setup::default() });
    wan.route_to(&cluster);
    let files = init(wan);
    for node in cluster.ids() {
        let advertised = format!("advertise = {:?}", wan.address(node));
        let file = files.iter().find(|file| file.contains(&advertised)).expect("one file a node");
        fs::write(cluster.config(node), localize(file, &cluster, node)).expect("a configuration");
    }
    cluster.start_all();
    let (client, start) = (cluster.client_of(PRIMARY[0]), Instant::now());
    loop {
        let members = client.status().await.expect("the node responds").members;
        let leads = members.iter().any(|it| it.leader && it.address == wan.address(PRIMARY[0]));
        let slots: u32 = members.iter().filter(|it| it.alive).map(|it| it.slots).sum();
        let has_primary =
            client.regions().await.is_ok_and(|it| it.active.as_deref() == Some("north"));
        if leads && has_primary && slots as usize == 2 * PRIMARY.len() {
            return cluster;
        }
        assert!(start.elapsed() < PATIENCE, "the cluster does not settle: {members:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the configuration files that `cluster init` writes.
fn init(wan: &Wan) -> Vec<String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let north = format!("north={}", PRIMARY.map(|node| wan.address(node)).join(","));
    let south = format!("south={}", wan.address(STANDBY));
    let output = Command::new(command_line())
        .args(["cluster", "init", "bench", "--site", &north, "--site", &south])
        .args(["--witness", &wan.address(WITNESS), "--directory"])
        .arg(directory.path())
        .output()
        .expect("run atelier");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let files = fs::read_dir(directory.path()).expect("the directory").flatten();
    files.map(|file| fs::read_to_string(file.path()).expect("a configuration")).collect()
}

/// Sets a node's ports, data directory and model, and leaves every timing as it is.
fn localize(file: &str, cluster: &Cluster, node: u64) -> String {
    let (peer, model) = (&cluster.peers[&node], &cluster.setup.model);
    let line = |line: &str| match line.split_once(" = ").map(|(key, _)| key) {
        Some("data") => format!("data = {:?}", cluster.data_of(node)),
        Some("grpc") => format!("grpc = \"127.0.0.1:{}\"", peer.grpc),
        Some("http") => format!("http = \"127.0.0.1:{}\"", peer.http),
        // As many engines as the primary, so that no interrupted job waits for another.
        Some("model") if node == STANDBY => format!("model = {model:?}\ndevices = \"cpu,cpu\""),
        Some("model") => format!("model = {model:?}\ndevices = \"cpu\""),
        _ => line.to_owned(),
    };
    file.lines().map(line).collect::<Vec<_>>().join("\n")
}
