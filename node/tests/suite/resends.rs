//! How often the proxies of `atelier deploy` send one request, counted by stand-ins for the nodes.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use atelier_client::MemberUpdate;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::support::entrance::{Daemon, REMEDY, request};
use crate::support::{Cluster, PATIENCE, Setup, command_line, risen};

const BODY: &str = r#"{"prompt": "a cat"}"#;
const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// What the nodes do with a request.
#[derive(Clone, Copy, Debug)]
enum Fault {
    EachCloses,
    EachHangs,
    /// The first one closes. From then on, it and one other node refuse connections.
    TwoDie,
}

#[tokio::test]
async fn a_received_request_is_resent_once_and_a_refused_connection_is_not_counted() {
    if !["/usr/sbin/nginx", "/usr/sbin/haproxy"].iter().all(|path| Path::new(path).exists()) {
        return atelier_testing::skip("nginx or HAProxy is missing", REMEDY);
    }
    let cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    risen(&cluster.client(), 9).await;
    for proxy in ["nginx", "haproxy"] {
        let mut nodes = Nodes::start(&cluster).await;
        let directory = tempfile::tempdir().unwrap();
        let (_daemon, address) = start(proxy, &cluster, directory.path()).await;
        for (fault, path, status) in [
            (Fault::EachCloses, "/sdapi/v1/png-info", 502),
            (Fault::EachCloses, "/v1/chat/completions", 502),
            (Fault::EachHangs, "/sdapi/v1/txt2img", 504),
            (Fault::TwoDie, "/sdapi/v1/txt2img", 200),
        ] {
            let outcome = timeout(PATIENCE, nodes.serve(fault, address, path)).await.unwrap();
            assert_eq!(outcome, (Some(status), 2), "{proxy}, {fault:?}, {path}");
        }
    }
}

/// Starts a proxy with the generated configuration, but with shorter timeouts.
async fn start(proxy: &str, cluster: &Cluster, directory: &Path) -> (Daemon, SocketAddr) {
    let listen = format!("127.0.0.1:{}", atelier_testing::free_ports(1)[0]);
    let endpoints = [1, 2, 3].map(|id| cluster.address(id)).join(",");
    let arguments = ["--endpoints", &endpoints, "deploy", proxy, "--listen", &listen];
    let output = Command::new(command_line()).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let text = text.replace(" 20s", " 2s").replace(" 610s", " 3s");
    let config = directory.join("config");
    std::fs::write(&config, text.replace("/var/lib/", &format!("{}/", directory.display())))
        .unwrap();
    let flags: &[&str] = if proxy == "nginx" { &["-e", "stderr", "-c"] } else { &["-db", "-f"] };
    let mut command = Command::new(Path::new("/usr/sbin").join(proxy));
    let daemon = Daemon::spawn(command.args(flags).arg(config));
    let (address, started) = (listen.parse().unwrap(), Instant::now());
    while request(address, "/livez", "").await.is_none_or(|it| it.status != 200) {
        assert!(started.elapsed() < PATIENCE, "{proxy} does not start");
        sleep(Duration::from_millis(50)).await;
    }
    (daemon, address)
}

/// Servers that pass every health check, and hand over each POST with their index.
struct Nodes {
    listeners: Vec<JoinHandle<()>>,
    posts: mpsc::Receiver<(usize, TcpStream)>,
}

impl Nodes {
    /// Starts one server for each member, and makes it that member's HTTP address.
    async fn start(cluster: &Cluster) -> Self {
        let (sender, posts) = mpsc::channel(1);
        let mut listeners = Vec::new();
        for (index, id) in cluster.ids().into_iter().enumerate() {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let labels = [("http".into(), listener.local_addr().unwrap().to_string())];
            let update = MemberUpdate { labels_set: labels.into(), ..MemberUpdate::default() };
            cluster.client().set_member(id, &update).await.unwrap();
            let sender = sender.clone();
            listeners.push(tokio::spawn(async move {
                while let Ok((socket, _)) = listener.accept().await {
                    tokio::spawn(receive(index, socket, sender.clone()));
                }
            }));
        }
        cluster.agree().await;
        Self { listeners, posts }
    }

    /// Sends one request through a proxy. Returns its status, and how often a node received it.
    async fn serve(&mut self, fault: Fault, proxy: SocketAddr, path: &str) -> (Option<u16>, usize) {
        let (mut received, mut held) = (0, Vec::new());
        let mut response = std::pin::pin!(request(proxy, path, BODY));
        loop {
            let (index, mut socket) = tokio::select! {
                biased;
                Some(post) = self.posts.recv() => post,
                response = &mut response => return (response.map(|it| it.status), received),
            };
            received += 1;
            match fault {
                Fault::EachCloses => {}
                Fault::EachHangs => held.push(socket),
                Fault::TwoDie if received == 1 => {
                    for index in [index, (index + 1) % 3] {
                        self.listeners[index].abort();
                        (&mut self.listeners[index]).await.unwrap_err();
                    }
                }
                Fault::TwoDie => socket.write_all(OK).await.unwrap(),
            }
        }
    }
}

async fn receive(index: usize, mut socket: TcpStream, posts: mpsc::Sender<(usize, TcpStream)>) {
    let mut read = Vec::new();
    while socket.read_buf(&mut read).await.is_ok_and(|bytes| bytes > 0) {
        if read.ends_with(BODY.as_bytes()) {
            return drop(posts.send((index, socket)).await);
        }
        if read.starts_with(b"GET") && read.ends_with(b"\r\n\r\n") {
            return drop(socket.write_all(OK).await);
        }
    }
}
