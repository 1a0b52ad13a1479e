//! Uploads, against a node that stores pieces in memory and fails on request.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use atelier_client::{Author, Client, Error, JobRequest, Options, UploadError, UploadStage};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::models_server::{Models, ModelsServer};
use atelier_proto::pieces::{self, PIECE_BYTES};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::support::{cluster, lock};

#[derive(Default)]
struct Store {
    pieces: BTreeMap<u32, Vec<u8>>,
    /// The piece that is refused once, and how.
    refusal: Option<(u32, Status)>,
    first_piece_requests: u32,
    /// Replies that still report the level of a new cluster.
    replies_at_level_1: u32,
    added: Option<wire::Blob>,
}

#[derive(Clone, Default)]
struct Node(Arc<Mutex<Store>>);

type Reply<T> = Result<Response<T>, Status>;

/// Implements the service; the listed requests are not part of an upload.
macro_rules! serve {
    ($($method:ident($request:ident) -> $reply:ident;)*) => {
        #[tonic::async_trait]
        impl Models for Node {
            $(async fn $method(&self, _: Request<wire::$request>) -> Reply<wire::$reply> {
                Err(Status::internal("unexpected request"))
            })*

            async fn get_models(
                &self,
                _: Request<wire::GetModelsRequest>,
            ) -> Reply<wire::ModelsReply> {
                let mut store = lock(&self.0);
                let features = if store.replies_at_level_1 > 0 { 1 } else { 8 };
                store.replies_at_level_1 = store.replies_at_level_1.saturating_sub(1);
                Ok(Response::new(wire::ModelsReply { features, ..Default::default() }))
            }

            async fn begin_upload(
                &self,
                request: Request<wire::BeginUploadRequest>,
            ) -> Reply<wire::BeginUploadReply> {
                let store = lock(&self.0);
                let missing = |file: wire::UploadFile| {
                    let all = 0..pieces::count(file.content.unwrap().bytes);
                    let pieces = all.filter(|piece| !store.pieces.contains_key(piece)).collect();
                    wire::MissingPieces { pieces }
                };
                let files = request.into_inner().files.into_iter().map(missing).collect();
                Ok(Response::new(wire::BeginUploadReply { files }))
            }

            async fn put_piece(
                &self,
                request: Request<wire::PutPieceRequest>,
            ) -> Reply<wire::PutPieceReply> {
                let (mut store, request) = (lock(&self.0), request.into_inner());
                store.first_piece_requests += u32::from(request.piece == 0);
                if let Some((_, status)) = store.refusal.take_if(|it| it.0 == request.piece) {
                    return Err(status);
                }
                store.pieces.insert(request.piece, request.data.into());
                Ok(Response::new(wire::PutPieceReply {}))
            }

            async fn add_lora(
                &self,
                request: Request<wire::AddLoraRequest>,
            ) -> Reply<wire::ListLorasReply> {
                lock(&self.0).added = request.into_inner().files.unwrap().weights;
                Ok(Response::new(wire::ListLorasReply::default()))
            }
        }
    };
}

serve! {
    adopt_model(AdoptModelRequest) -> ModelsReply;
    add_model(AddModelRequest) -> ModelsReply;
    remove_model(RemoveModelRequest) -> ModelsReply;
    start_rollout(StartRolloutRequest) -> ModelsReply;
    promote_rollout(PromoteRolloutRequest) -> ModelsReply;
    roll_back(RollBackRequest) -> ModelsReply;
    list_loras(ListLorasRequest) -> ListLorasReply;
    remove_lora(RemoveLoraRequest) -> ListLorasReply;
}

/// Two pieces.
fn content() -> Vec<u8> {
    [vec![1; PIECE_BYTES as usize], vec![2; 9]].concat()
}

async fn client_of(node: &Node) -> Client {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::connect([listener.local_addr().unwrap().to_string()], Options::default());
    let service = ModelsServer::new(node.clone()).max_decoding_message_size(usize::MAX);
    let server = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    client.unwrap()
}

/// Adds a LoRA, on a spawned task. `on_sending` gets its file whenever sending has progressed.
async fn add(refusal: Option<Status>, on_sending: fn(&Path)) -> (Node, Result<(), UploadError>) {
    let node = Node::default();
    lock(&node.0).refusal = refusal.map(|status| (1, status));
    let client = client_of(&node).await;

    let adding = tokio::spawn(async move {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ink.safetensors");
        std::fs::write(&file, content()).unwrap();
        let on_progress = |progress: atelier_client::UploadProgress| {
            if progress.stage == UploadStage::Sending {
                on_sending(&file);
            }
        };
        client.add_lora("ink", &file, None, &Author::default(), on_progress).await
    });
    (node, adding.await.unwrap().map(drop))
}

#[tokio::test]
async fn a_new_cluster_is_judged_by_the_level_that_it_raises_itself_to() {
    let node = Node::default();
    lock(&node.0).replies_at_level_1 = 3;
    let error = client_of(&node).await.controlnets().await.unwrap_err().to_string();
    assert!(error.contains("the cluster is at level 8"), "{error}");
}

#[tokio::test]
async fn an_upload_waits_for_a_new_cluster_to_raise_its_level() {
    let (node, folder) = (Node::default(), tempfile::tempdir().unwrap());
    lock(&node.0).replies_at_level_1 = 3;
    let file = folder.path().join("ink.safetensors");
    std::fs::write(&file, content()).unwrap();

    let client = client_of(&node).await;
    client.add_lora("ink", &file, None, &Author::default(), |_| ()).await.unwrap();
    assert!(lock(&node.0).added.is_some());
}

#[tokio::test]
async fn an_interrupted_upload_resumes_with_the_missing_pieces() {
    for refusal in [Status::unavailable("stopping"), Status::not_found("not begun")] {
        let (node, added) = add(Some(refusal), |_| ()).await;
        added.unwrap();
        let store = lock(&node.0);
        assert_eq!(store.first_piece_requests, 1);
        assert!(store.pieces.values().cloned().collect::<Vec<_>>().concat() == content());
        let digest = blake3::hash(&content()).to_hex().to_string();
        assert_eq!(store.added, Some(wire::Blob { digest, bytes: PIECE_BYTES + 9 }));
    }
}

#[tokio::test]
async fn a_file_that_changes_is_named_and_not_registered() {
    let truncated = add(None, |file| std::fs::write(file, "shorter").unwrap()).await;
    let damaged = add(Some(Status::data_loss("wrong hash")), |_| ()).await;
    for (node, added) in [truncated, damaged] {
        let error = added.unwrap_err();
        assert!(matches!(error, UploadError::Changed { .. }), "{error}");
        assert!(error.to_string().contains("ink.safetensors"), "{error}");
        assert_eq!(lock(&node.0).added, None);
    }
}

#[tokio::test]
async fn a_full_disk_is_not_retried() {
    let (_, added) = add(Some(Status::resource_exhausted("1 MB is free")), |_| ()).await;
    assert!(matches!(added, Err(UploadError::Disk { message, .. }) if message == "1 MB is free"));
}

#[tokio::test]
async fn an_older_cluster_is_told_to_upgrade_and_gets_no_job_that_names_a_version() {
    let (_world, peers) = cluster(1);
    let client = Client::connect([&peers[0].address], Options::default()).unwrap();
    let job = JobRequest::new("a cat");
    let submitted = client.with_model_version("v1").submit_request(&job).await;
    for error in [client.models().await.unwrap_err(), submitted.unwrap_err()] {
        assert!(matches!(error, Error::Conflict { .. }), "{error}");
        assert!(error.to_string().contains("upgrade every node"), "{error}");
    }
}

#[test]
fn the_cli_checks_a_header_before_it_hashes_or_connects() {
    use super::commands::{code, run, stderr};

    let (_world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ink.safetensors");
    let lora =
        br#"{"a.lora_A.weight":{"dtype":"U8","shape":[4000000000],"data_offsets":[0,4000000000]}}"#;
    for (kind, length, header, cause) in [
        ("lora", 0, &b""[..], "not a safetensors file"),
        ("controlnet", 0, &b""[..], "not a safetensors file"),
        ("lora", 17 << 20, &b"{"[..], "its header has 17825792 bytes"),
        ("lora", lora.len() as u64, &lora[..], "it is truncated"),
        ("controlnet", lora.len() as u64, &lora[..], "it is truncated"),
    ] {
        std::fs::write(&path, [&length.to_le_bytes()[..], header].concat()).unwrap();
        std::fs::File::options().write(true).open(&path).unwrap().set_len(1 << 30).unwrap();
        let output = run(&peers[0], &[kind, "add", "ink", path.to_str().unwrap()]);
        let (code, error) = (code(&output), stderr(&output));
        assert!(code == 2 && error.contains(cause) && !error.contains("hashing"), "{error}");
    }
}
