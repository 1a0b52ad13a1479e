//! API keys on plaintext test clusters, for the tests and the benchmark of keys.

use std::process::Command;
use std::time::{Duration, Instant};

use atelier_client::{ApiKey, Client};
use atelier_proto::client::v1::atelier_client::AtelierClient;
use atelier_proto::client::v1::auth_client::AuthClient;
use atelier_proto::client::v1::{RevokeKeyRequest, WatchRequest, WhoAmIRequest};
use atelier_proto::line::{self, Line};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::support::{Cluster, PATIENCE, Setup, command_line, patient, risen};

/// The feature level that API keys need.
pub const LEVEL: u32 = 11;
pub const JOBS: &str = "/api/v1/jobs";
pub const JOB: &str = r#"{"prompt": "a cat"}"#;

/// Starts an open cluster that can be closed. It has no engines, so its jobs stay queued.
pub async fn open_cluster() -> Cluster {
    let more = "cluster_token = \"a-token-of-the-key-tests-0123456789\"".to_owned();
    let cluster = Cluster::start(Setup { engine: false, log: "warn", more, ..Setup::default() });
    risen(&cluster.client(), LEVEL).await;
    cluster
}

/// Returns the CLI, set up for node 1 and for a key.
pub fn cli(cluster: &Cluster, key: Option<&ApiKey>) -> Command {
    let mut command = Command::new(command_line());
    command.env("ATELIER_ENDPOINTS", cluster.address(1)).env_remove("ATELIER_API_KEY");
    command.envs(key.map(|key| ("ATELIER_API_KEY", key.expose_secret())));
    command
}

/// Runs a command that must succeed, and returns its standard output.
pub fn succeeds(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{:?}: {stdout}{stderr}", command.get_args());
    stdout
}

/// Creates a key with a CLI that is set up for a cluster.
pub fn create(mut cli: Command, name: &str, role: &str) -> ApiKey {
    let printed = succeeds(cli.args(["key", "create", name, "--role", role]));
    printed.parse().expect("standard output is the key alone")
}

/// Closes a cluster, and waits until every node refuses anonymous requests.
pub async fn close(cluster: &Cluster, admin: &ApiKey) {
    succeeds(cli(cluster, Some(admin)).args(["auth", "anonymous", "none", "--yes"]));
    for id in cluster.ids() {
        until_refused(cluster.http(id), None).await;
    }
}

/// Revokes a key through one node.
pub async fn revoke(through: Line, name: &str) {
    let request = RevokeKeyRequest { name: name.to_owned(), ..RevokeKeyRequest::default() };
    AuthClient::new(through).revoke_key(request).await.unwrap();
}

/// Returns a client of all nodes that sends a key.
pub fn client(cluster: &Cluster, key: &ApiKey) -> Client {
    let addresses = cluster.ids().into_iter().map(|id| cluster.address(id));
    Client::connect_with_key(addresses, patient(), key).unwrap()
}

/// Returns a gRPC connection to one node that sends a key and never retries.
pub fn connection(cluster: &Cluster, id: u64, key: &ApiKey) -> Line {
    let endpoint = Endpoint::from_shared(cluster.address(id)).unwrap();
    key.authorize(line::over(endpoint.connect_lazy()))
}

/// Sends a GET, or a POST if there is a body. Returns the status and the rest of the response.
async fn send(
    address: &str,
    key: Option<&ApiKey>,
    path: &str,
    body: &str,
) -> (u16, BufReader<TcpStream>) {
    let method = if body.is_empty() { "GET" } else { "POST" };
    let header = |key: &ApiKey| format!("Authorization: Bearer {}\r\n", key.expose_secret());
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: localhost\r\n{}Content-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        key.map(header).unwrap_or_default(),
        body.len()
    );
    let mut socket = BufReader::new(TcpStream::connect(address).await.unwrap());
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut first = String::new();
    socket.read_line(&mut first).await.unwrap();
    (first.split(' ').nth(1).expect("a status line").parse().unwrap(), socket)
}

/// Sends a GET, or a POST if there is a body. Returns the response's status and body.
pub async fn request(address: &str, key: Option<&ApiKey>, path: &str, body: &str) -> (u16, String) {
    let (status, mut socket) = send(address, key, path, body).await;
    let mut rest = String::new();
    socket.read_to_string(&mut rest).await.unwrap();
    (status, rest.split_once("\r\n\r\n").expect("a body").1.to_owned())
}

/// Polls a node until it responds with 401.
async fn until_refused(address: String, key: Option<ApiKey>) {
    let start = Instant::now();
    while request(&address, key.as_ref(), JOBS, "").await.0 != 401 {
        assert!(start.elapsed() < PATIENCE, "{address} still accepts {key:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Every use of one key on every node: HTTP and gRPC requests, an event stream, the same stream by
/// its signed URL, and a gRPC watch. The streams follow a job that stays queued.
pub struct Uses {
    requests: JoinSet<Instant>,
    streams: JoinSet<Instant>,
    /// The path and query of the signed event stream.
    pub signed: String,
}

/// When the last use of a key ended.
pub struct Ended {
    pub requests: Instant,
    pub streams: Instant,
}

impl Uses {
    /// Returns once each node has accepted each use.
    pub async fn start(cluster: &Cluster, key: &ApiKey) -> Uses {
        let (status, body) = request(&cluster.http(1), Some(key), JOBS, JOB).await;
        assert!((200..300).contains(&status), "{status}: {body}");
        let job: Value = serde_json::from_str(&body).unwrap();
        let job_id = job["id"].as_str().unwrap();
        let signed = job["events_url"].as_str().unwrap().to_owned();
        let mut uses = Uses { requests: JoinSet::new(), streams: JoinSet::new(), signed };
        for id in cluster.ids() {
            let (address, signed) = (cluster.http(id), uses.signed.clone());
            uses.follow_events(&address, Some(key), &format!("{JOBS}/{job_id}/events")).await;
            uses.follow_events(&address, None, &signed).await;
            uses.watch(connection(cluster, id, key), job_id).await;
            uses.poll(address, connection(cluster, id, key), key.clone()).await;
        }
        uses
    }

    /// Whether every stream is still open and every node still accepts requests.
    pub fn all_continue(&mut self) -> bool {
        self.requests.try_join_next().is_none() && self.streams.try_join_next().is_none()
    }

    /// Waits until every node refuses the key and has ended its streams.
    pub async fn ended(self) -> Ended {
        let last = |tasks: JoinSet<Instant>| async {
            let ends = tokio::time::timeout(PATIENCE, tasks.join_all()).await;
            ends.expect("the key stops working").into_iter().max().unwrap()
        };
        Ended { requests: last(self.requests).await, streams: last(self.streams).await }
    }

    async fn follow_events(&mut self, address: &str, key: Option<&ApiKey>, path: &str) {
        let (status, mut socket) = send(address, key, path, "").await;
        assert_eq!(status, 200, "{address}{path}");
        self.streams.spawn(async move {
            // A reset ends the stream too.
            let _ = socket.read_to_end(&mut Vec::new()).await;
            Instant::now()
        });
    }

    async fn watch(&mut self, line: Line, job_id: &str) {
        let request = WatchRequest { job_id: job_id.to_owned(), ..WatchRequest::default() };
        let mut events = AtelierClient::new(line).watch(request).await.unwrap().into_inner();
        events.message().await.unwrap().expect("the job's current state");
        self.streams.spawn(async move {
            loop {
                match events.message().await {
                    Ok(event) => assert!(event.is_some(), "the watch ended without an error"),
                    Err(status) => {
                        assert_eq!(status.code(), Code::Unauthenticated, "{status}");
                        return Instant::now();
                    }
                }
            }
        });
    }

    async fn poll(&mut self, address: String, line: Line, key: ApiKey) {
        let mut auth = AuthClient::new(line);
        auth.who_am_i(WhoAmIRequest {}).await.unwrap();
        assert_eq!(request(&address, Some(&key), JOBS, "").await.0, 200);
        self.requests.spawn(async move {
            until_refused(address, Some(key)).await;
            let refused = auth.who_am_i(WhoAmIRequest {}).await.unwrap_err();
            assert_eq!(refused.code(), Code::Unauthenticated, "{refused}");
            Instant::now()
        });
    }
}
