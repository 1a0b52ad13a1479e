//! Catches up with the leader before a request is refused for good.
//!
//! A key, a worker or a lease may be newer than this node's view. Concurrent callers share one read
//! index and the rounds are spaced, so strangers cannot load the leader.

use super::Service;
use atelier_state::{LogIndex, State};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::Status;

/// Between two requests to the leader.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// For this node to apply an entry that is committed.
const APPLY_WAIT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct CatchUp {
    /// Counts the callers.
    callers: AtomicU64,
    last: Mutex<Round>,
}

#[derive(Default)]
struct Round {
    /// Its result holds for so many callers: those that had come before it began.
    callers: u64,
    index: Option<LogIndex>,
    next_at: Duration,
}

impl Service {
    /// Runs a check on the state, and again after catching up if it fails.
    pub(super) async fn confirmed<T>(
        &self,
        check: impl Fn(&State) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let first = check(&self.state());
        if first.is_ok() {
            return first;
        }
        drop(first);
        self.catch_up().await?;
        check(&self.state())
    }

    /// Waits until the view shows all that was committed before this call.
    pub(super) async fn catch_up(&self) -> Result<(), Status> {
        let (CatchUp { callers, last }, clock) = (&self.catch_up, &self.parts.clock);
        let number = 1 + callers.fetch_add(1, Ordering::SeqCst);
        let mut round = last.lock().await;
        if round.callers < number {
            if let Some(wait) = round.next_at.checked_sub(clock.now()) {
                clock.sleep(wait).await;
            }
            // Set first, so that a caller which is cancelled does not shorten the interval.
            round.next_at = clock.now() + ROUND_INTERVAL;
            let covered = callers.load(Ordering::SeqCst);
            let index = self.parts.host.read_index().await.ok();
            (round.callers, round.index) = (covered, index);
        }
        let index = round.index;
        drop(round);
        match index {
            Some(index) if self.has_applied(index).await => Ok(()),
            _ => Err(Status::unavailable(
                "this node cannot catch up with the leader; use another node",
            )),
        }
    }

    /// Waits for some seconds until this node has applied an entry.
    pub(super) async fn has_applied(&self, index: LogIndex) -> bool {
        let mut view = self.view.clone();
        matches!(self.parts.clock.timeout(APPLY_WAIT, view.reached(index)).await, Some(Ok(())))
    }
}
