//! Linearizable reads on any node, using Raft's ReadIndex.
//!
//! The leader says how far that is, and the read waits until this peer's view has come there. Reads that come while the
//! leader is asked share the next question, so that it hears one at a time from a peer, however many read there.

use crate::error::unavailable;
use crate::messages::errors;
use crate::{CATCH_UP_MAX, Gateway, RequestContext};
use atelier_state::LogIndex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;
use tonic::Status;

/// What the leader was asked on behalf of reads.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// How many have come.
    count: AtomicU64,
    newest: Mutex<Answer>,
}

/// What the leader said, which holds for the reads that had come when it was asked.
#[derive(Debug)]
struct Answer {
    reads: u64,
    index: Result<LogIndex, Status>,
}

impl Default for Answer {
    fn default() -> Answer {
        Answer { reads: 0, index: Ok(LogIndex(0)) }
    }
}

impl Gateway {
    /// Waits until the view shows whatever was acknowledged before this call, also over an election. A context that
    /// allows stale reads takes it as it is: this peer may be cut off, or removed, and what it knows may be of yesterday.
    ///
    /// # Errors
    /// UNAVAILABLE where no leader is known for long, or answers, or this peer lags: another peer may know more.
    ///
    /// # Cancel safety
    /// Safe: the next read asks anew.
    pub(crate) async fn freshen(&self, context: &RequestContext) -> Result<(), Status> {
        if context.allows_stale {
            return Ok(());
        }
        let number = 1 + self.reads.count.fetch_add(1, Ordering::SeqCst);
        let mut newest = self.reads.newest.lock().await;
        if newest.reads < number {
            let reads = self.reads.count.load(Ordering::SeqCst);
            *newest = Answer { reads, index: self.parts.leader.last_index(CATCH_UP_MAX).await };
        }
        let index = newest.index.clone();
        drop(newest);
        self.reach(index.map_err(|_| self.may_be_stale())?).await
    }

    /// Returns whether a leader confirms that it has a quorum.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn confirms_quorum(&self) -> bool {
        self.parts.leader.last_index(CATCH_UP_MAX).await.is_ok()
    }

    pub(crate) fn may_be_stale(&self) -> Status {
        let (raft, applied) = (self.raft_status(), self.view().applied.0);
        let cause = match raft.leader {
            None => errors::read_without_leader(raft.node, applied),
            Some(_) => errors::read_without_quorum(raft.node, applied),
        };
        unavailable(vec![cause, errors::stale_read_hint()], None)
    }
}
