//! Sends the leader's heartbeats.
//!
//! openraft has one setting for the interval between heartbeats and for their timeout, so a round
//! trip above the interval would fail every heartbeat. Its setting is therefore the timeout, its own
//! heartbeat timer is off, and this task triggers heartbeats at the configured interval.

use super::options::RaftOptions;
use super::stall::Stall;
use super::status::{self, Heard};
use super::types::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, ServerState};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};

/// Triggers a heartbeat at each interval while this node leads, until Raft stops.
pub(super) async fn send(raft: Raft, options: RaftOptions, heard: Heard) {
    let mut ticks = tokio::time::interval(Duration::from_millis(options.heartbeat_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let lease = Duration::from_millis(options.election_ms_max);
    let (mut server, metrics) = (raft.server_metrics(), raft.metrics());
    loop {
        let elected = Instant::now();
        let mut stall = Stall::new(options.heartbeat_ms, options.election_ms_max);
        while server.borrow_and_update().state == ServerState::Leader {
            ticks.tick().await;
            let now = metrics.borrow_watched().clone();
            let acked = |node| now.heartbeat.as_ref()?.get(&node).copied().flatten();
            let successor =
                stall.tick(&now, |node| acked(node).is_some_and(|at| at.elapsed() <= lease));
            if let Some(to) = successor {
                tracing::warn!(
                    to,
                    "nothing is committed although heartbeats succeed; transferring leadership"
                );
                // If Raft has stopped, the heartbeat fails too.
                raft.trigger().transfer_leader(to).await.unwrap_or_default();
            }

            // A new leader has no acknowledgements yet, and its followers must not wait for them.
            let has_lost_lease = !status::is_acked(&now, &options) && elected.elapsed() > lease;
            heard.set_lacks_quorum(has_lost_lease || stall.is_stalled());
            if raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }

        heard.set_lacks_quorum(false);
        if server.changed().await.is_err() {
            return;
        }
    }
}
