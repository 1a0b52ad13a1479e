//! Borrowed and modified files, version directories, and collection.

use crate::support::{Content, THREE_PIECES, cluster, damage, touch};
use atelier_ports::model_store::ModelStore;
use atelier_state::registry::{Blob, Manifest};
use std::collections::BTreeSet;
use std::fs;

#[tokio::test]
async fn a_modified_file_is_hashed_again_and_discarded_only_if_it_differs() {
    let [node] = cluster();
    let content = Content::new(1, 100);
    let path = node.models.path(content.blob);
    node.upload(&content).await;
    assert!(!node.models.verify(BTreeSet::from([Blob { bytes: 99, ..content.blob }])).await);
    touch(&path);
    assert!(node.holds(&content).await);

    damage(&path);
    assert!(node.holds(&content).await, "an unmodified file is not hashed");
    touch(&path);
    assert!(!node.holds(&content).await);
    assert!(!path.exists());

    node.upload(&content).await;
    damage(&path);
    assert!(!node.models.verify(content.set()).await);
    assert!(!path.exists());
}

#[tokio::test]
async fn a_borrowed_file_is_never_deleted_or_written() {
    let [node, peer] = cluster();
    let content = Content::new(1, 100);
    let path = node.borrow(&content).await;
    node.models.collect(BTreeSet::new(), content.set()).await;
    assert_eq!(fs::read(&path).unwrap(), content.data);
    assert!(node.holds(&content).await);

    peer.upload(&content).await;
    for replacement in [Content::new(2, 100), Content::new(3, 7)] {
        node.borrow(&content).await;
        fs::write(&path, &replacement.data).unwrap();
        touch(&path);
        assert!(!node.holds(&content).await);
        node.models.fetch(content.set()).await.unwrap();
        node.assert_stores(&content);
        node.models.collect(BTreeSet::new(), content.set()).await;
        assert_eq!(fs::read(&path).unwrap(), replacement.data);
    }
}

#[tokio::test]
async fn a_version_directory_has_exactly_its_paths_until_the_version_is_released() {
    let [node] = cluster();
    let content = Content::new(1, 100);
    node.upload(&content).await;
    let files = ["index.json", "vae/model.gguf"].map(|path| (path.to_owned(), content.blob));
    let manifest = Manifest::new("z-image", files).unwrap();
    let directory = node.models.directory(manifest.clone()).await.unwrap();
    fs::write(directory.join("vae/stray"), "").unwrap();
    assert_eq!(node.models.directory(manifest).await.unwrap(), directory);
    assert!(!directory.join("vae/stray").exists());

    node.models.collect(content.set(), content.set()).await;
    assert_eq!(fs::read(directory.join("vae/model.gguf")).unwrap(), content.data);
    node.models.collect(BTreeSet::new(), content.set()).await;
    assert!(!directory.exists());
    assert!(!node.holds(&content).await);
}

#[tokio::test]
async fn a_release_spares_a_file_that_is_being_uploaded_again() {
    let [node] = cluster();
    let content = Content::new(1, 100);
    node.upload(&content).await;
    node.models.collect(content.set(), BTreeSet::new()).await;
    let missing = node.models.begin_upload(vec![content.declared()]).await.unwrap();
    assert_eq!(missing, [[0; 0]]);
    node.models.collect(BTreeSet::new(), content.set()).await;
    assert!(node.holds(&content).await);
}

#[tokio::test]
async fn unwanted_files_are_collected_a_day_after_their_last_use() {
    let [node] = cluster();
    let (used, unused) = (Content::new(1, 100), Content::new(2, 100));
    let partial = Content::new(3, THREE_PIECES);
    node.upload(&used).await;
    node.upload(&unused).await;
    node.models.begin_upload(vec![partial.declared()]).await.unwrap();
    let partials = || fs::read_dir(node.parts.directory.join("partial")).unwrap().count();

    node.advance_hours(23);
    node.models.collect(used.set(), BTreeSet::new()).await;
    assert_eq!((node.holds(&unused).await, partials()), (true, 1));

    node.advance_hours(2);
    node.restarted().collect(BTreeSet::new(), BTreeSet::new()).await;
    assert_eq!((node.holds(&unused).await, partials()), (false, 0));
    assert!(node.holds(&used).await);
}
