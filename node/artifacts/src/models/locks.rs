//! One asynchronous lock for each digest.

use atelier_state::job::Digest;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::OwnedMutexGuard;

/// Keeps only the locks that are held or awaited.
#[derive(Default)]
pub(super) struct Locks(Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>);

impl Locks {
    pub(super) async fn acquire(&self, digest: Digest) -> OwnedMutexGuard<()> {
        let mutex = {
            let mut locks = self.0.lock();
            locks.retain(|_, mutex| mutex.strong_count() > 0);
            let mutex = locks.get(&digest).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(digest, Arc::downgrade(&mutex));
            mutex
        };
        mutex.lock_owned().await
    }
}
