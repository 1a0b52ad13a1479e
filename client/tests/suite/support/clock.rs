//! Skips the client's waits for peers that hang.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{advance, pause, resume, timeout};

use super::{Peer, lock};

/// Awaits calls, and moves the clock by `wait` whenever a peer has begun a scripted act.
///
/// The clock runs otherwise: one that stays paused would also skip the waits for the sockets.
pub(crate) async fn skipping<T>(
    wait: Duration,
    peers: &[Peer],
    calls: impl Future<Output = T>,
) -> T {
    let (mut calls, mut left) = (pin!(calls), scripted(peers));
    loop {
        // Counted before the pause, in which the client begins its wait.
        let begun = left - scripted(peers);
        if let Ok(ended) = timeout(Duration::from_millis(100), &mut calls).await {
            return ended;
        }
        if begun > 0 {
            left -= begun;
            pause();
            advance(wait).await;
            resume();
        }
    }
}

/// Counts the scripted acts that no call has met yet.
fn scripted(peers: &[Peer]) -> usize {
    let of = |peer: &Peer| lock(&peer.service.acts).values().map(VecDeque::len).sum::<usize>();
    peers.iter().map(of).sum()
}
