//! Language and speech models, with the `openai` client, llama.cpp and espeak-ng.
//!
//! Each test's Python script has the client, the servers and most assertions. The test owns the
//! nodes, and acts on them when the script asks.

mod proxied;

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use atelier_client::Client;
use atelier_testing::skip;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

use crate::keys::access::{cli, close, create};
use crate::support::served::{self, serve};
use crate::support::{Cluster, PATIENCE, Setup, ends, free_ports, picture};

#[tokio::test]
async fn chat_and_embeddings_work_with_api_keys_and_a_supervised_server() {
    let Some(llama) = llama_server() else { return };
    let more = "cluster_token = \"a-token-of-the-served-tests-0123456789\"".to_owned();
    let mut cluster = Cluster::prepare(Setup { engine: false, more, ..Setup::default() });
    let ports = free_ports(3);
    let options = ["--embeddings", "--pooling", "mean", "--port", &ports[2].to_string()];
    let command = [llama.clone(), options.map(str::to_owned).to_vec()].concat();
    serve(&cluster, 2, "chat", ports[0], "");
    serve(&cluster, 3, "embed", ports[2], &format!("command = {command:?}"));
    let settings = json!({ "llama": llama, "ports": ports });
    let Some(mut script) = Script::start("chat.py", &cluster, settings) else { return };
    while let Some(request) = script.next().await {
        let mut reply = String::new();
        match request.as_str() {
            "start" => cluster.start_all(),
            "close" => {
                let admin = create(cli(&cluster, None), "root", "admin");
                let keys = ["generate", "view"].map(|role| create(cli(&cluster, None), role, role));
                close(&cluster, &admin).await;
                reply = format!("{} {}", keys[0].expose_secret(), keys[1].expose_secret());
            }
            "kill the supervised server" => {
                let is_server = |pid: &u32| {
                    let name = std::fs::read_to_string(format!("/proc/{pid}/comm"));
                    name.is_ok_and(|name| name.trim() == "llama-server")
                };
                let server = cluster.engines(3).into_iter().find(is_server).expect("it runs");
                kill_process(Pid::from_raw(server.cast_signed()).unwrap(), Signal::KILL).unwrap();
            }
            _ => panic!("unknown request: {request}"),
        }
        script.reply(&reply);
    }
    let log = cluster.log_of(3);
    assert!(log.contains("upstream server output") && !log.contains("zebra"), "{log}");
    assert!(!cluster.log_of(2).contains("circuit breaker opened"));
}

#[tokio::test]
async fn a_backlog_of_speech_blocks_neither_images_nor_another_model() {
    if !has_espeak() {
        return;
    }
    let expected = image(&Cluster::start(Setup { peers: 1, ..Setup::default() }).client()).await;
    let mut cluster = Cluster::prepare(Setup::default());
    let ports = free_ports(1);
    serve(&cluster, 2, "busy", ports[0], "");
    serve(&cluster, 3, "idle", ports[0], "");
    let settings = json!({ "ports": ports });
    let Some(mut script) = Script::start("speech.py", &cluster, settings) else { return };
    while let Some(request) = script.next().await {
        match request.split_once(' ').unwrap_or((&request, "")) {
            ("start", _) => cluster.start_all(),
            ("queued", count) => until_queued(&cluster.client(), count.parse().unwrap()).await,
            ("image", _) => assert!(image(&cluster.client()).await == expected, "images differ"),
            _ => panic!("unknown request: {request}"),
        }
        script.reply("");
    }
}

fn has_espeak() -> bool {
    let found = Command::new("espeak-ng").arg("--version").output();
    found.inspect_err(|_| skip("espeak-ng is missing", "apt-get install espeak-ng")).is_ok()
}

fn llama_server() -> Option<Vec<String>> {
    let command = served::llama_server(1);
    if command.is_none() {
        skip("llama.cpp or its model is missing", "install micromamba and run .ci/setup full");
    }
    command
}

async fn image(client: &Client) -> Vec<u8> {
    let accepted = client.submit_request(&picture("a red circle", 7, 4)).await.unwrap();
    let job = ends(client, &[accepted.job]).await.remove(0);
    client.artifact(&job.artifacts[0]).await.unwrap()
}

async fn until_queued(client: &Client, count: u64) {
    let start = Instant::now();
    while client.status().await.unwrap().queued != count {
        assert!(start.elapsed() < PATIENCE, "the queue does not reach {count} jobs");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A running script. It writes a request on each line, and waits for a line in reply.
struct Script {
    child: Child,
    requests: Lines<BufReader<ChildStdout>>,
    /// The script stops its servers and exits when this is closed.
    replies: std::io::PipeWriter,
}

impl Script {
    fn start(name: &str, cluster: &Cluster, mut settings: Value) -> Option<Script> {
        settings["nodes"] = cluster.ids().into_iter().map(|id| cluster.http(id)).collect();
        Script::with(name, &settings)
    }

    fn with(name: &str, settings: &Value) -> Option<Script> {
        let environment = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python/tools");
        if !environment.join("installed").exists() {
            skip("the packages of tools.txt are missing", "run `make setup`");
            return None;
        }
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/suite/served").join(name);
        let (input, replies) = std::io::pipe().unwrap();
        let mut python = tokio::process::Command::new(environment.join("bin/python3"));
        python.arg(script).arg(settings.to_string()).stdin(input).stdout(Stdio::piped());
        let mut child = python.spawn().unwrap();
        let requests = BufReader::new(child.stdout.take().unwrap()).lines();
        Some(Script { child, requests, replies })
    }

    /// Returns the next request, or `None` once the script has succeeded.
    async fn next(&mut self) -> Option<String> {
        let request = self.requests.next_line().await.unwrap();
        if request.is_none() {
            assert!(self.child.wait().await.unwrap().success(), "the script failed");
        }
        request
    }

    fn reply(&mut self, line: &str) {
        writeln!(self.replies, "{line}").unwrap();
    }
}
