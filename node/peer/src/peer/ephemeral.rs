//! An ephemeral worker's directory, its addresses and its departure.

use super::serve::bind;
use super::{Listeners, OriginError, Outside, Shared, StartError};
use crate::config::Config;
use atelier_api::Leader as WayToLeader;
use atelier_cluster::proposer::Proposer;
use atelier_ports::members::Change;
use atelier_state::limits::NODES_MAX;
use atelier_state::{Author, Command, NodeId, RemoveNode};
use atelier_storage::OpenError;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UdpSocket, lookup_host};
use tokio::time::{sleep, timeout};

/// What belongs to one membership. The model files beside them stay, as a cache.
const MEMBER_FOLDERS: [&str; 3] = ["log", "state", "artifacts"];
/// Attempts, a second apart, to resolve the node to join through: its name may be as new as the worker.
const LOOKUPS_MAX: u32 = 30;
/// For each of several nodes to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// For each step of leaving. Afterwards the leader removes the worker when its time is up.
const LEAVE_MAX: Duration = Duration::from_secs(5);

/// Takes a worker out of the cluster.
pub(super) struct Departure {
    node: NodeId,
    leader: WayToLeader,
    proposer: Proposer,
}

/// Points an ephemeral worker's `data` at the first folder `ephemeral-N` below it that no process uses,
/// and deletes the log of its last user. The folder is this process's while the file stays open.
///
/// Returns `None`, and changes nothing, for a permanent node.
///
/// # Errors
/// [`StartError::Store`] if no such folder can be written.
pub fn claim_directory(config: &mut Config) -> Result<Option<File>, StartError> {
    if !config.ephemeral {
        return Ok(None);
    }
    for number in 1..=NODES_MAX {
        let directory = config.data.join(format!("ephemeral-{number}"));
        let claimed = claim(&directory).map_err(|error| OpenError::Io {
            place: directory.display().to_string(),
            reason: error.to_string(),
        })?;
        if claimed.is_some() {
            config.data = directory;
            return Ok(claimed);
        }
    }
    Err(OpenError::Busy(config.data.display().to_string()).into())
}

fn claim(directory: &Path) -> io::Result<Option<File>> {
    fs::create_dir_all(directory)?;
    let lock = File::create(directory.join("worker.lock"))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error),
    }
    for folder in MEMBER_FOLDERS.map(|name| directory.join(name)) {
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
    }
    Ok(Some(lock))
}

/// Binds a worker's ports and sets `listen.advertise`, where the configuration leaves them open.
pub(super) async fn listen(config: &mut Config) -> Result<Listeners, StartError> {
    let (defaults, listen) = (Config::default().listen, config.listen.clone());
    let (own, is_beside_node) = choose_node(config).await?;
    // A default port that is free beside another node may be that of a node that is restarting.
    let bind_default = |key, address: SocketAddr| {
        let usual = (!is_beside_node).then(|| bind(key, address).ok()).flatten();
        usual.map_or_else(|| bind(key, SocketAddr::new(address.ip(), 0)), Ok)
    };
    let advertised_port = listen.advertise.rsplit(':').next().and_then(|port| port.parse().ok());
    let grpc = match advertised_port {
        _ if listen.grpc != defaults.grpc => bind("listen.grpc", listen.grpc)?,
        Some(port) => bind("listen.grpc", SocketAddr::new(unspecified(own), port))?,
        None => bind_default("listen.grpc", SocketAddr::new(own, defaults.grpc.port()))?,
    };
    let http = match listen.http == defaults.http {
        true => bind_default("listen.http", listen.http)?,
        false => bind("listen.http", listen.http)?,
    };
    let address = |key, listener: &TcpListener, address| {
        listener.local_addr().map_err(|error| StartError::Listen { key, address, error })
    };
    config.listen.grpc = address("listen.grpc", &grpc, listen.grpc)?;
    config.listen.http = address("listen.http", &http, listen.http)?;
    if listen.advertise.is_empty() {
        let ip = Some(config.listen.grpc.ip()).filter(|ip| !ip.is_unspecified()).unwrap_or(own);
        config.listen.advertise =
            format!("http://{}", SocketAddr::new(ip, config.listen.grpc.port()));
    }
    Ok(Listeners { grpc, http })
}

/// Narrows `join_through` to the first node that can be reached, and returns [`route_to`] it.
async fn choose_node(config: &mut Config) -> Result<(IpAddr, bool), OriginError> {
    let urls: Vec<String> = config.join_through.split(',').map(str::to_owned).collect();
    let mut reason = String::new();
    for _ in 0..LOOKUPS_MAX {
        for url in &urls {
            let place = url.trim_start_matches("http://");
            let route = async {
                // With one node there is no choice, and the join explains a failure better.
                if urls.len() > 1 {
                    timeout(CONNECT_MAX, TcpStream::connect(place)).await??;
                }
                route_to(place).await
            };
            match route.await {
                Ok(found) => {
                    config.join_through.clone_from(url);
                    return Ok(found);
                }
                Err(error) => reason = format!("{error}; check the host name and the network"),
            }
            tracing::info!(node = place, reason, "cannot reach a node of the cluster");
        }
        sleep(Duration::from_secs(1)).await;
    }
    Err(OriginError::NotLetIn { through: config.join_url(), reason })
}

/// Returns this machine's address on the route to `host:port`, and whether that is on this machine.
async fn route_to(place: &str) -> io::Result<(IpAddr, bool)> {
    let addresses = lookup_host(place).await?;
    let node = addresses.min_by_key(SocketAddr::is_ipv6).ok_or(ErrorKind::NotFound)?;
    // Connecting a UDP socket only selects the route; nothing is sent.
    let socket = UdpSocket::bind((unspecified(node.ip()), 0)).await?;
    socket.connect(node).await?;
    let own = socket.local_addr()?.ip();
    Ok((own, own == node.ip() || own.is_loopback()))
}

fn unspecified(like: IpAddr) -> IpAddr {
    if like.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

impl Shared {
    pub(super) fn departure(
        &self,
        config: &Config,
        outside: &Outside,
        proposer: Proposer,
    ) -> Option<Departure> {
        let (node, leader) = (NodeId(config.node), self.way_to_leader(config, outside));
        config.ephemeral.then_some(Departure { node, leader, proposer })
    }
}

impl Departure {
    /// Leaves the membership first: a learner without its record would count as permanent.
    pub(super) async fn leave(self) {
        let Departure { node, leader, proposer } = self;
        if let Err(status) = leader.change(&Change::Remove(node), false, LEAVE_MAX).await {
            let reason = status.message();
            return tracing::warn!(reason, "cannot leave; the leader will remove this worker");
        }
        let remove = Command::RemoveNode(RemoveNode { node, author: Author::default() });
        // If this fails, the leader drops the record of a node that is no member.
        drop(proposer.propose_within(remove, LEAVE_MAX).await);
        tracing::info!(%node, "left the cluster");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_worker_gets_a_folder_without_a_log_and_nothing_else_is_touched() {
        let data = tempfile::tempdir().expect("a directory");
        let kept = ["log/of-a-voter", "ephemeral-1/models/cached"];
        for file in kept.into_iter().chain(["ephemeral-1/log/old"]).map(|it| data.path().join(it)) {
            fs::create_dir_all(file.parent().expect("a folder")).expect("it is created");
            fs::write(file, "").expect("it is written");
        }
        let start = || {
            let mut config =
                Config { ephemeral: true, data: data.path().into(), ..Config::default() };
            let lock = claim_directory(&mut config).expect("it is writable");
            (config.data, lock)
        };
        let (first, second) = (start(), start());
        assert_eq!(
            [first.0, second.0],
            ["ephemeral-1", "ephemeral-2"].map(|it| data.path().join(it))
        );
        assert!(kept.iter().all(|file| data.path().join(file).exists()));
        assert!(!data.path().join("ephemeral-1/log").exists());
    }
}
