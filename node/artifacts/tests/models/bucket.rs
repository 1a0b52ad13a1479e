//! Model files in object storage.

use crate::support::{Content, cluster, damage};
use atelier_artifacts::models::bucket::{self, BucketError, Uploaded};
use atelier_ports::blobs::{BLOB_PIECE_BYTES, BlobStore, MemoryBlobs};
use atelier_ports::model_store::ModelStore;
use atelier_state::command::{RaiseFeatures, RegisterNode};
use atelier_state::registry::{LoraFiles, Manifest, NodeModels, RegistryChange};
use atelier_state::{Command, LogIndex, NodeId, Reply, State, features};
use std::fs;

const TWO_PIECES: u64 = BLOB_PIECE_BYTES as u64 + 1000;

fn apply(state: &mut State, command: &Command) {
    let reply = state.apply(LogIndex(state.applied().0 + 1), command);
    assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
}

/// Returns a cluster that follows its node's `--model` and has never registered a version.
fn following(weights: &Content) -> State {
    let manifest = Manifest::new("toy", [("vae/weights".to_owned(), weights.blob)]).unwrap();
    let register = RegisterNode {
        node: NodeId(1),
        address: "http://127.0.0.1:1".to_owned(),
        incarnation: 1,
        slots: 1,
        class: String::new(),
        model: manifest.label().to_string(),
        witness: false,
        serves: None,
    };
    let report = NodeModels { own: Some(manifest.clone()), ..NodeModels::default() };
    let mut state = State::new();
    for command in [
        Command::RaiseFeatures(RaiseFeatures { level: features::MODEL_REGISTRY }),
        Command::RegisterNode(register),
        Command::registry(RegistryChange::Report(NodeId(1), Some(report)), 1),
        Command::registry(RegistryChange::Follow(manifest.id()), 1),
    ] {
        apply(&mut state, &command);
    }
    state
}

fn object(content: &Content, name: &str) -> String {
    format!("models/blobs/{}/{name}", content.blob.digest)
}

#[tokio::test]
async fn an_unregistered_model_and_a_lora_are_uploaded_once_and_come_back() {
    let ([node, peer], blobs) = (cluster(), MemoryBlobs::default());
    let (weights, lora, empty) =
        (Content::new(1, TWO_PIECES), Content::new(2, 9), Content::new(3, 0));
    node.borrow(&weights).await;
    peer.upload(&lora).await;
    peer.upload(&empty).await;
    let mut state = following(&weights);
    let files = LoraFiles { weights: lora.blob, config: Some(empty.blob) };
    apply(
        &mut state,
        &Command::registry(RegistryChange::SetLora("ink".to_owned(), Some(files)), 1),
    );

    let upload = || bucket::upload(&node.models, &blobs, &state);
    assert_eq!(upload().await, Ok(Uploaded { files: 3, bytes: TWO_PIECES + 9 }));
    assert_eq!(upload().await, Ok(Uploaded::default()));
    // What an interrupted upload leaves.
    blobs.delete(&object(&weights, "1")).await.unwrap();
    blobs.delete(&object(&weights, "done")).await.unwrap();
    assert!(matches!(bucket::verify(&blobs, &state, false).await, Err(BucketError::Missing(_))));
    assert_eq!(upload().await, Ok(Uploaded { files: 1, bytes: 1000 }));

    let [restored] = cluster();
    let directory = bucket::download(&blobs, &state, &restored.parts.directory).await.unwrap();
    assert!(fs::read(directory.unwrap().join("vae/weights")).unwrap() == weights.data);
    assert!(restored.holds(&lora).await && restored.holds(&empty).await);

    let manifest = &state.registry().active_version().unwrap().manifest;
    let id = format!("{:.12}", manifest.id());
    assert_eq!(bucket::find_version(&blobs, &id).await.as_ref(), Ok(manifest));
    assert!(bucket::find_version(&blobs, "v9").await.unwrap_err().to_string().ends_with(&id));
}

#[tokio::test]
async fn a_damaged_object_is_named_and_the_read_back_replaces_it() {
    let ([node, restored], blobs) = (cluster(), MemoryBlobs::default());
    let weights = Content::new(1, TWO_PIECES);
    node.upload(&weights).await;
    let state = following(&weights);
    bucket::upload(&node.models, &blobs, &state).await.unwrap();

    for (name, bytes) in [("1", 1000), ("done", TWO_PIECES)] {
        let name = object(&weights, name);
        blobs.put(&name, vec![0; 1000].into()).await.unwrap();
        let damaged = BucketError::Damaged(format!("memory:/{name}"));
        assert_eq!(bucket::verify(&blobs, &state, false).await, Ok(()));
        assert_eq!(bucket::verify(&blobs, &state, true).await, Err(damaged.clone()));
        assert_eq!(bucket::download(&blobs, &state, &restored.parts.directory).await, Err(damaged));
        assert!(!restored.holds(&weights).await);
        let repaired = bucket::repair(&node.models, &blobs, &state).await;
        assert_eq!(repaired, Ok(Uploaded { files: 1, bytes }));
    }
    bucket::download(&blobs, &state, &restored.parts.directory).await.unwrap();
    restored.assert_stores(&weights);
}

#[tokio::test]
async fn a_damaged_local_file_is_not_uploaded() {
    let ([node], blobs, weights) = (cluster(), MemoryBlobs::default(), Content::new(1, 1000));
    node.upload(&weights).await;
    damage(&node.models.path(weights.blob));
    let uploaded = bucket::upload(&node.models, &blobs, &following(&weights)).await;
    assert!(matches!(uploaded, Err(BucketError::Local(_))), "{uploaded:?}");
    assert_eq!(blobs.list("").await, Ok(Vec::new()));
}
