//! The store of an ephemeral worker.

use crate::support::{Content, THREE_PIECES, cluster};
use atelier_artifacts::models::{Models, Origin};
use atelier_ports::model_store::ModelStore;
use atelier_state::registry::Blob;
use atelier_testing::disk::{Disk, with_own_mounts};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use tonic::Status;

/// Provides one file, and uploads to a node's store.
struct OneFile(Content, Arc<Models>);

impl Origin for OneFile {
    fn mb_per_s(&self) -> u64 {
        0
    }

    fn outline(&self, _: Blob) -> BoxFuture<'_, Result<Bytes, Status>> {
        async { Ok(self.0.declared().1) }.boxed()
    }

    /// Every piece is damaged the first time.
    fn piece(&self, _: Blob, piece: u32, verify: bool) -> BoxFuture<'_, Result<Bytes, Status>> {
        async move { Ok(if verify { self.0.piece(piece) } else { Bytes::new() }) }.boxed()
    }

    fn begin_file(&self, file: Blob, outline: Bytes) -> BoxFuture<'_, Result<Vec<u32>, Status>> {
        self.1.begin_upload(vec![(file, outline)]).map(|it| Ok(it.unwrap().concat())).boxed()
    }

    fn put_piece(&self, file: Blob, piece: u32, data: Bytes) -> BoxFuture<'_, Result<(), Status>> {
        let stored = self.1.put_piece(file.digest, piece, data);
        stored.map(|it| it.map_err(|error| Status::internal(error.to_string()))).boxed()
    }

    fn finish_files(&self, _: BTreeSet<Blob>) -> BoxFuture<'_, Result<(), Status>> {
        async { Ok(()) }.boxed()
    }
}

#[tokio::test]
async fn a_worker_fetches_and_uploads_through_its_origin_and_keeps_no_unwanted_file() {
    let ([node], folder) = (cluster(), tempfile::tempdir().unwrap());
    let content = Content::new(1, THREE_PIECES);
    let origin = Arc::new(OneFile(Content::new(1, THREE_PIECES), node.models.clone()));
    let (store, configured) = (folder.path().join("models"), folder.path().join("own"));
    let worker = Models::with_origin(store, configured, node.parts.clock.clone(), origin);

    assert!(worker.fetch(Content::new(2, THREE_PIECES).set()).await.is_err(), "another file came");
    worker.fetch(content.set()).await.unwrap();
    worker.copy_to_permanent_nodes(content.set()).await.unwrap();
    node.assert_stores(&content);

    worker.collect_unused().await;
    assert!(worker.holds(content.set()).await, "it was used today");
    worker.collect(BTreeSet::new(), BTreeSet::new()).await;
    assert!(!worker.holds(content.set()).await);
}

#[test]
fn a_worker_deletes_its_least_recently_used_files_when_it_needs_the_space() {
    const NAME: &str =
        "origin::a_worker_deletes_its_least_recently_used_files_when_it_needs_the_space";
    with_own_mounts(NAME, || {
        let folder = tempfile::tempdir().unwrap();
        let (image, place) = (folder.path().join("disk.img"), folder.path().join("disk"));
        let disk = Disk::mounted(image, place, 64 << 20);
        tokio::runtime::Runtime::new().unwrap().block_on(fill_and_fetch(&disk.place));
    });
}

async fn fill_and_fetch(disk: &Path) {
    let [node] = cluster();
    let files = [1, 2, 3, 4].map(|seed| Content::new(seed, 14 << 20));
    let mut stores = Vec::new();
    for (seed, file) in (1..).zip(&files) {
        let origin = Arc::new(OneFile(Content::new(seed, 14 << 20), node.models.clone()));
        let clock = node.parts.clock.clone();
        let worker = Models::with_origin(disk.join("models"), disk.join("own"), clock, origin);
        if seed == 4 {
            assert!(worker.fetch(file.set()).await.is_err(), "the disk holds three");
            worker.take_space_from(&worker);
        }
        worker.fetch(file.set()).await.unwrap();
        stores.push(worker);
    }

    let mut held = Vec::new();
    for file in &files {
        held.push(stores[3].holds(file.set()).await);
    }
    assert_eq!(held, [false, true, true, true]);
}
