//! A read-only copy of the applied state, published after each batch.
//!
//! Whoever reads takes a copy and holds no lock that `apply` would wait for; a clone of the state costs O(1).

use atelier_state::auth::Auth;
use atelier_state::{LogIndex, NodeId, State};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::sync::watch::error::RecvError;

/// The state as it was after an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The state.
    pub state: State,
    /// The last entry that it contains.
    pub applied: LogIndex,
}

impl View {
    /// Those who should not lead where there is somebody else: witnesses, and members that drain.
    #[must_use]
    pub fn unfit_to_lead(&self) -> BTreeSet<NodeId> {
        let unfit = self.state.nodes().filter(|(_, node)| node.witness || node.draining);
        unfit.map(|(id, _)| id).collect()
    }
}

/// Reads the newest [`View`], and waits for later ones.
///
/// It returns only clones. A `watch::Receiver` lends its value under a read lock, so a second borrow
/// in the same task deadlocks if `apply` starts to publish between the two.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ViewHandle {
    receiver: watch::Receiver<View>,
}

impl ViewHandle {
    /// Returns the newest view.
    #[must_use]
    pub fn get(&self) -> View {
        self.receiver.borrow().clone()
    }

    /// Returns the newest state.
    #[must_use]
    pub fn state(&self) -> State {
        self.receiver.borrow().state.clone()
    }

    /// Returns the newest access policy. Every request reads it, so the state is not cloned.
    #[must_use]
    pub fn auth(&self) -> Arc<Auth> {
        self.receiver.borrow().state.auth().clone()
    }

    /// Returns the index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.receiver.borrow().applied
    }

    /// Returns the newest view, and makes [`ViewHandle::changed`] wait for a later one.
    pub fn get_and_mark_seen(&mut self) -> View {
        self.receiver.borrow_and_update().clone()
    }

    /// Waits for a view that this handle has not seen.
    ///
    /// # Errors
    /// The log has shut down.
    ///
    /// # Cancel safety
    /// Dropping the future marks nothing as seen.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        self.receiver.changed().await
    }

    /// Returns the first view, from the current one on, that meets a condition. No lock is held
    /// while the condition runs.
    ///
    /// # Errors
    /// The log has shut down.
    pub async fn until(
        &mut self,
        mut condition: impl FnMut(&View) -> bool,
    ) -> Result<View, RecvError> {
        loop {
            let view = self.get_and_mark_seen();
            if condition(&view) {
                return Ok(view);
            }

            // An old view would keep purged jobs in memory during the wait.
            drop(view);
            self.changed().await?;
        }
    }

    /// Waits until the view contains an entry.
    ///
    /// # Errors
    /// The log has shut down.
    pub async fn reached(&mut self, index: LogIndex) -> Result<(), RecvError> {
        self.receiver.wait_for(|view| view.applied >= index).await.map(drop)
    }
}

impl From<watch::Receiver<View>> for ViewHandle {
    fn from(receiver: watch::Receiver<View>) -> ViewHandle {
        ViewHandle { receiver }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_view_can_be_published_and_read_while_a_condition_runs() {
        let (publisher, receiver) = watch::channel(View::default());
        let mut handle = ViewHandle::from(receiver);
        let other = handle.clone();

        let found = handle.until(|view| {
            publisher.send_modify(|view| view.applied.0 += 1);
            assert!(other.applied() > view.applied);
            view.applied == LogIndex(2)
        });
        assert_eq!(found.await.expect("it is published").applied, LogIndex(2));

        drop(publisher);
        assert!(handle.reached(LogIndex(3)).await.is_ok());
        assert!(handle.until(|_| false).await.is_err());
    }
}
