//! Detects a stalled control loop on the leader, which Raft's heartbeats would hide.
//!
//! | State | Condition | Action at each check |
//! |---|---|---|
//! | healthy | the loop iterates, or has no reason to because the node follows | none |
//! | stalled | no iteration in 10 s of leadership, beyond one tick | fail `/livez`; transfer leadership |
//! | failed | still none after 60 s | exit the process |
//!
//! The loop iterates even if nothing commits, so a lost quorum or a slow disk is no stall. Time is
//! counted in checks, so a pause of the whole process counts as one second. The watchdog runs on
//! Raft's threads and takes none of the loop's locks, so it also detects a blocked thread.
//!
//! A stalled node may still be elected, since it may have the longest log; it then transfers
//! leadership again. The exit ends that cycle, and is the only remedy for a sole voter.

use super::consensus::transfer_leadership;
use super::{Shared, Stage};
use atelier_cluster::leader::Leader;
use atelier_ports::{Clock, Log};
use atelier_raft::RaftNode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

pub(super) const LEADER_TASK: &str = "leader loops";

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECKS_UNTIL_STALLED: u64 = 10;
const CHECKS_UNTIL_FAILED: u64 = 60;

struct Watchdog {
    raft: RaftNode,
    clock: Arc<dyn Clock>,
    iterations: Arc<AtomicU64>,
    is_stalled: Arc<AtomicBool>,
    /// The checks that an idle leader's loop sleeps through.
    idle_checks: u64,
}

impl Shared {
    pub(super) fn start_watchdog(&self, leader: &Leader) {
        let watchdog = Watchdog {
            raft: self.raft.clone(),
            clock: self.outside.clock.clone(),
            iterations: leader.iterations(),
            is_stalled: self.is_stalled.clone(),
            idle_checks: (self.liveness.lease() / 8).as_secs(),
        };

        let task = AbortOnDropHandle::new(self.raft.spawn(Box::pin(watchdog.run())));
        self.tasks.spawn_loop(Stage::Loops, "watchdog", async { drop(task.await) });
    }
}

impl Watchdog {
    async fn run(self) {
        let mut seen = 0;
        let mut missed = 0;
        loop {
            self.clock.sleep(CHECK_INTERVAL).await;

            // After a storage error the loop has ended, and the last status stays as it was.
            let has_stopped = self.raft.stopped().is_some();
            let leads = self.raft.status().borrow().is_leader;
            let was_stalled = self.is_stalled.load(Ordering::Relaxed);
            let iterations = self.iterations.load(Ordering::Relaxed);
            if iterations != seen || has_stopped {
                seen = iterations;
                missed = 0;
            } else if leads || was_stalled {
                missed += 1;
            }

            let is_stalled = missed >= self.idle_checks + CHECKS_UNTIL_STALLED;
            self.is_stalled.store(is_stalled, Ordering::Relaxed);
            match (was_stalled, is_stalled) {
                (false, true) => tracing::error!("the leader's control loop makes no progress"),
                (true, false) => tracing::info!("the leader's control loop is no longer stalled"),
                _ => {}
            }

            if is_stalled && leads {
                transfer_leadership(&self.raft, &*self.clock, []).await;
            }
            if missed == self.idle_checks + CHECKS_UNTIL_FAILED {
                let cause = format!("made no progress for {missed} s");
                self.raft.failures().report(LEADER_TASK, cause);
            }
        }
    }
}
