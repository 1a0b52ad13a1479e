//! Removes deleted data from this node's files.
//!
//! ```text
//!   snapshot ──► purge the whole log before it ──► rewrite both databases
//! ```
//!
//! A follower that lags behind the purged entries is then sent the snapshot.

use super::node::RaftNode;
use super::snapshots::blocking;
use atelier_ports::Tree;
use atelier_state::LogIndex;
use atelier_state::mutants::FeatureBug;
use atelier_storage::log::has_entry_through;
use std::error::Error;
use std::io;
use std::time::Duration;

/// Between two looks at a purge, which waits for the entries that a follower is being sent.
const PURGE_POLL: Duration = Duration::from_millis(200);
const PURGE_POLLS_MAX: usize = 150;

impl RaftNode {
    pub(super) async fn scrub_through(
        &self,
        through: LogIndex,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        if FeatureBug::ErasureKeepsLog.is_on() {
            return Ok(());
        }
        let is_current = self.inner.shelf.last_log_id().is_some_and(|id| id.index() >= through.0);
        if !is_current && self.take_snapshot().await?.0 < through {
            return Err("an earlier snapshot was being taken".into());
        }

        for _ in 0..PURGE_POLLS_MAX {
            self.inner.raft.trigger().purge_log(through.0).await?;
            tokio::time::sleep(PURGE_POLL).await;

            let store = self.inner.shelf.store.clone();
            let scrub_log = move || match has_entry_through(&*store, through.0)? {
                true => Ok(false),
                false => store.scrub(Tree::Log).map(|()| true),
            };
            if blocking(move || scrub_log().map_err(io::Error::other)).await? {
                self.inner.shelf.scrub().await?;
                for tree in [Tree::Log, Tree::State] {
                    self.inner.shelf.store.settled(tree).await?;
                }
                return Ok(());
            }
        }
        Err("a follower is still being sent the log's old entries".into())
    }
}
