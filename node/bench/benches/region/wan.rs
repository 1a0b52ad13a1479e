//! TCP proxies on loopback that delay the traffic between sites, and can cut the primary off.
//!
//! Each node advertises its proxy. A proxy finds the node that called it through `/proc`, so a
//! connection within one site has no delay and is never cut. Threads do the waiting, because their
//! timers are finer than tokio's.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use atelier_testing::support::{Cluster, children_of, free_ports};

use crate::{NODES, PRIMARY};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(30);
const NO_PANIC: &str = "no thread panics while it holds the lock";

/// One proxy for each node. They last as long as the process.
pub(crate) struct Wan {
    ports: Vec<u16>,
    /// The gRPC port behind each proxy.
    targets: Mutex<Vec<u16>>,
    is_cut: Mutex<bool>,
    healed: Condvar,
}

impl Wan {
    pub(crate) fn start() -> Arc<Wan> {
        // `cluster init` rejects adjacent ports.
        let ports = free_ports(2 * NODES as usize).into_iter().step_by(2).collect();
        let (targets, is_cut, healed) = Default::default();
        let wan = Arc::new(Wan { ports, targets, is_cut, healed });
        for (node, port) in (1..).zip(&wan.ports) {
            let listener = TcpListener::bind(("127.0.0.1", *port)).expect("a reserved port");
            let wan = wan.clone();
            thread::spawn(move || {
                for caller in listener.incoming().flatten() {
                    let wan = wan.clone();
                    thread::spawn(move || wan.connect(caller, node));
                }
            });
        }
        wan
    }

    /// Returns the address that a node advertises.
    pub(crate) fn address(&self, node: u64) -> String {
        format!("http://127.0.0.1:{}", self.ports[node as usize - 1])
    }

    pub(crate) fn route_to(&self, cluster: &Cluster) {
        *self.targets.lock().expect(NO_PANIC) =
            cluster.peers.values().map(|peer| peer.grpc).collect();
    }

    /// While cut, bytes to and from the primary are held back, as TCP holds what it must resend.
    pub(crate) fn set_cut(&self, is_cut: bool) {
        *self.is_cut.lock().expect(NO_PANIC) = is_cut;
        self.healed.notify_all();
    }

    fn connect(self: Arc<Self>, caller: TcpStream, to: u64) -> Option<()> {
        let from = node_of(&caller)?;
        let target = *self.targets.lock().expect(NO_PANIC).get(to as usize - 1)?;
        let callee = TcpStream::connect(("127.0.0.1", target)).ok()?;
        let ends_in_primary = [from, to].iter().filter(|node| PRIMARY.contains(node)).count();
        let delay =
            if from == to || ends_in_primary == 2 { Duration::ZERO } else { ROUND_TRIP / 2 };
        for (source, sink) in [(&caller, &callee), (&callee, &caller)] {
            sink.set_nodelay(true).ok()?;
            let (source, sink) = (source.try_clone().ok()?, sink.try_clone().ok()?);
            self.clone().relay(source, sink, delay, ends_in_primary == 1);
        }
        Some(())
    }

    /// Copies one direction of a connection.
    fn relay(self: Arc<Self>, mut from: TcpStream, mut to: TcpStream, delay: Duration, cuts: bool) {
        let (sender, chunks) = mpsc::sync_channel::<(Instant, Vec<u8>)>(1024);
        thread::spawn(move || {
            let mut buffer = vec![0; 64 * 1024];
            loop {
                // An empty chunk is the end, which is delayed and held back like any other.
                let length = from.read(&mut buffer).unwrap_or(0);
                let chunk = (Instant::now() + delay, buffer[..length].to_vec());
                if sender.send(chunk).is_err() || length == 0 {
                    return;
                }
            }
        });
        thread::spawn(move || {
            for (due, bytes) in chunks {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                drop(
                    self.healed
                        .wait_while(self.is_cut.lock().expect(NO_PANIC), |is_cut| cuts && *is_cut),
                );
                if to.write_all(&bytes).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        });
    }
}

/// Finds the node that opened a connection, by the name of its configuration file.
fn node_of(connection: &TcpStream) -> Option<u64> {
    let ports = [connection.peer_addr().ok()?, connection.local_addr().ok()?];
    let [from, to] = ports.map(|address| format!(":{:04X}", address.port()));
    let inode = fs::read_to_string("/proc/net/tcp").ok()?.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        (fields[1].ends_with(&from) && fields[2].ends_with(&to)).then(|| fields[9].to_owned())
    })?;
    let socket = format!("socket:[{inode}]");
    let owner = children_of(std::process::id()).into_iter().find(|pid| {
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|link| link == Path::new(&socket)))
    })?;
    let arguments = fs::read_to_string(format!("/proc/{owner}/cmdline")).ok()?;
    let config = arguments.trim_end_matches('\0').rsplit('\0').next()?;
    Path::new(config).file_stem()?.to_str()?.parse().ok()
}
