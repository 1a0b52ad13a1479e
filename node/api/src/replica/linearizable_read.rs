//! Linearizable reads on any node, using Raft's ReadIndex.
//!
//! The leader says how far that is, and the read waits until this peer's view has come there. Reads that come while the
//! leader is asked share the next question, so that it hears one at a time from a peer, however many read there.

use super::Replica;
use crate::context::DEADLINE_DEFAULT;
use crate::error::unavailable;
use crate::messages::errors;
use crate::{CATCH_UP_MAX, RequestContext};
use atelier_state::LogIndex;
use atelier_state::mutants::{self, Mutant};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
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

impl Replica {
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
            *newest = Answer { reads, index: self.leader.last_index(CATCH_UP_MAX).await };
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
        self.leader.last_index(CATCH_UP_MAX).await.is_ok()
    }

    pub(crate) fn may_be_stale(&self) -> Status {
        let (raft, applied) = (self.raft_status(), self.view.applied().0);
        let cause = match raft.leader {
            None => errors::read_without_leader(raft.node, applied),
            Some(_) => errors::read_without_quorum(raft.node, applied),
        };
        unavailable(vec![cause, errors::stale_read_hint()], None)
    }

    /// Waits for whatever others have agreed upon by now. An earlier call for the same newcomer may have come further than
    /// this peer's view; it would get a second id, and the cluster would wait for the first one for ever.
    pub(crate) async fn know_the_newest(&self, within: Duration) -> Result<(), Status> {
        if mutants::is(Mutant::LetInTwice) {
            return Ok(());
        }
        // It would wait until it exits, and leave the client with an unknown outcome.
        if self.is_removed.load(Ordering::Relaxed) {
            return Err(self.may_be_stale());
        }
        let last = self.leader.last_index(within).await?;
        self.reach(last).await?;
        self.recheck_caller()
    }

    /// Waits until the local view has the leader's read index; gives up if no leader responds.
    pub async fn catch_up_with_leader(&self) {
        if let Ok(last) = self.leader.last_index(DEADLINE_DEFAULT).await {
            self.catch_up(last).await;
        }
    }

    /// Catches up with the leader if it responds quickly, and else with this node's own writes.
    pub(crate) async fn catch_up_briefly(&self) {
        match self.leader.last_index(self.opinions_max).await {
            Ok(index) => self.catch_up(index).await,
            Err(_) => self.catch_up_with_own_writes().await,
        }
    }

    /// Waits briefly until the local view has every entry that this node has acknowledged.
    pub async fn catch_up_with_own_writes(&self) {
        self.catch_up(LogIndex(self.acknowledged.load(Ordering::Relaxed))).await;
    }

    /// Waits, not for long, until the local view contains an entry.
    pub async fn catch_up(&self, index: LogIndex) {
        self.clock.timeout(CATCH_UP_MAX, self.watch().reached(index)).await;
    }

    /// Waits until the local view has come as far as a client has seen elsewhere.
    ///
    /// # Errors
    /// UNAVAILABLE when this peer lags for long: another one may be ahead.
    pub(crate) async fn reach(&self, index: LogIndex) -> Result<(), Status> {
        self.catch_up(index).await;
        let applied = self.view.applied();
        if applied >= index {
            return Ok(());
        }
        Err(unavailable(errors::node_lagging(applied.0, index.0), self.leader.address().as_deref()))
    }
}
