//! What ships in `node/deploy/monitoring`, with the real Prometheus and Alertmanager: three peers are
//! scraped, one is killed, and the alert arrives where operators said.
//!
//! Needs Debian's `prometheus` and `prometheus-alertmanager`; without them it says so and passes.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::{Cluster, PATIENCE, Peer, Setup, free_ports, get, picture};
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::mpsc;

const SHIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring");
const PROGRAMS: [&str; 3] = ["prometheus", "prometheus-alertmanager", "promtool"];

/// A program that ends with the test.
pub(crate) struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn start(name: &str, arguments: &[String]) -> Program {
    let mut command = Command::new(name);
    command.args(arguments).stdout(Stdio::null()).stderr(Stdio::null());
    Program(command.spawn().unwrap_or_else(|error| panic!("{name}: {error}")))
}

/// Names the first program that is not here.
pub(crate) fn missing() -> Option<&'static str> {
    let is_here = |name: &&str| {
        let mut command = Command::new(name);
        command.arg("--version").stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    };
    PROGRAMS.into_iter().find(|name| !is_here(name))
}

fn promtool(arguments: &[&str], input: &str) {
    let mut command = Command::new("promtool");
    command.args(arguments).current_dir(SHIPPED).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let (out, error) = (output.stdout, output.stderr);
    let told = String::from_utf8_lossy(&out) + String::from_utf8_lossy(&error);
    assert!(output.status.success() && error.is_empty(), "promtool {arguments:?}: {told}");
}

/// The shipped files with the addresses of this run.
struct Files {
    directory: TempDir,
}

impl Files {
    fn of(cluster: &Cluster, alertmanager: u16, webhook: u16) -> Files {
        let directory = tempfile::tempdir().unwrap();
        let targets: Vec<_> =
            cluster.peers.values().map(|it| format!("'{}'", of_peer(it))).collect();
        let targets = format!("[{}]", targets.join(", "));
        let here = |port| format!("127.0.0.1:{port}");
        let changes = [
            ("['peer-1:7860', 'peer-2:7860', 'peer-3:7860']".to_owned(), targets),
            // This cluster is open.
            ("scheme: https".to_owned(), String::new()),
            ("tls_config: {ca_file: ca.pem}".to_owned(), String::new()),
            ("authorization: {credentials_file: prometheus.key}".to_owned(), String::new()),
            (here(9093), here(alertmanager)),
            (here(9094), here(webhook)),
        ];
        let mut made = 0;
        for name in ["prometheus.yml", "alertmanager.yml", "rules.yml"] {
            let mut text = fs::read_to_string(Path::new(SHIPPED).join(name)).unwrap();
            for (shipped, own) in &changes {
                made += text.matches(shipped).count();
                text = text.replace(shipped, own);
            }
            fs::write(directory.path().join(name), text).unwrap();
        }
        assert_eq!(made, changes.len(), "each replaced text is there once");
        Files { directory }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

fn of_peer(peer: &Peer) -> String {
    format!("{}:{}", peer.host, peer.http)
}

/// Hears what Alertmanager tells.
async fn webhook() -> (u16, mpsc::UnboundedReceiver<Value>) {
    let (teller, told) = mpsc::unbounded_channel();
    let hear = |State(teller): State<mpsc::UnboundedSender<Value>>, Json(message): Json<Value>| async move {
        let _ = teller.send(message);
    };
    let router = Router::new().route("/", post(hear)).with_state(teller);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move { axum::serve(listener, router).await });
    (port, told)
}

/// Waits until Prometheus finds a value.
pub(crate) async fn finds(port: u16, query: &str, value: &str) {
    let start = Instant::now();
    let path = format!("/api/v1/query?query={query}");
    loop {
        let answer = get("127.0.0.1", port, &path).await;
        let found = answer.as_ref().and_then(|(_, body)| {
            let body: Value = serde_json::from_str(body).ok()?;
            Some(body["data"]["result"][0]["value"][1].as_str()?.to_owned())
        });
        if found.as_deref() == Some(value) {
            return;
        }
        assert!(start.elapsed() < PATIENCE, "{query} is {found:?}, not {value}; {answer:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Every PromQL expression of a dashboard, or of a part of it.
fn expressions(part: &Value) -> Vec<&str> {
    let own = part.get("expr").and_then(Value::as_str);
    let below: Vec<&Value> = match part {
        Value::Array(parts) => parts.iter().collect(),
        Value::Object(fields) => fields.values().collect(),
        _ => Vec::new(),
    };
    own.into_iter().chain(below.into_iter().flat_map(expressions)).collect()
}

#[test]
fn the_dashboard_asks_in_valid_promql() {
    if let Some(name) = missing() {
        let remedy = "apt-get install prometheus prometheus-alertmanager";
        return atelier_testing::skip(&format!("{name} is missing"), remedy);
    }
    let shipped = fs::read(Path::new(SHIPPED).join("grafana.json")).unwrap();
    let dashboard: Value = serde_json::from_slice(&shipped).unwrap();
    let rule = |(at, asked): (usize, &str)| {
        let asked = asked.replace("$job", "atelier");
        assert!(!asked.contains('$'), "a variable that this test does not know: {asked}");
        json!({ "record": format!("dashboard:{at}"), "expr": asked })
    };
    let rules: Vec<Value> = expressions(&dashboard).into_iter().enumerate().map(rule).collect();
    assert!(rules.len() > 30, "only {} expressions were found", rules.len());
    // promtool knows no other way to check an expression. JSON is YAML.
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dashboard.yml");
    let groups = json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    fs::write(&file, groups.to_string()).unwrap();
    promtool(&["check", "rules", &file.display().to_string()], "");
}

#[test]
fn the_dashboard_shows_each_pool() {
    let shipped = fs::read(Path::new(SHIPPED).join("grafana.json")).unwrap();
    let dashboard: Value = serde_json::from_slice(&shipped).unwrap();
    let queries = expressions(&dashboard);
    for name in ["queue_depth", "jobs_running", "slots_ready", "queue_oldest_age_seconds"] {
        // Every node reports the whole pool, so a sum would count it several times.
        let expected = format!("max by (pool) (atelier_pool_{name}{{");
        assert!(queries.iter().any(|query| query.starts_with(&expected)), "no {expected}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_hears_of_a_peer_that_was_killed() {
    if let Some(name) = missing() {
        let remedy = "apt-get install prometheus prometheus-alertmanager";
        return atelier_testing::skip(&format!("{name} is missing"), remedy);
    }
    promtool(&["test", "rules", "rules_test.yml"], "");
    let mut cluster = Cluster::start(Setup::default());
    let (client, wanted) = (cluster.client(), picture("a cat on a blue background", 1, 2));
    client.submit_request(&wanted).await.unwrap();
    client.follow(wanted.get_job_id(), |_, _| ()).await.unwrap();
    for id in cluster.ids() {
        promtool(&["check", "metrics"], &cluster.get(id, "/metrics").await.1);
    }

    let (webhook, mut told) = webhook().await;
    let ports = free_ports(2);
    let files = Files::of(&cluster, ports[0], webhook);
    let option = |name: &str, value: &str| format!("--{name}={value}");
    let path = |name: &str| files.at(name).display().to_string();
    let listen = |port| option("web.listen-address", &format!("127.0.0.1:{port}"));
    let _alertmanager = start(
        "prometheus-alertmanager",
        &[
            option("config.file", &path("alertmanager.yml")),
            option("storage.path", &path("alerts")),
            option("cluster.listen-address", ""),
            listen(ports[0]),
        ],
    );
    let _prometheus = start(
        "prometheus",
        &[
            option("config.file", &path("prometheus.yml")),
            option("storage.tsdb.path", &path("series")),
            listen(ports[1]),
        ],
    );
    finds(ports[1], "sum(atelier_ready)", "3").await;
    finds(ports[1], "sum(atelier_raft_is_leader)", "1").await;

    let (lost, killed) = (of_peer(&cluster.peers[&3]), Instant::now());
    cluster.kill(3);
    let hears = async {
        loop {
            let message = told.recv().await.expect("the webhook listens");
            let alerts = message["alerts"].as_array().cloned().unwrap_or_default();
            let is_it = |alert: &Value| {
                let labels = &alert["labels"];
                alert["status"] == "firing"
                    && labels["alertname"] == "AtelierPeerDown"
                    && labels["instance"] == lost.as_str()
            };
            if alerts.iter().any(is_it) {
                return alerts.len();
            }
        }
    };
    let count = tokio::time::timeout(PATIENCE, hears).await.expect("the alert arrives");
    assert_eq!(count, 1, "the others are well");
    println!("the alert of {lost} arrived {} s after the kill", killed.elapsed().as_secs());
}
