//! Slow wires between peers: every connection of one to another leads through a proxy of this process, which lets
//! bytes wait. Those of one connection keep their order, connections do not keep theirs.
//!
//! In a peer's namespace its calls to another are led here (by nft). The proxy goes on under an address that stands for
//! the caller, so that a link can still be cut by who is at its ends.

use super::network::GRPC;
use crate::world::Rng;
use atelier_testing::network::{HUB, Network as Namespaces};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// Parts under way on a connection in one direction; whoever sends more waits, as where a window is full.
const PARTS_MAX: usize = 64;
const PART_BYTES: usize = 16 * 1024;

/// How slow all wires are at the moment, in milliseconds at most.
pub(super) type Slowness = Arc<AtomicU64>;

/// The port of the proxy for the calls of one peer to another.
pub(super) fn port(from: u64, to: u64) -> u16 {
    u16::try_from(9_000 + 16 * from + to).expect("few peers")
}

/// The address under which a proxy goes on for a peer.
pub(super) fn stand_in(peer: u64) -> String {
    Namespaces::host(100 + peer)
}

/// Carries the calls of every peer to every other, as long as the runtime lives.
pub(super) async fn serve(peers: u64, seed: u64, slowness: Slowness) {
    let pairs = (1..=peers).flat_map(|from| (1..=peers).map(move |to| (from, to)));
    for (from, to) in pairs.filter(|(from, to)| from != to) {
        let listener = TcpListener::bind((HUB, port(from, to))).await.expect("a port of ours");
        let (slowness, mut rng) = (slowness.clone(), Rng::of(seed, &format!("wire {from} {to}")));
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                let (slowness, seed) = (slowness.clone(), rng.bits());
                tokio::spawn(async move {
                    // Without somebody there the caller's connection is closed.
                    if let Ok(called) = dial(from, to).await {
                        carry(caller, called, seed, slowness).await;
                    }
                });
            }
        });
    }
}

async fn dial(from: u64, to: u64) -> std::io::Result<TcpStream> {
    let address = |text: String| text.parse::<IpAddr>().expect("an address");
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(address(stand_in(from)), 0))?;
    socket.connect(SocketAddr::new(address(Namespaces::host(to)), GRPC)).await
}

async fn carry(caller: TcpStream, called: TcpStream, seed: u64, slowness: Slowness) {
    // They are lines of small messages.
    let _ = (caller.set_nodelay(true), called.set_nodelay(true));
    let ((hears, says), (answered, asked)) = (caller.into_split(), called.into_split());
    let there = one_way(hears, asked, Rng::new(seed), slowness.clone());
    let back = one_way(answered, says, Rng::new(!seed), slowness);
    // Where one direction has ended the other has nothing more to say to anybody.
    tokio::select! {
        () = there => {}
        () = back => {}
    }
}

async fn one_way(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut rng: Rng,
    slowness: Slowness,
) {
    let (parts, mut under_way) = mpsc::channel::<(Instant, Vec<u8>)>(PARTS_MAX);
    let take = async move {
        let mut last = Instant::now();
        loop {
            let mut part = vec![0; PART_BYTES];
            let Ok(count @ 1..) = from.read(&mut part).await else { return };
            part.truncate(count);
            let most_ms = slowness.load(Ordering::Relaxed);
            let late = Duration::from_millis(if most_ms > 0 { rng.below(most_ms) } else { 0 });
            last = last.max(Instant::now() + late);
            if parts.send((last, part)).await.is_err() {
                return;
            }
        }
    };
    let give = async move {
        while let Some((at, part)) = under_way.recv().await {
            sleep_until(at).await;
            if to.write_all(&part).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(take, give);
}
