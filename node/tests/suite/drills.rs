//! `atelier drill` against a primary region, a standby and a third site.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use atelier_client::{Author, Client, MemberUpdate, REGIONS_LEVEL};
use serde_json::Value;

use crate::support::{Cluster, PATIENCE, Setup, command_line, risen};

fn drill(cluster: &Cluster, arguments: &str) -> Command {
    let mut command = Command::new(command_line());
    command.current_dir(cluster.data_of(2)).args(["--endpoints", &cluster.address(2), "drill"]);
    command.args(arguments.split(' ')).args(["--report", "drill.json", "--rto", "1m"]);
    command
}

/// Waits until a leader reports that a node is alive, or that it is not.
async fn until_alive(client: &Client, node: u64, alive: bool) {
    let start = Instant::now();
    loop {
        let members = client.status().await.map(|status| status.members).unwrap_or_default();
        let living: Vec<_> = members.iter().filter(|it| it.alive).map(|it| it.node).collect();
        if living.contains(&node) == alive && living.len() == 2 + usize::from(alive) {
            return;
        }
        assert!(start.elapsed() < PATIENCE, "node {node}: {members:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_drill_passes_a_mute_ends_by_itself_and_a_drill_needs_a_quorum() {
    let mut cluster = Cluster::start(Setup::default());
    let (client, standby) = (cluster.client(), cluster.client_of(2));
    risen(&client, REGIONS_LEVEL).await;
    for (node, region) in [(1, "north"), (2, "south"), (3, "west")] {
        let labels_set = [("region".to_owned(), region.to_owned())].into();
        client.set_member(node, &MemberUpdate { labels_set, ..Default::default() }).await.unwrap();
    }
    client.set_primary_region(Some("north"), &Author::default()).await.unwrap();

    let output = drill(&cluster, "region north --for 15s").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report = std::fs::read(cluster.data_of(2).join("drill.json")).unwrap();
    let report: Value = serde_json::from_slice(&report).unwrap();
    assert_eq!((&report["passed"], &report["rpo_ms"]), (&true.into(), &0.into()));
    assert!(report["detection_ms"].is_u64() && report["region_switch_ms"].is_u64(), "{report}");
    let last = client.regions().await.unwrap().last_drill.unwrap();
    assert_eq!((last.target.as_str(), last.passed), ("region north", true));
    assert!(client.trail(0).await.unwrap().iter().any(|it| it.act == "mute node 1 for 15 s"));

    let mut killed = drill(&cluster, "node 1 --for 10s").stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(killed.stderr.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("muted")));
    killed.kill().unwrap();
    killed.wait().unwrap();
    until_alive(&standby, 1, false).await;
    assert_eq!(cluster.get(1, "/livez").await.0, 200);
    until_alive(&standby, 1, true).await;

    cluster.kill(3);
    until_alive(&standby, 3, false).await;
    let refused = drill(&cluster, "region north").output().unwrap();
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("would leave no quorum"));
}
