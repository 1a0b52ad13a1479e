//! A leader whose heartbeats succeed, but whose entries are not committed.

use crate::harness::{Cluster, calm, status_when, submit};
use atelier_ports::{Batch, Log, Store, StoreError, Tree};
use atelier_state::NodeId;
use atelier_storage::MemoryStore;
use bytes::Bytes;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

struct HangingStore {
    store: MemoryStore,
    hang: Mutex<Weak<()>>,
}

impl HangingStore {
    /// Blocks every write until the result is dropped.
    fn hang(&self) -> Arc<()> {
        let hang = Arc::new(());
        *self.hang.lock().expect("no panic") = Arc::downgrade(&hang);
        hang
    }
}

impl Store for HangingStore {
    fn read(&self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.store.read(tree, key)
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        below: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.store.scan(tree, from, below, limit)
    }

    fn write(&self, tree: Tree, batch: Batch) -> Result<(), StoreError> {
        while self.hang.lock().expect("no panic").strong_count() > 0 {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.store.write(tree, batch)
    }

    fn bytes_on_disk(&self, tree: Tree) -> Result<u64, StoreError> {
        self.store.bytes_on_disk(tree)
    }

    fn place(&self, tree: Tree) -> String {
        self.store.place(tree)
    }
}

/// A node that knows no leader is not ready. The follower is a learner, so no election interferes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_knows_no_leader_while_nothing_is_committed() {
    let store = Arc::new(HangingStore { store: MemoryStore::new(), hang: Mutex::default() });
    let mut cluster = Cluster::new(calm);
    cluster.start_on(1, "test", store.clone()).await;
    cluster.start(2).await;
    let (leader, follower) = (cluster.node(1), cluster.node(2));
    leader.initialize([(NodeId(1), cluster.address(1))].into()).await.expect("initialize");
    cluster.leader().await;
    leader.add_learner(NodeId(2), cluster.address(2)).await.expect("added");
    status_when(follower, |status| status.leader.is_some()).await;

    let hang = store.hang();
    let (proposed, ()) = tokio::join!(leader.propose(vec![submit(1)]), async {
        status_when(leader, |status| status.is_leader && !status.quorum_acked).await;
        status_when(follower, |status| status.leader.is_none()).await;
        drop(hang);
    });

    proposed.expect("it commits once the disk responds");
    status_when(follower, |status| status.leader == Some(NodeId(1))).await;
}
