//! ComfyUI's own clients, against permanent nodes that are the pool's workers.

use super::*;
use crate::support::served::serve;
use crate::support::{Cluster, PATIENCE, Setup};
use atelier_testing::comfyui;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Starts three nodes. The first ones are the workers of `servers`.
async fn start_nodes(servers: &[ComfyUi]) -> Cluster {
    let mut cluster = Cluster::prepare(Setup { engine: false, ..Setup::default() });
    for (node, server) in (1..).zip(servers) {
        serve(&cluster, node, "studio", server.port(), "protocol = \"comfyui\"");
    }
    cluster.start_all();
    let start = Instant::now();
    // A node can list the classes only when a worker has reported its catalog.
    while !cluster.get(3, "/object_info").await.1.contains("EmptyImage") {
        assert!(start.elapsed() < PATIENCE, "the pool has no catalog");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster
}

#[tokio::test]
async fn comfy_cli_runs_workflows_and_reports_their_errors() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let cluster = start_nodes(std::slice::from_ref(&server)).await;
    let (home, url) = (tempfile::tempdir().unwrap(), format!("http://{}", cluster.http(3)));
    let comfy_run = |workflow: &Value| {
        let output = comfyui::comfy_run(workflow, &url, home.path()).unwrap().output().unwrap();
        let lines = String::from_utf8(output.stdout).unwrap();
        let last: Value = serde_json::from_str(lines.lines().last().unwrap_or_default())
            .unwrap_or_else(|_| panic!("{lines}{}", String::from_utf8_lossy(&output.stderr)));
        assert_eq!(last["ok"], output.status.success(), "{lines}");
        last
    };

    let succeeded = comfy_run(&graphs::sleeping(0x336699, 0.1, 2));
    assert_eq!(succeeded["data"]["status"], "completed", "{succeeded}");
    let file = text(&succeeded["data"]["outputs_by_node"]["9"][0]);
    let curl = std::process::Command::new("curl").args(["-sf", "--noproxy", "*", file]).output();
    assert_eq!(pixels(&[curl.unwrap().stdout]), plain(0x336699));

    let failed = comfy_run(&graphs::failing(1, Fault::Raise));
    assert!(failed["error"].to_string().contains("the test node failed"), "{failed}");
}

/// Each server holds one of three prompts, so the leader dies with a running attempt.
#[tokio::test]
async fn listening_and_polling_clients_do_not_notice_that_the_leader_is_killed() {
    let servers = (0..3).map(|_| ComfyUi::start(Options::default()));
    let Some(servers) = servers.collect::<Option<Vec<ComfyUi>>>() else { return };
    let mut cluster = start_nodes(&servers).await;
    let leader = cluster.leader().await;
    let survivors = cluster.ids().into_iter().filter(|node| *node != leader);
    servers.iter().for_each(|server| server.set_hold(true));

    let mut clients = comfyui::python("failover").unwrap();
    clients.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suite/pools"));
    clients.args(survivors.map(|node| format!("http://{}", cluster.http(node))));
    clients.args([1, 2, 3].map(|color| graphs::sleeping(color, 0.0, 2).to_string()));
    let mut clients = clients.stdout(Stdio::piped()).spawn().unwrap();
    let first_line = BufReader::new(clients.stdout.as_mut().unwrap()).lines().next();
    if first_line.is_some() {
        servers.iter().for_each(|server| drop(server.until_running("TestSleep")));
        cluster.kill(leader);
        servers.iter().for_each(|server| server.set_hold(false));
    }

    assert!(clients.wait().unwrap().success(), "see the script's error above");
}

/// Runs cases of `protocol.py`, one after another.
async fn check_protocol(cases: &[&str]) {
    let servers = (0..2).map(|_| ComfyUi::start(Options::default()));
    let Some(servers) = servers.collect::<Option<Vec<ComfyUi>>>() else { return };
    let cluster = start_nodes(&servers).await;

    for case in cases {
        let mut client = comfyui::python("protocol").unwrap();
        client.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suite/pools"));
        client.arg(case).args([1, 2, 3].map(|node| format!("http://{}", cluster.http(node))));
        assert!(client.status().unwrap().success(), "{case}: see the script's error above");
    }
}

#[tokio::test]
async fn uploads_and_results_keep_their_names_on_every_node() {
    check_protocol(&["names", "results"]).await;
}

#[tokio::test]
async fn a_socket_hears_of_one_prompt_at_a_time_and_a_bad_prompt_is_refused_at_once() {
    check_protocol(&["socket", "refusals"]).await;
}

#[tokio::test]
async fn a_stop_cancels_one_prompt() {
    check_protocol(&["stops"]).await;
}
