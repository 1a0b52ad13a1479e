//! An erasure on the disks of three nodes, with copies that are late, corrupt or without owners.

use crate::support::*;
use atelier_artifacts::{Artifacts, DirectoryShelf, digest_of};
use atelier_cluster::liveness::LivenessTable;
use atelier_ports::Log;
use atelier_ports::blob_store::{Shelf, ShelfError};
use atelier_state::command::RaiseFeatures;
use atelier_state::erasure::{ErasureStep, Scope};
use atelier_state::file_names::NameFile;
use atelier_state::limits::FEATURES;
use atelier_state::pools::PoolChange;
use atelier_state::{Author, Command, Digest, JobId, NodeId, State};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

const PHOTO: Bytes = Bytes::from_static(b"a private photo");

#[tokio::test]
async fn a_repair_does_not_bring_back_a_file_that_its_node_has_erased() {
    let world = World::new().await;
    let photo = world.upload_with_an_unnoticed_copy().await;
    world.step(begin());
    world.nodes[0].clear(&world.state()).await;
    world.nodes[2].clear(&world.state()).await;

    assert_eq!(world.nodes[0].artifacts().replace_lost().await, Ok(0));

    assert_eq!(world.holders(photo), [2]);
}

#[tokio::test]
async fn a_node_that_repairs_another_nodes_file_passes_its_owners_on() {
    let world = World::new().await;
    let photo = world.upload_with_an_unnoticed_copy().await;
    world.nodes[0].disk.remove(photo).await.unwrap();

    assert_eq!(world.nodes[0].artifacts().replace_lost().await, Ok(1));

    assert_eq!(world.holders(photo), [2, 3]);
    assert_eq!(world.nodes[2].records(photo).await, world.nodes[1].records(photo).await);
}

#[tokio::test]
async fn an_unused_upload_is_not_copied_while_its_owners_cannot_be_read() {
    for source in [0, 1] {
        let world = World::new().await;
        let photo = world.upload_with_an_unnoticed_copy().await;
        world.nodes[1 - source].disk.remove(photo).await.unwrap();
        world.nodes[source].break_records(photo);

        let made = world.nodes[0].artifacts().replace_lost().await;

        assert_eq!((made, world.holders(photo)), (Ok(0), vec![source as u64 + 1]));
    }
}

#[tokio::test]
async fn a_needed_file_is_served_and_copied_although_its_owners_cannot_be_read() {
    let world = World::new().await;
    let photo = world.upload_with_an_unnoticed_copy().await;
    world.name("ada", photo);
    world.nodes[1].disk.remove(photo).await.unwrap();
    world.nodes[0].break_records(photo);

    assert_eq!(world.nodes[2].artifacts().fetch(photo).await.unwrap(), PHOTO);
    assert_eq!(world.nodes[0].artifacts().replace_lost().await, Ok(1));

    world.step(begin());
    for node in &world.nodes[1..] {
        node.clear(&world.state()).await;
    }
    assert_eq!(world.holders(photo), [1]);
}

#[tokio::test]
async fn a_copy_that_arrives_after_its_erasure_is_refused_but_a_new_upload_is_stored() {
    let world = World::new().await;
    let (sender, receiver) = (&world.nodes[0], &world.nodes[1]);
    let photo = sender.artifacts().keep_upload("ada", PHOTO).await.unwrap().digest;
    let records = sender.records(photo).await;
    world.erase().await;

    let late = receiver.artifacts().put_copy(photo, PHOTO, &records, None).await;
    assert!(late.unwrap_err().to_string().contains("erased"));
    assert_eq!(world.holders(photo), [] as [u64; 0]);

    sender.artifacts().keep_upload("ada", PHOTO).await.unwrap();
    assert_eq!(world.holders(photo).len(), 2);
}

#[tokio::test]
async fn a_finished_erasure_covers_the_purged_jobs_before_it_and_none_after_it() {
    let world = World::new().await;
    let (receiver, photo) = (world.nodes[0].artifacts(), digest_of(&PHOTO).await);
    // `YWRh` is the tenant in Base64.
    let purged_job = || [format!("job.{}.{}.YWRh", JobId(1), world.state().applied().0)];
    let earlier = purged_job();
    world.erase().await;
    world.cluster.apply(Command::Submit(submit(2)));

    assert!(receiver.put_copy(photo, PHOTO, &earlier, None).await.is_err());
    receiver.put_copy(photo, PHOTO, &purged_job(), None).await.unwrap();
}

#[tokio::test]
async fn a_finished_erasure_is_forgotten_after_30_minutes() {
    let world = World::new().await;
    let node = &world.nodes[0];
    let photo = node.artifacts().keep_upload("ada", PHOTO).await.unwrap().digest;
    let records = node.records(photo).await;
    world.erase().await;

    for (minutes, is_stored) in [(20, false), (10, true)] {
        tokio::time::pause();
        tokio::time::advance(Duration::from_mins(minutes)).await;
        tokio::time::resume();
        node.artifacts().sweep(&world.state(), &BTreeSet::new()).await.unwrap();

        let copy = node.artifacts().put_copy(photo, PHOTO, &records, None).await;
        assert_eq!(copy.is_ok(), is_stored, "{copy:?}");
    }
}

#[tokio::test]
async fn a_listed_file_without_owners_is_refused_unless_it_is_needed() {
    let world = World::new().await;
    let (receiver, photo) = (world.nodes[0].artifacts(), digest_of(&PHOTO).await);
    world.step(begin());
    world.step(ErasureStep::AddFiles(vec![photo]));

    let refusal = receiver.put_copy(photo, PHOTO, &[], None).await.unwrap_err();
    assert!(refusal.to_string().contains("erased"), "{refusal}");

    receiver.put("another file".into()).await.unwrap();
    receiver.keep_upload("bob", PHOTO).await.unwrap();

    world.name("bob", photo);
    receiver.put_copy(photo, PHOTO, &[], None).await.unwrap();
}

#[tokio::test]
async fn the_corrupt_copies_of_erased_files_are_deleted_and_no_others() {
    let world = World::new().await;
    let node = &world.nodes[0];
    let mut corrupt = Vec::new();
    for (tenant, text) in [("ada", "replaced"), ("ada", "not replaced"), ("bob", "another's")] {
        let file = node.artifacts().keep_upload(tenant, text.into()).await.unwrap().digest;
        fs::write(node.path(file), text.to_uppercase()).unwrap();
        match text {
            "replaced" => assert_eq!(node.artifacts().fetch(file).await.unwrap(), text),
            _ => assert!(node.artifacts().here(file).await.is_err()),
        }
        corrupt.push(node.path(file).with_extension("corrupt"));
    }
    assert!(corrupt.iter().all(|path| path.exists()));

    world.erase().await;

    assert_eq!(Vec::from_iter(corrupt.iter().map(|path| path.exists())), [false, false, true]);
}

#[tokio::test]
async fn a_node_has_cleared_an_erasure_only_once_its_deletions_are_flushed() {
    let world = World::new().await;
    let node = &world.nodes[0];
    node.artifacts().keep_upload("ada", PHOTO).await.unwrap();
    world.step(begin());

    node.clear(&world.state()).await;

    assert_eq!(node.disk.list().await, Ok(Vec::new()));
    assert!(!node.disk.has_unflushed_deletion.load(Ordering::SeqCst));
}

fn scope() -> Scope {
    Scope::new("ada", None)
}

fn begin() -> ErasureStep {
    ErasureStep::Begin(0, Author::default())
}

struct World {
    cluster: Arc<PerfectCluster>,
    nodes: Vec<Node>,
    _directory: tempfile::TempDir,
}

impl World {
    async fn new() -> World {
        let cluster = PerfectCluster::new(Leads::One(NodeId(1)));
        let (directory, mut nodes) = (tempfile::tempdir().unwrap(), Vec::new());
        for id in 1..=3 {
            let (listener, address) = listener().await;
            let folder = directory.path().join(id.to_string());
            let files = DirectoryShelf::open(&folder).unwrap();
            let disk = Arc::new(Disk { files, has_unflushed_deletion: false.into() });
            let (log, clock) = (cluster.log_at(id, &address), ScriptedClock::running(WALL_MS));
            let peer = TestPeer::with(log, clock, disk.clone(), LivenessTable::new(LEASE));
            peer.serve(listener);
            nodes.push(Node { peer, disk, folder });
        }
        cluster.apply(Command::RaiseFeatures(RaiseFeatures { level: FEATURES }));
        World { cluster, nodes, _directory: directory }
    }

    fn state(&self) -> State {
        self.nodes[0].peer.log.view().borrow().state.clone()
    }

    fn step(&self, step: ErasureStep) {
        self.cluster.apply(Command::erase(&scope(), step));
    }

    fn name(&self, tenant: &str, file: Digest) {
        let name = NameFile::new(tenant.into(), "input/a.png".into(), format!("{file}-a.png"), 1);
        self.cluster.apply(Command::pools(PoolChange::NameFile(name)));
    }

    async fn erase(&self) {
        self.step(begin());
        for node in &self.nodes {
            node.clear(&self.state()).await;
        }
        self.step(ErasureStep::Finish(self.state().cluster().erasures[&scope()].changed));
        assert!(self.state().cluster().erasures.is_empty());
    }

    /// Node 1 believes that it has the only copy, and node 2 has one too.
    async fn upload_with_an_unnoticed_copy(&self) -> Digest {
        let (first, others) = self.nodes.split_first().unwrap();
        others.iter().for_each(|node| fs::remove_dir(&node.folder).unwrap());
        let kept = first.artifacts().keep_upload("ada", PHOTO).await.unwrap();
        assert_eq!(kept.holders, [NodeId(1)]);
        others.iter().for_each(|node| fs::create_dir(&node.folder).unwrap());

        let records = first.records(kept.digest).await;
        others[0].artifacts().put_copy(kept.digest, PHOTO, &records, None).await.unwrap();
        kept.digest
    }

    fn holders(&self, file: Digest) -> Vec<u64> {
        let holders = (1..).zip(&self.nodes).filter(|(_, node)| node.path(file).exists());
        holders.map(|(id, _)| id).collect()
    }
}

struct Node {
    peer: Arc<TestPeer>,
    disk: Arc<Disk>,
    folder: PathBuf,
}

impl Node {
    fn artifacts(&self) -> &Artifacts {
        &self.peer.artifacts
    }

    fn path(&self, file: Digest) -> PathBuf {
        self.folder.join(file.to_string())
    }

    async fn records(&self, file: Digest) -> Vec<String> {
        Vec::from_iter(self.disk.owners(file).await.unwrap())
    }

    /// Puts a file in place of the folder of a file's owners, so that listing them fails.
    fn break_records(&self, file: Digest) {
        let folder = self.folder.with_added_extension("owners").join(file.to_string());
        fs::remove_dir_all(&folder).unwrap();
        fs::write(folder, "").unwrap();
    }

    /// Makes its files old enough to be erased, and sweeps.
    async fn clear(&self, state: &State) {
        for entry in fs::read_dir(&self.folder).unwrap() {
            let file = fs::File::options().write(true).open(entry.unwrap().path()).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(60)).unwrap();
        }
        let sweep = self.artifacts().sweep(state, &[scope()].into()).await.unwrap();
        assert_eq!(sweep.waiting, BTreeSet::new());
    }
}

/// A directory that notes whether a power loss could bring a file back.
struct Disk {
    files: DirectoryShelf,
    has_unflushed_deletion: AtomicBool,
}

type Reply<'a, T> = BoxFuture<'a, Result<T, ShelfError>>;

impl Shelf for Disk {
    fn put(&self, digest: Digest, bytes: Bytes) -> Reply<'_, ()> {
        self.files.put(digest, bytes)
    }

    fn get(&self, digest: Digest) -> Reply<'_, Option<Bytes>> {
        self.files.get(digest)
    }

    fn length(&self, digest: Digest) -> Reply<'_, Option<u64>> {
        self.files.length(digest)
    }

    fn list(&self) -> Reply<'_, Vec<(Digest, Duration)>> {
        self.files.list()
    }

    fn list_corrupt(&self) -> Reply<'_, BTreeSet<Digest>> {
        self.files.list_corrupt()
    }

    fn remove(&self, digest: Digest) -> Reply<'_, ()> {
        self.has_unflushed_deletion.store(true, Ordering::SeqCst);
        self.files.remove(digest)
    }

    fn flush_deletions(&self) -> Reply<'_, ()> {
        self.has_unflushed_deletion.store(false, Ordering::SeqCst);
        self.files.flush_deletions()
    }

    fn owners(&self, digest: Digest) -> Reply<'_, BTreeSet<String>> {
        self.files.owners(digest)
    }

    fn set_owners(&self, digest: Digest, owners: BTreeSet<String>) -> Reply<'_, ()> {
        self.files.set_owners(digest, owners)
    }
}
