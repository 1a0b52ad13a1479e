//! Sends the leader's heartbeats.
//!
//! openraft has one setting for the interval between heartbeats and for their timeout, so a round
//! trip above the interval would fail every heartbeat. Its setting is therefore the timeout, its own
//! heartbeat timer is off, and this task triggers heartbeats at the configured interval.

use super::options::RaftOptions;
use super::status::{self, Heard};
use super::types::Raft;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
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
        while server.borrow_and_update().state == ServerState::Leader {
            ticks.tick().await;
            // A new leader has no acknowledgements yet, and its followers must not wait for them.
            let is_acked = status::is_acked(&metrics.borrow_watched(), &options);
            heard.set_lacks_quorum(!is_acked && elected.elapsed() > lease);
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
