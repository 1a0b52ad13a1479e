//! Removes deleted data from this node's files.
//!
//! ```text
//!   snapshot ──► purge the whole log before it ──► rewrite both databases
//! ```
//!
//! A follower that lags behind the purged entries is then sent the snapshot.

use super::log_storage::LogStorage;
use super::node::RaftNode;
use super::snapshots::{Shelf, blocking};
use atelier_ports::Tree;
use atelier_state::LogIndex;
use atelier_state::mutants::FeatureBug;
use atelier_storage::log::has_entry_through;
use std::error::Error;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Between two looks at a purge, which the log's writer makes in slices.
const PURGE_POLL: Duration = Duration::from_millis(200);
const PURGE_POLLS_MAX: usize = 150;

/// A node's snapshots and its log.
pub(super) struct Files {
    shelf: Shelf,
    /// `None` after the shutdown, since the log's thread ends with its last handle.
    log: Mutex<Option<LogStorage>>,
}

impl Files {
    pub(super) fn new(shelf: Shelf, log: LogStorage) -> Files {
        Files { shelf, log: Mutex::new(Some(log)) }
    }

    pub(super) fn close(&self) {
        self.log().take();
    }

    fn log(&self) -> MutexGuard<'_, Option<LogStorage>> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RaftNode {
    pub(super) async fn scrub_through(
        &self,
        through: LogIndex,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        if FeatureBug::ErasureKeepsLog.is_on() {
            return Ok(());
        }

        let shelf = &self.inner.files.shelf;
        let is_current = shelf.last_log_id().is_some_and(|id| id.index() >= through.0);
        if !is_current && self.take_snapshot().await?.0 < through {
            return Err("an earlier snapshot was being taken".into());
        }
        shelf.store.settled(Tree::State).await?;

        self.inner.raft.trigger().purge_log(through.0).await?;
        let log = self.inner.files.log().clone().ok_or("the node is shutting down")?;
        log.purge_disk_through(through.0).await;
        drop(log);

        for _ in 0..PURGE_POLLS_MAX {
            tokio::time::sleep(PURGE_POLL).await;
            let store = shelf.store.clone();
            let scrub_log = move || match has_entry_through(&*store, through.0)? {
                true => Ok(false),
                false => store.scrub(Tree::Log).map(|()| true),
            };
            if blocking(move || scrub_log().map_err(io::Error::other)).await? {
                shelf.scrub().await?;
                shelf.store.settled(Tree::State).await?;
                return Ok(shelf.store.settled(Tree::Log).await?);
            }
        }
        Err("the log's old entries are still being deleted".into())
    }
}
