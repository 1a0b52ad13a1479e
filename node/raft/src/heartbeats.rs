//! Sends the leader's heartbeats.
//!
//! openraft has one setting for the interval between heartbeats and for their timeout, so a round
//! trip above the interval would fail every heartbeat. Its setting is therefore the timeout, its own
//! heartbeat timer is off, and this task triggers heartbeats at the configured interval.

use super::types::Raft;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// Triggers a heartbeat at each interval while this node leads, until Raft stops.
pub(super) async fn send(raft: Raft, interval_ms: u64) {
    let mut ticks = tokio::time::interval(Duration::from_millis(interval_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut server = raft.server_metrics();
    loop {
        let leads = server.borrow_and_update().state == ServerState::Leader;
        let is_running = match leads {
            true => {
                ticks.tick().await;
                raft.trigger().heartbeat().await.is_ok()
            }
            false => server.changed().await.is_ok(),
        };
        if !is_running {
            return;
        }
    }
}
