//! Debian's nginx, HAProxy, keepalived and gdnsd in front of one cluster, each with the
//! configuration that `atelier deploy` prints.
//!
//! Node 1 is the primary region, nodes 2 and 3 are the standby. Everything runs in the network
//! namespaces of [`Network`], so the fixed addresses here conflict with nothing.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

use atelier_client::{Author, MemberUpdate};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::network::Network;
use super::{Cluster, PATIENCE, Setup, command_line, risen, send};

pub const PRIMARY: u64 = 1;
pub const REMEDY: &str =
    "apt-get install curl gdnsd haproxy iproute2 keepalived nftables nginx-light, and run as root";

const HTTP_PORT: u16 = 7860;
const NGINX: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 7800);
const HAPROXY: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 7801);
const GDNSD: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 5300);
const VIRTUAL: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 77, 0, 100), HTTP_PORT);
/// Between two requests.
const PAUSE: Duration = Duration::from_millis(100);
const ZONE: &str = "@ SOA ns hostmaster 1 7200 1800 259200 5\n@ NS ns\nns A 127.0.0.1\n\
                    images 10/5 DYNA metafo!atelier\n";
/// A DNS query for the A records of `images.test`.
const QUERY: &[u8] = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x06images\x04test\0\0\x01\0\x01";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entrance {
    Nginx,
    Haproxy,
    Keepalived,
    Gdnsd,
}

impl Entrance {
    pub const ALL: [Self; 4] = [Self::Nginx, Self::Haproxy, Self::Keepalived, Self::Gdnsd];

    pub fn name(self) -> &'static str {
        ["nginx", "HAProxy", "keepalived", "gdnsd"][self as usize]
    }

    fn program(self) -> PathBuf {
        Path::new("/usr/sbin").join(self.name().to_lowercase())
    }

    /// Returns where a client connects now, and for how long it may cache that.
    async fn resolve(self) -> Option<(SocketAddr, Duration)> {
        let fixed = match self {
            Self::Nginx => NGINX,
            Self::Haproxy => HAPROXY,
            Self::Keepalived => VIRTUAL,
            Self::Gdnsd => return query_dns().await,
        };
        Some((fixed.into(), Duration::ZERO))
    }

    /// Sends a request, a POST if it has a body; `None` if no response comes.
    pub async fn request(self, path: &str, body: &str) -> Option<Response> {
        request(self.resolve().await?.0, path, body).await
    }

    /// Submits until a standby node accepts a job, and returns the time since `lost`.
    ///
    /// That includes the TTL: no client may still have the primary's address in its cache.
    async fn next_accepted(self, lost: Instant) -> Duration {
        let (mut submits, mut cached_until) = (JoinSet::new(), Duration::ZERO);
        loop {
            if let Some((address, ttl)) = self.resolve().await {
                if address.ip().to_string() == Network::host(PRIMARY) {
                    cached_until = cached_until.max(lost.elapsed() + ttl);
                }
                submits.spawn(async move {
                    let job = r#"{"prompt": "a cat", "steps": 1}"#;
                    (request(address, "/api/v1/jobs", job).await, lost.elapsed())
                });
            }
            sleep(PAUSE).await;
            while let Some(done) = submits.try_join_next() {
                let (response, took) = done.unwrap();
                if response.is_some_and(|it| it.status == 202 && it.node != Some(PRIMARY)) {
                    return took.max(cached_until);
                }
            }
            assert!(lost.elapsed() < PATIENCE, "no job is accepted through {}", self.name());
        }
    }
}

/// Names a program that is not installed.
pub fn missing() -> Option<String> {
    let mut programs =
        Entrance::ALL.map(Entrance::program).into_iter().chain(["/usr/bin/curl".into()]);
    programs.find(|program| !program.exists()).map(|it| format!("{} is missing", it.display()))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Killed,
    Frozen,
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The node that served it.
    pub node: Option<u64>,
}

/// The cluster and its entrances; all processes end with it.
pub struct Rig {
    daemons: Vec<Daemon>,
    keepalived: Vec<Daemon>,
    pub cluster: Cluster,
    network: Arc<Network>,
    directory: TempDir,
}

/// Ended with SIGTERM, on which these programs also end their workers.
pub struct Daemon(Child);

impl Daemon {
    pub fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        send(self.0.id(), Signal::TERM);
        let _ = self.0.wait();
    }
}

impl Rig {
    /// Starts everything, and waits as [`Rig::restore`] does. Call `network::enter` first.
    pub async fn start() -> Self {
        let network = Arc::new(Network::new(3));
        let mut cluster =
            Cluster::prepare(Setup { network: Some(network.clone()), ..Setup::default() });
        for id in cluster.ids() {
            let text = fs::read_to_string(cluster.config(id)).unwrap();
            let text = text.replace(&cluster.http(id), &format!("0.0.0.0:{HTTP_PORT}"));
            fs::write(cluster.config(id), text).unwrap();
            cluster.peers.get_mut(&id).unwrap().http = HTTP_PORT;
        }
        cluster.start_all();
        let client = cluster.client();
        risen(&client, 9).await;
        for id in cluster.ids() {
            let region = if id == PRIMARY { "north" } else { "south; } $x \"#" };
            let labels = [("region".into(), region.into()), ("http".into(), cluster.http(id))];
            let update = MemberUpdate { labels_set: labels.into(), ..MemberUpdate::default() };
            client.set_member(id, &update).await.unwrap();
        }
        client.set_primary_region(Some("north"), &Author::default()).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let mut rig = Self { daemons: vec![], keepalived: vec![], cluster, network, directory };
        rig.daemons = vec![rig.nginx(), rig.haproxy(), rig.gdnsd()];
        rig.settle().await;
        rig
    }

    /// Takes the primary away, and returns how long each entrance needs until it accepts a job.
    pub async fn lose(&mut self, loss: Loss) -> Vec<(Entrance, Duration)> {
        let lost = Instant::now();
        match loss {
            Loss::Killed => self.cluster.kill(PRIMARY),
            Loss::Frozen => self.cluster.freeze(PRIMARY),
        }
        let time =
            |entrance: Entrance| async move { (entrance, entrance.next_accepted(lost).await) };
        futures_util::future::join_all(Entrance::ALL.map(time)).await
    }

    /// Brings the primary back, and waits until it leads and every entrance sends clients to it.
    pub async fn restore(&mut self, loss: Loss) {
        match loss {
            Loss::Killed => self.cluster.start_all(),
            Loss::Frozen => self.cluster.thaw(PRIMARY),
        }
        self.settle().await;
    }

    /// Runs `atelier` against the standby nodes, and returns what it prints.
    pub fn atelier(&self, arguments: &str) -> String {
        let endpoints = [2, 3].map(|id| self.cluster.address(id)).join(",");
        let mut command = Command::new(command_line());
        command.args(["--endpoints", &endpoints, "--timeout", "60s"]).args(arguments.split(' '));
        let output = command.output().unwrap();
        assert!(
            output.status.success(),
            "{arguments}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    async fn settle(&mut self) {
        // A node does not take the address back, so the primary's keepalived starts first.
        self.keepalived.clear();
        self.keepalived.push(self.keepalived(PRIMARY));
        let (client, start) = (self.cluster.client(), Instant::now());
        for entrance in [Entrance::Keepalived, Entrance::Nginx, Entrance::Haproxy, Entrance::Gdnsd]
        {
            loop {
                let response = entrance.request("/api/v1/queue", "").await;
                if response.as_ref().is_some_and(|it| it.node == Some(PRIMARY)) {
                    break;
                }
                assert!(start.elapsed() < PATIENCE, "{}: {response:?}", entrance.name());
                if client.regions().await.unwrap().active.as_deref() != Some("north") {
                    client.set_primary_region(Some("north"), &Author::default()).await.unwrap();
                }
                sleep(PAUSE).await;
            }
            if entrance == Entrance::Keepalived {
                let standby = [2, 3].map(|id| self.keepalived(id));
                self.keepalived.extend(standby);
            }
        }
        while self.cluster.leader().await != PRIMARY {
            let transfer = client.transfer_leader(Some(PRIMARY)).await;
            assert!(start.elapsed() < PATIENCE, "the primary does not lead: {transfer:?}");
            sleep(PAUSE).await;
        }
    }

    fn nginx(&self) -> Daemon {
        let text = self.atelier(&format!("deploy nginx --listen {NGINX}"));
        let text = text.replace("/var/lib/", &format!("{}/", self.directory.path().display()));
        let mut command = Command::new(Entrance::Nginx.program());
        Daemon::spawn(command.args(["-e", "stderr", "-c"]).arg(self.write("nginx.conf", &text)))
    }

    fn haproxy(&self) -> Daemon {
        let text = self.atelier(&format!("deploy haproxy --listen {HAPROXY}"));
        let mut command = Command::new(Entrance::Haproxy.program());
        Daemon::spawn(command.args(["-db", "-f"]).arg(self.write("haproxy.cfg", &text)))
    }

    fn gdnsd(&self) -> Daemon {
        let directory = self.directory.path().join("gdnsd");
        let text = self.atelier(&format!("deploy gdnsd --listen {GDNSD}"));
        let options = format!("options => {{ run_dir => {directory:?}, state_dir => {directory:?}");
        self.write("gdnsd/zones/test", ZONE);
        self.write("gdnsd/config", &text.replace("options => {", &options));
        Daemon::spawn(Command::new(Entrance::Gdnsd.program()).arg("-c").arg(directory).arg("start"))
    }

    fn keepalived(&self, id: u64) -> Daemon {
        let shared = format!("--nodes 1,2,3 --address {} --interface eth0", VIRTUAL.ip());
        let text = self.atelier(&format!("deploy keepalived --node {id} {shared}"));
        let config = self.write(&format!("keepalived-{id}.conf"), &text);
        let mut command = self.network.command(id, Entrance::Keepalived.program());
        command.args(["--dont-fork", "--log-console", "--no-syslog", "--vrrp", "-f"]).arg(&config);
        command.arg("--pid").arg(config.with_extension("pid"));
        Daemon::spawn(command.arg("--vrrp_pid").arg(config.with_extension("vrrp")))
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }
}

/// Uses HTTP/1.0 without `Host`, as gdnsd does.
pub async fn request(address: SocketAddr, path: &str, body: &str) -> Option<Response> {
    let mut socket = TcpStream::connect(address).await.ok()?;
    let (method, length) = (if body.is_empty() { "GET" } else { "POST" }, body.len());
    let headers = format!("Content-Type: application/json\r\nContent-Length: {length}\r\n");
    let request = format!("{method} {path} HTTP/1.0\r\n{headers}\r\n{body}");
    socket.write_all(request.as_bytes()).await.ok()?;
    let mut text = String::new();
    socket.read_to_string(&mut text).await.ok()?;
    let node = text.lines().find_map(|line| line.strip_prefix("x-served-by: ")?.parse().ok());
    Some(Response { status: text.split(' ').nth(1)?.parse().ok()?, node })
}

/// Returns the first address that gdnsd gives, with its TTL.
async fn query_dns() -> Option<(SocketAddr, Duration)> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    socket.send_to(QUERY, GDNSD).await.ok()?;
    let mut reply = [0; 512];
    let length = timeout(Duration::from_secs(1), socket.recv(&mut reply)).await.ok()?.ok()?;
    // After the question: name (2), type (2), class (2), TTL (4), length (2), address (4).
    let record = reply[..length].get(QUERY.len()..QUERY.len() + 16)?;
    let ttl = u32::from_be_bytes(record[6..10].try_into().unwrap());
    let ip: [u8; 4] = record[12..].try_into().unwrap();
    Some(((ip, HTTP_PORT).into(), Duration::from_secs(ttl.into())))
}
