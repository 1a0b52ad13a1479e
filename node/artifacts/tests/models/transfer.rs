//! Uploads, and fetches between nodes.

use crate::support::{Content, THREE_PIECES, cluster, damage};
use atelier_artifacts::models::{ModelParts, Models, UploadError};
use atelier_ports::model_store::ModelStore;
use atelier_proto::pieces::{self, FILE_BYTES_MAX};
use atelier_state::job::Digest;
use atelier_state::registry::{Blob, StorageFaultKind};
use atelier_state::roster::NodeId;
use bytes::Bytes;
use std::collections::BTreeSet;

#[tokio::test]
async fn concurrent_fetches_transfer_each_file_once() {
    let [source, target] = cluster();
    let (large, empty) = (Content::new(1, THREE_PIECES), Content::new(2, 0));
    source.borrow(&large).await;
    source.upload(&empty).await;
    let blobs = BTreeSet::from([large.blob, empty.blob]);
    assert!(!target.models.holds(blobs.clone()).await);
    assert!(!target.parts.directory.exists());

    let both = tokio::join!(target.models.fetch(blobs.clone()), target.models.fetch(blobs.clone()));

    assert_eq!(both, (Ok(()), Ok(())));
    assert_eq!(source.requests(), 2 + 3, "two outlines and three pieces");
    target.assert_stores(&large);
    assert!(target.restarted().holds(blobs).await);
    assert_eq!(target.models.read_head(large.blob, 8).await.unwrap(), large.data[..8]);
    assert_eq!(source.models.transfer_of(NodeId(2)).await, (0, 0));
}

#[tokio::test]
async fn a_transfer_reports_its_progress_until_it_is_cancelled() {
    let [source, target] = cluster();
    let content = Content::new(1, THREE_PIECES);
    source.upload(&content).await;
    let mut fetch = target.models.fetch(content.set());
    let progress = loop {
        assert!(futures_util::FutureExt::now_or_never(&mut fetch).is_none());
        let progress = source.models.transfer_of(NodeId(2)).await;
        if progress != (0, 0) {
            break progress;
        }
    };
    assert_eq!(progress, (0, THREE_PIECES));

    drop(fetch);
    assert_eq!(target.models.transfer_of(NodeId(2)).await, (0, 0));
    target.models.fetch(content.set()).await.unwrap();
    target.assert_stores(&content);
}

#[tokio::test]
async fn a_fetch_after_a_restart_requests_only_the_missing_pieces() {
    let [source, target] = cluster();
    let content = Content::new(1, THREE_PIECES);
    source.upload(&content).await;
    target.models.begin_upload(vec![content.declared()]).await.unwrap();
    for piece in [0, 2] {
        target.models.put_piece(content.blob.digest, piece, content.piece(piece)).await.unwrap();
    }

    target.restarted().fetch(content.set()).await.unwrap();

    assert_eq!(source.requests(), 2, "the outline and one piece");
    target.assert_stores(&content);
}

#[tokio::test]
async fn a_damaged_source_discards_its_copy_and_another_is_used() {
    let [target, damaged, intact] = cluster();
    let content = Content::new(1, THREE_PIECES);
    damaged.upload(&content).await;
    intact.upload(&content).await;
    damage(&damaged.models.path(content.blob));

    target.models.fetch(content.set()).await.unwrap();

    target.assert_stores(&content);
    assert!(!damaged.holds(&content).await);
    damaged.models.fetch(content.set()).await.unwrap();
    damaged.assert_stores(&content);
}

#[tokio::test]
async fn a_file_is_unavailable_to_another_cluster_or_if_no_node_has_it() {
    let [source, target] = cluster();
    let content = Content::new(1, 100);
    let error = target.models.fetch(content.set()).await.unwrap_err();
    assert_eq!(error.kind, StorageFaultKind::Unavailable);

    source.upload(&content).await;
    let stranger = Models::new(ModelParts { cluster: "other".to_owned(), ..target.parts.clone() });
    let error = stranger.fetch(content.set()).await.unwrap_err();
    assert!(error.detail.contains("belongs to cluster \"test\""), "{error}");
}

#[tokio::test]
async fn files_larger_than_the_disk_are_refused_before_any_transfer() {
    let [source, target] = cluster();
    let huge = Blob { digest: Digest([1; 32]), bytes: u64::MAX };
    let error = target.models.fetch(BTreeSet::from([huge])).await.unwrap_err();
    assert_eq!(error.kind, StorageFaultKind::Disk);
    assert!(error.detail.contains("MB are needed") && error.detail.contains("MB are free"));
    assert_eq!(source.requests(), 0);

    let disk = rustix::fs::statvfs(target.folder.path()).unwrap();
    let declare = |seed: u64| {
        let outline = vec![seed as u8; 32 * pieces::count(FILE_BYTES_MAX) as usize];
        let digest = Digest(pieces::digest(FILE_BYTES_MAX, &outline).unwrap());
        (Blob { digest, bytes: FILE_BYTES_MAX }, outline.into())
    };
    let files = (0..=disk.f_blocks * disk.f_frsize / FILE_BYTES_MAX).map(declare).collect();
    assert!(matches!(target.models.begin_upload(files).await, Err(UploadError::Disk(_))));
}

#[tokio::test]
async fn an_upload_refuses_a_damaged_piece_and_resumes() {
    let [node] = cluster();
    let content = Content::new(1, THREE_PIECES);
    let put = |piece, data| node.models.put_piece(content.blob.digest, piece, data);
    let begin = |file| node.models.begin_upload(vec![file]);
    assert_eq!(put(0, content.piece(0)).await, Err(UploadError::NotBegun));
    let wrong_outline = (content.blob, Bytes::from(vec![0; 3 * 32]));
    assert!(matches!(begin(wrong_outline).await, Err(UploadError::Invalid(_))));

    assert_eq!(begin(content.declared()).await.unwrap(), [[0, 1, 2]]);
    put(1, content.piece(1)).await.unwrap();
    assert_eq!(put(0, content.piece(1)).await, Err(UploadError::DamagedPiece));
    assert!(matches!(put(3, Bytes::new()).await, Err(UploadError::Invalid(_))));
    assert_eq!(begin(content.declared()).await.unwrap(), [[0, 2]]);
    assert!(!node.holds(&content).await);

    for piece in [0, 0, 2, 2] {
        put(piece, content.piece(piece)).await.unwrap();
    }
    node.assert_stores(&content);
    assert_eq!(begin(content.declared()).await.unwrap(), [Vec::<u32>::new()]);
}
