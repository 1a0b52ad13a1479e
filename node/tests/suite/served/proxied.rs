//! Served models in the production layout with default settings, behind the generated proxies.

use std::path::Path;

use atelier_testing::{Model, Production, eventually, free_ports, skip};
use serde_json::{Value, json};

use super::{Script, has_espeak, llama_server};
use crate::support::number;

#[tokio::test]
async fn fifty_kills_and_a_rolling_restart_lose_no_request_and_repeat_no_text() {
    let Some(llama) = llama_server() else { return };
    run("kills.py", json!({ "llama": llama })).await;
}

/// The proxies resend a request for an image after 20 s. `RESPONSE_S` sets another duration.
#[tokio::test]
async fn a_long_response_runs_once_and_a_restart_lets_one_finish() {
    if has_espeak() {
        run("long_response.py", json!({ "response_s": number("RESPONSE_S", 23) })).await;
    }
}

/// Runs a script whose servers, on its first two ports, are the upstreams of nodes 1 and 2.
async fn run(name: &str, mut settings: Value) {
    if !["/usr/sbin/nginx", "/usr/sbin/haproxy"].iter().all(|path| Path::new(path).exists()) {
        return skip("nginx or HAProxy is missing", "run .ci/setup");
    }
    let Some(mut cluster) = Production::start(Model::toy()) else { return };
    let ports = free_ports(6);
    for (proxy, port) in ["nginx", "haproxy"].into_iter().zip(&ports[4..]) {
        let listen = format!("127.0.0.1:{port}");
        let config = cluster.cli(&["deploy", proxy, "--listen", &listen]).ok();
        settings[proxy] = json!({ "listen": listen, "config": config });
    }
    (settings["ports"], settings["key"]) = (json!(ports), json!(cluster.app_key));
    let Some(mut script) = Script::with(name, &settings) else { return };
    while let Some(request) = script.next().await {
        let (action, node) = request.split_once(' ').unwrap();
        let node: u64 = node.parse().unwrap();
        match action {
            "kill" => cluster.kill(&[node]),
            "stop" => cluster.stop(node),
            "start" => start(&mut cluster, node, ports[node as usize - 1]),
            _ => panic!("unknown request: {request}"),
        }
        script.reply("");
    }
}

fn start(cluster: &mut Production, node: u64, port: u16) {
    let upstream = format!("http://127.0.0.1:{port}");
    let flags = ["--upstream", &upstream, "--serves", "served", "--slots", "2"];
    cluster.start_node(node, if node == Production::WITNESS { &[] } else { &flags });
    cluster.until_ready(node);
    eventually("the model is listed", || {
        (cluster.http(node, &cluster.app_key, "/v1/models/served", None).0 == 200).then_some(())
    });
}
