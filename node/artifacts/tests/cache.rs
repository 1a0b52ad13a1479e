//! The local store as a cache in front of the bucket.

#![allow(clippy::unwrap_used)]

use atelier_artifacts::{
    ArtifactParts, ArtifactSettings, Artifacts, CacheUsage, DirectoryShelf, FetchError, digest_of,
};
use atelier_net::channel_pool::Lines;
use atelier_net::system::TonicDial;
use atelier_ports::RaftStatus;
use atelier_ports::blob_store::{MemoryShelf, Shelf, ShelfError};
use atelier_ports::blobs::{BlobStore, MemoryBlobs};
use atelier_ports::testing::{TickingClock, TokioClock};
use atelier_ports::view::View;
use atelier_state::command::{Assign, Complete, RaiseFeatures, RegisterNode, SetArchive, Submit};
use atelier_state::job::ArtifactRef;
use atelier_state::registry::{Blob, Manifest, RegistryChange};
use atelier_state::{Archive, Command, Digest, JobId, LogIndex, NodeId, Reply, features};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const NODE: NodeId = NodeId(1);

/// One node whose store is full with three images.
struct Node {
    artifacts: Arc<Artifacts>,
    parts: ArtifactParts,
    blobs: MemoryBlobs,
    view: watch::Sender<View>,
}

impl Node {
    fn new() -> Node {
        Node::with_status(RaftStatus { node: NODE, ..RaftStatus::default() })
    }

    fn with_status(status: RaftStatus) -> Node {
        let (view, blobs) = (watch::Sender::new(View::default()), MemoryBlobs::default());
        let parts = ArtifactParts {
            // No two images have the same age.
            shelf: Arc::new(MemoryShelf::new(TickingClock::new(Duration::from_millis(1)))),
            lines: Arc::new(Lines::new(Arc::new(TonicDial))),
            status: watch::channel(status).1,
            view: view.subscribe(),
            clock: Arc::new(TokioClock(tokio::time::Instant::now())),
        };
        let artifacts = Arc::new(open(&parts).with_bucket(Some(Arc::new(blobs.clone()))));
        let node = Node { artifacts, parts, blobs, view };
        node.apply(&Command::RaiseFeatures(RaiseFeatures { level: features::ARCHIVE }));
        node.apply(&Command::RegisterNode(RegisterNode {
            node: NODE,
            address: "http://127.0.0.1:1".to_owned(),
            incarnation: 1,
            slots: 1,
            class: String::new(),
            model: String::new(),
            witness: false,
            serves: None,
        }));
        node
    }

    fn apply(&self, command: &Command) -> Reply {
        let mut view = self.view.borrow().clone();
        let reply = view.state.apply(LogIndex(view.state.applied().0 + 1), command);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        self.view.send_replace(view);
        reply
    }

    /// Runs a kept job, and returns its image's digest.
    async fn generate(&self, number: u8) -> Digest {
        self.generate_as(JobId(number.into()), image(number)).await
    }

    async fn generate_as(&self, job: JobId, image: Bytes) -> Digest {
        let digest = self.artifacts.put(image).await.unwrap();
        self.apply(&Command::Submit(submit(job)));
        let assigned = self.apply(&Command::Assign(Assign { job, node: NODE, incarnation: 1 }));
        let Reply::Assigned { token } = assigned else { panic!("{assigned:?}") };
        let (media_type, warnings) = ("image/png".to_owned(), Vec::new());
        let artifacts = vec![ArtifactRef { digest, bytes: 100, media_type, holders: vec![NODE] }];
        self.apply(&Command::Complete(Complete {
            job,
            token,
            artifacts,
            warnings,
            finished_ms: 2,
        }));
        digest
    }

    async fn archive(&self, number: u8, digest: Digest) {
        let (job, object) = (JobId(number.into()), format!("results/a/{number}/0.png"));
        self.blobs.put(&object, image(number)).await.unwrap();
        let entry = json!({ "object": object, "job": job.to_string(), "tenant": "a" }).to_string();
        self.blobs.put(&format!("index/images/{digest}"), entry.into()).await.unwrap();
        self.apply(&Command::SetArchive(SetArchive { job, archive: Archive::Archived }));
    }
}

fn open(parts: &ArtifactParts) -> Artifacts {
    let settings = ArtifactSettings { bytes_max: Some(300), ..ArtifactSettings::new("test") };
    Artifacts::new(parts.clone(), settings)
}

fn image(number: u8) -> Bytes {
    vec![number; 100].into()
}

fn submit(job: JobId) -> Submit {
    Submit {
        job,
        tenant: "a".into(),
        idempotency_key: None,
        priority: 1,
        kind: "test".into(),
        parameters: Bytes::new(),
        traceparent: String::new(),
        tracestate: String::new(),
        submitted_ms: 1,
        attempts_max: 1,
        deadline_ms: 0,
        max_runtime_s: 0,
        cost: 1,
        retry_of: None,
        model: None,
        warnings: Vec::new(),
        keep: true,
        queue: None,
    }
}

fn usage(bytes: u64, is_full: bool) -> Option<CacheUsage> {
    Some(CacheUsage { bytes, bytes_max: 300, is_full })
}

#[tokio::test]
async fn a_full_store_evicts_only_archived_images_oldest_first() {
    let node = Node::new();
    let mut digests = Vec::new();
    for number in 1..=3 {
        digests.push(node.generate(number).await);
    }
    assert_eq!((node.artifacts.evict().await, node.artifacts.usage()), (Ok(0), usage(300, true)));
    node.archive(3, digests[2]).await;
    node.archive(2, digests[1]).await;

    let without_bucket = open(&node.parts);
    assert_eq!((without_bucket.evict().await, without_bucket.usage()), (Ok(0), usage(300, true)));
    assert_eq!((node.artifacts.evict().await, node.artifacts.usage()), (Ok(1), usage(200, false)));
    assert_eq!(node.artifacts.here(digests[1]).await, Ok(None));
    assert_eq!(node.artifacts.fetch(digests[1]).await, Ok(image(2)));
    assert_eq!(node.artifacts.entrust(&BTreeSet::new()).await, Ok(1), "only job 1 needs a copy");
}

#[tokio::test]
async fn reaching_the_limit_starts_an_eviction_that_spares_fresh_uploads() {
    let (node, stop) = (Node::new(), CancellationToken::new());
    let collector = tokio::spawn(node.artifacts.clone().run_collector(stop.clone()));
    let upload = node.artifacts.put(image(9)).await.unwrap();
    let archived = node.generate(1).await;
    node.archive(1, archived).await;
    tokio::task::yield_now().await;
    node.generate(2).await;
    let evicted = async {
        while node.artifacts.usage() != usage(200, false) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), evicted).await.unwrap();
    assert_eq!(node.artifacts.here(archived).await, Ok(None));
    assert_eq!(node.artifacts.here(upload).await, Ok(Some(image(9))));
    stop.cancel();
    collector.await.unwrap();
}

#[tokio::test]
async fn a_damaged_archived_image_is_never_served_and_the_error_names_no_tenant() {
    let node = Node::new();
    let digest = node.generate(1).await;
    assert_eq!(
        node.artifacts.fetch_archived_of(digest, None).await,
        Err(FetchError::NotFound(digest))
    );
    node.archive(1, digest).await;
    assert_eq!(node.artifacts.fetch_archived_of(digest, None).await.unwrap().tenant, "a");
    node.blobs.put("results/a/1/0.png", image(2)).await.unwrap();
    let error = node.artifacts.fetch_archived_of(digest, None).await.unwrap_err().to_string();
    assert!(error.contains("damaged") && !error.contains("results/"), "{error}");
}

#[tokio::test]
async fn legacy_fetch_archived_finds_the_image_of_any_tenant() {
    let node = Node::new();
    let digest = node.generate(1).await;
    node.archive(1, digest).await;
    assert_eq!(node.artifacts.fetch_archived(digest).await.unwrap().tenant, "a");
}

#[tokio::test(start_paused = true)]
async fn between_surveys_the_leader_checks_only_what_was_unsafe() {
    let (leader, addresses) = (Some(NODE), [(NODE, String::new())].into());
    let status =
        RaftStatus { node: NODE, leader, is_leader: true, addresses, ..Default::default() };
    let node = Node::with_status(status);
    let (first, second) = (node.generate(1).await, node.generate(2).await);
    node.parts.shelf.remove(first).await.unwrap();
    tokio::spawn(node.artifacts.clone().run_collector(CancellationToken::new()));
    let missing_after = async |seconds| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        node.artifacts.last_report().unwrap().missing
    };
    assert_eq!(missing_after(5).await, 1);

    node.parts.shelf.remove(second).await.unwrap();
    assert_eq!(missing_after(60).await, 1, "a safe image was checked again");
    node.parts.shelf.put(first, image(1)).await.unwrap();
    assert_eq!(missing_after(15).await, 0);
    assert_eq!(missing_after(300).await, 1);
}

#[tokio::test(start_paused = true)]
async fn an_image_stays_missing_when_one_of_the_jobs_that_share_it_is_deleted() {
    let (leader, addresses) = (Some(NODE), [(NODE, String::new())].into());
    let status =
        RaftStatus { node: NODE, leader, is_leader: true, addresses, ..Default::default() };
    let node = Node::with_status(status);
    node.apply(&Command::RaiseFeatures(RaiseFeatures { level: features::RECORDED_FACTS }));
    node.generate_as(JobId(1), image(1)).await;
    node.parts.shelf.remove(node.generate_as(JobId(2), image(1)).await).await.unwrap();
    tokio::spawn(node.artifacts.clone().run_collector(CancellationToken::new()));
    tokio::time::sleep(Duration::from_secs(5)).await;

    let accepted = node.view.borrow().state.job(JobId(1)).unwrap().accepted;
    node.apply(&Command::SetArchive(SetArchive { job: JobId(1), archive: Archive::NotKept }));
    node.apply(&Command::Delete(vec![(JobId(1), accepted)]));
    tokio::time::sleep(Duration::from_secs(30)).await;

    assert_eq!(node.artifacts.last_report().unwrap().missing, 1);
}

#[tokio::test]
async fn a_file_that_is_damaged_before_its_first_read_is_not_served() {
    let directory = tempfile::tempdir().unwrap();
    let shelf = DirectoryShelf::open(directory.path()).unwrap();
    let digest = digest_of(&image(1)).await;
    shelf.put(digest, image(1)).await.unwrap();
    shelf.note_hashed(digest, image(1));

    std::fs::write(directory.path().join(digest.to_string()), image(2)).unwrap();

    assert!(matches!(shelf.get(digest).await, Err(ShelfError::Corrupt(_))));
}

#[tokio::test]
async fn a_backup_pins_the_files_of_a_model_version_that_is_removed_meanwhile() {
    let (node, file) = (Node::new(), Blob { digest: Digest([1; 32]), bytes: 100 });
    let manifest = Manifest::new("z-image", [("vae/weights".to_owned(), file)]).unwrap();
    let add = RegistryChange::Add { name: "v1".to_owned(), manifest, activates: false };
    node.apply(&Command::registry(add, 1));
    let files = BTreeSet::from([file.digest]);

    let pin = node.artifacts.pin().await;
    node.apply(&Command::registry(RegistryChange::Remove("v1".to_owned()), 2));

    assert_eq!(node.artifacts.pinned(&files).await, files);
    drop(pin);
    assert_eq!(node.artifacts.pinned(&files).await, [].into());
}

/// A disk that has a fixed amount of free space.
struct Disk {
    shelf: Arc<dyn Shelf>,
    free_bytes: u64,
    total_bytes: u64,
}

impl Shelf for Disk {
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.shelf.put(digest, bytes)
    }

    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>> {
        self.shelf.get(digest)
    }

    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>> {
        self.shelf.length(digest)
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>> {
        self.shelf.list()
    }

    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.shelf.remove(digest)
    }

    fn space(&self) -> BoxFuture<'_, Option<(u64, u64)>> {
        Box::pin(async { Some((self.free_bytes, self.total_bytes)) })
    }
}

#[tokio::test]
async fn no_image_is_stored_in_the_space_that_is_reserved_for_the_log() {
    for (total_bytes, reserve) in [(100 << 20, 25 << 20), (100 << 30, 512 << 20)] {
        let mut parts = Node::new().parts;
        parts.shelf = Arc::new(Disk { shelf: parts.shelf, free_bytes: reserve + 99, total_bytes });
        let artifacts = open(&parts);

        let refusal = artifacts.put(image(1)).await.unwrap_err().to_string();
        assert!(refusal.contains("reserved for the log"), "{refusal}");
        artifacts.keep(image(1)).await.unwrap_err();
        artifacts.keep_upload("a", image(1)).await.unwrap_err();
        assert_eq!(parts.shelf.list().await.unwrap(), []);

        artifacts.put(image(1).slice(..99)).await.unwrap();
    }
}
