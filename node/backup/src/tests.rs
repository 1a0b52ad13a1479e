//! What is copied, what is kept, what is refused, and that a node goes on from it.

mod costs;
pub(crate) mod pools;

use super::*;
use atelier_artifacts::{ArtifactParts, ArtifactSettings};
use atelier_net::channel_pool::Lines;
use atelier_net::system::TonicDial;
use atelier_ports::blob_store::{MemoryShelf, Shelf};
use atelier_ports::testing::{Counting, MemoryLog, StillClock};
use atelier_ports::{Log, Store};
use atelier_raft::{RaftNode, RaftOptions};
use atelier_state::auth::{ApiKey, Role};
use atelier_state::cluster::ClusterChange;
use atelier_state::command::Forget;
use atelier_state::fleet::{Admission, Enrollment, FleetChange, WorkerKey};
use atelier_state::{
    ArtifactRef, Assign, Command, Complete, Digest, JobId, NodeId, Phase, RegisterNode, Reply,
    Submit,
};
use atelier_state::{RaiseFeatures, features};
use atelier_storage::SledStore;
use std::collections::BTreeSet;
use std::fs;
use tempfile::TempDir;

pub(crate) struct World {
    pub(crate) log: Arc<MemoryLog>,
    pub(crate) shelf: MemoryShelf,
    pub(crate) backups: Arc<Backups>,
    pub(crate) directory: Arc<TempDir>,
}

/// A node that keeps two backups.
pub(crate) fn world() -> World {
    let world = world_in(Arc::new(tempfile::tempdir().expect("a temporary directory")));
    world.identify(1, false);
    world
}

/// A node of a new cluster, which has no id yet.
pub(crate) fn world_in(directory: Arc<TempDir>) -> World {
    let (log, clock) = (Arc::new(MemoryLog::led_by_itself()), Arc::new(StillClock));
    let shelf = MemoryShelf::new(clock.clone());
    let parts = ArtifactParts {
        shelf: Arc::new(shelf.clone()),
        lines: Arc::new(Lines::new(Arc::new(TonicDial))),
        status: log.status(),
        view: log.view(),
        clock: clock.clone(),
    };
    let settings =
        ArtifactSettings { unnamed_kept: Duration::ZERO, ..ArtifactSettings::new("test") };
    let parts = BackupParts {
        artifacts: Arc::new(Artifacts::new(parts, settings)),
        status: log.status(),
        view: log.view(),
        clock,
        told: Arc::new(|_| ()),
    };
    let settings = BackupSettings {
        directory: directory.path().into(),
        every_s: 60,
        keep: 2,
        ..Default::default()
    };
    let backups = Arc::new(Backups::new(parts, settings, "test".to_owned()));
    log.apply(&[Command::RegisterNode(RegisterNode {
        node: NodeId(1),
        address: "http://127.0.0.1:7861".to_owned(),
        incarnation: 1,
        slots: 9,
        class: String::new(),
        model: "toy".to_owned(),
        witness: false,
        serves: None,
    })]);
    World { log, shelf, backups, directory }
}

impl World {
    pub(crate) fn raise(&self, level: u32) {
        self.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
    }

    pub(crate) fn identify(&self, id: u64, is_upgraded: bool) {
        self.raise(features::CLUSTER_ID);
        self.log.apply(&[Command::ChangeCluster(ClusterChange::Identify { id, is_upgraded })]);
    }

    /// Has a job drawn, whose result is some text.
    pub(crate) async fn draw(&self, job: u128, text: &'static str) -> Digest {
        let digest = Digest(*blake3::hash(text.as_bytes()).as_bytes());
        self.shelf.put(digest, text.into()).await.expect("memory takes it");
        let token = self.lease(job);
        let media_type = "image/png".to_owned();
        let result = ArtifactRef { digest, bytes: 1, media_type, holders: vec![NodeId(1)] };
        let job = JobId(job);
        let done =
            Complete { job, token, artifacts: vec![result], finished_ms: 1, warnings: Vec::new() };
        assert_eq!(self.log.apply(&[Command::Complete(done)]).replies, [Reply::Done]);
        digest
    }

    /// Pauses a backup of eight images once it has begun, purges their jobs, and collects.
    pub(crate) async fn purge_during<T>(
        &self,
        backup: impl Future<Output = T>,
        has_begun: impl Fn() -> bool,
    ) -> T {
        for (job, text) in (1..).zip(["a", "b", "c", "d", "e", "f", "g", "h"]) {
            self.draw(job, text).await;
        }
        let mut backup = std::pin::pin!(backup);
        while !has_begun() {
            assert!(futures_util::FutureExt::now_or_never(&mut backup).is_none(), "it has ended");
            tokio::task::yield_now().await;
        }
        self.log.apply(&[Command::Forget(Forget { jobs: (1..=8).map(JobId).collect() })]);
        let artifacts = &self.backups.parts.artifacts;
        let early = artifacts.collect().await.expect("collected");
        let made = backup.await;
        assert_eq!(early + artifacts.collect().await.expect("collected"), 8, "none stays pinned");
        made
    }

    fn lease(&self, job: u128) -> atelier_state::FencingToken {
        let submit = Submit {
            tenant: "t".into(),
            priority: 0,
            submitted_ms: 1,
            attempts_max: 1,
            ..Submit::new(JobId(job), "text_to_image/v1", Default::default())
        };
        self.log.apply(&[Command::Submit(submit)]);
        let assign = Assign { job: JobId(job), node: NodeId(1), incarnation: 1 };
        match self.log.apply(&[Command::Assign(assign)]).replies.remove(0) {
            Reply::Assigned { token } => token,
            other => panic!("expected a lease, got {other:?}"),
        }
    }

    async fn back_up(&self) -> Made {
        self.backups.make().await.expect("it is backed up")
    }

    fn pictures(&self) -> BTreeSet<String> {
        let pictures = fs::read_dir(self.directory.path().join("test-node-1/pictures"));
        let names = pictures.expect("it is there").map(|entry| entry.expect("listed").file_name());
        names.map(|name| name.to_string_lossy().into_owned()).collect()
    }
}

#[tokio::test]
async fn only_new_pictures_are_copied_and_what_no_kept_backup_names_goes() {
    let world = world();
    let first = world.draw(1, "one").await;
    assert_eq!(world.back_up().await.missing, 0);
    // Whoever asked for it again would miss it now.
    world.shelf.remove(first).await.expect("removed");
    let second = world.draw(2, "two").await;
    let made = world.back_up().await;
    assert_eq!((made.pictures, made.missing), (2, 0));
    world.log.apply(&[Command::Forget(Forget { jobs: vec![JobId(1)] })]);
    assert_eq!(world.back_up().await.pictures, 1);
    assert_eq!(world.pictures(), [first, second].map(|it| it.to_string()).into(), "one is kept");
    world.log.apply(&[Command::Mark]);
    world.back_up().await;
    assert_eq!(world.pictures(), [second.to_string()].into());
    let place = world.directory.path().join("test-node-1");
    assert_eq!(
        fs::read_dir(place).expect("it is there").count(),
        2 + 3,
        "two, their summaries, the images and the id"
    );
}

#[tokio::test]
async fn images_that_are_purged_and_collected_during_a_backup_are_in_it() {
    let world = world();
    let folder = world.directory.path().join("test-node-1");
    let made = world.purge_during(world.back_up(), || folder.exists()).await;
    assert_eq!((made.pictures, made.missing), (8, 0));
}

#[tokio::test]
async fn a_new_cluster_with_the_same_name_leaves_the_backups_of_the_lost_one() {
    let lost = world();
    let image = lost.draw(1, "one").await;
    let real = lost.back_up().await.place;
    let empty = world_in(lost.directory.clone());
    empty.identify(2, false);
    for _ in 0..20 {
        empty.log.apply(&[Command::Mark]);
        empty.back_up().await;
    }
    assert_eq!(lost.pictures(), [image.to_string()].into());
    assert_eq!(empty.backups.list().await.expect("listed").len(), 2);
    empty.backups.refresh().await.expect("readable");
    assert_eq!(empty.backups.notices().other_clusters[0].place, real.display().to_string());
    let folder = lost.directory.path().join("test-node-1");
    let refused = Backup::open(&folder, "test").err().expect("ambiguous").to_string();
    assert!(refused.contains(&format!("\n  {}\n", real.display())), "{refused}");
    find_in(lost.directory.path(), "test", None).expect_err("ambiguous");
    assert_eq!(Backup::open(&real, "test").expect("named").state.terminal_count(), 1);
}

#[tokio::test]
async fn an_upgraded_cluster_prunes_its_earlier_backups_and_a_new_one_does_not() {
    let old = world_in(Arc::new(tempfile::tempdir().expect("a temporary directory")));
    old.raise(features::CLUSTER_ID - 1);
    let (first, new) = (old.back_up().await.place, world_in(old.directory.clone()));
    old.identify(1, true);
    new.identify(2, false);
    for (world, is_kept) in [(new, true), (old, false)] {
        for _ in 0..2 {
            world.log.apply(&[Command::Mark]);
            world.back_up().await;
        }
        assert_eq!(first.exists(), is_kept);
    }
}

#[tokio::test]
async fn incomplete_backups_do_not_count_and_are_not_restored_by_default() {
    let world = world();
    world.draw(1, "one").await;
    let whole = world.back_up().await.place;
    let lost = world.draw(2, "two").await;
    world.shelf.remove(lost).await.expect("removed");
    for _ in 0..3 {
        world.log.apply(&[Command::Mark]);
        assert_eq!(world.back_up().await.missing, 1);
    }
    let backup = Backup::read(whole.parent().expect("a folder")).expect("readable");
    assert_eq!(backup.path, whole);
    assert!(backup.notes()[0].contains("lacks 1 of 2 images"), "{:?}", backup.notes());
}

#[tokio::test]
async fn the_folder_of_a_replaced_node_names_the_newer_backup() {
    let world = world();
    let old = world.back_up().await.place;
    world.log.status.send_modify(|status| status.node = NodeId(131));
    world.log.apply(&[Command::Mark]);
    let new = world.back_up().await.place;
    let backup = Backup::read(old.parent().expect("a folder")).expect("readable");
    assert_eq!(
        backup.notes(),
        [format!("a newer backup was skipped (complete): {}", new.display())]
    );
}

#[tokio::test]
async fn a_backup_that_lacks_a_lora_does_not_count() {
    let world = world();
    let whole = world.back_up().await.place;
    for _ in 0..3 {
        world.log.apply(&[Command::Mark]);
        directory::note_loras(&world.back_up().await.place, true).expect("noted");
    }
    assert_eq!(Backup::read(whole.parent().expect("a folder")).expect("readable").path, whole);
}

#[tokio::test]
async fn a_flipped_byte_and_a_cut_are_refused_by_name() {
    let world = world();
    world.draw(1, "one").await;
    let path = world.back_up().await.place;
    let whole = fs::read(&path).expect("it is there");
    let check = |bytes: &[u8], what: &str| {
        fs::write(&path, bytes).expect("written");
        let refused = Backup::open(&path, "test").err().expect(what).to_string();
        assert!(refused.starts_with(&format!("{} is damaged", path.display())), "{refused}");
    };
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x10;
        check(&bytes, &format!("byte {at} of {}", whole.len()));
    }
    check(&whole[..whole.len() - 1], "a cut");
    fs::write(&path, &whole).expect("written");
    assert_eq!(Backup::open(&path, "test@1-9").expect("whole").head.pictures.len(), 1);
    let other = Backup::open(&path, "other").err().expect("it is of another cluster").to_string();
    assert!(other.contains("is a backup of cluster `test`"), "{other}");
}

#[tokio::test]
async fn pictures_that_are_damaged_and_that_are_missing_are_told_before_they_are_needed() {
    let world = world();
    let [whole, damaged, missing] =
        [world.draw(1, "one").await, world.draw(2, "two").await, world.draw(3, "three").await];
    let path = world.back_up().await.place;
    let pictures = path.with_file_name("pictures");
    fs::write(pictures.join(damaged.to_string()), "tow").expect("written");
    fs::remove_file(pictures.join(missing.to_string())).expect("removed");
    let found = Backup::open(&path, "test").expect("the rest is whole").check().await;
    let found = found.expect("a directory is readable").pictures;
    assert_eq!(found, Pictures { whole: 1, damaged: vec![damaged], missing: vec![missing] });
    assert!(pictures.join(whole.to_string()).exists());
}

#[tokio::test]
async fn legacy_check_pictures_counts_the_images() {
    let world = world();
    world.draw(1, "one").await;
    let backup = Backup::open(&world.back_up().await.place, "test").expect("whole");
    assert_eq!(backup.check_pictures().await, Pictures { whole: 1, ..Pictures::default() });
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_made_by_itself_once_the_peer_has_settled() {
    let (world, begun) = (world(), tokio::time::Instant::now());
    let running = tokio::spawn(world.backups.clone().run(CancellationToken::new()));
    while world.backups.standing().0.newest_ms == 0 {
        assert!(begun.elapsed() < 2 * SETTLE, "nobody makes any");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!(begun.elapsed() >= SETTLE);
    running.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_asks_is_told_where_it_lies_or_what_is_wrong() {
    let world = world();
    let (shutdown, backups) = (CancellationToken::new(), world.backups.clone());
    let running = tokio::spawn(backups.clone().run(shutdown.clone()));
    let made = backups.back_up().await.expect("it is backed up");
    assert!(made.place.is_file(), "{made:?}");
    let (standing, is_late) = backups.standing();
    assert_eq!((standing.newest_ms, standing.failed, is_late), (made.made_ms, None, false));
    assert_eq!((made.missing, standing.missing), (0, 0));
    let lost = world.draw(1, "one").await;
    world.shelf.remove(lost).await.expect("removed");
    let made = backups.back_up().await.expect("it is backed up all the same");
    assert_eq!((made.missing, backups.standing().0.missing), (1, 1));
    fs::remove_dir_all(world.directory.path()).expect("as if it were not mounted");
    let why = backups.back_up().await.expect_err("there is no directory");
    assert!(why.contains("create it, or mount its storage"), "{why}");
    assert_eq!(backups.standing().0.failed, Some(why));
    shutdown.cancel();
    running.await.expect("it ends");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_from_before_the_id_is_restored_with_the_id_of_its_cluster() {
    let world = world_in(Arc::new(tempfile::tempdir().expect("a temporary directory")));
    world.raise(features::CLUSTER_ID - 1);
    let running = tokio::spawn(world.backups.clone().run(CancellationToken::new()));
    let earlier = world.backups.back_up().await.expect("it is backed up").place;
    world.identify(3, true);
    while world.backups.list().await.expect("listed").len() < 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    running.abort();

    let data = tempfile::tempdir().expect("a temporary directory");
    let address = "http://127.0.0.1:7861".to_owned();
    let target = RestoreTarget { data: data.path().into(), node: None, address };
    let backup = Backup::open(&earlier, "test").expect("whole");
    let restored = restore_to(&backup, &target, 1, [0; 4]).await.expect("restored");

    let options = RaftOptions::new(NodeId(1), restored.cluster, target.address);
    let store: Arc<dyn Store> = Arc::new(SledStore::open(data.path()).expect("it opens"));
    let node = RaftNode::start(options, store, Arc::new(TonicDial), &Counting::default()).await;
    let node = node.expect("it starts");
    let has_id = |view: &View| view.state.cluster().id != 0;
    assert_eq!(node.view().wait_for(has_id).await.expect("it runs").state.cluster().id, 3);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_goes_on_alone_from_a_backup_and_draws_what_was_being_drawn() {
    let world = world();
    let picture = world.draw(1, "one").await;
    world.lease(2);
    let backup = Backup::open(&world.back_up().await.place, "test").expect("whole");
    let data = tempfile::tempdir().expect("a temporary directory");
    let address = "http://127.0.0.1:7861".to_owned();
    let target = RestoreTarget { data: data.path().into(), node: Some(NodeId(5)), address };
    fs::create_dir_all(data.path().join("cache/driver")).expect("an engine's, which may stay");
    let restored = restore_to(&backup, &target, 1, [0, 0, 0, 9]).await.expect("restored");
    assert_eq!(restored.cluster, "test@1-00000009");
    assert_eq!(restored.contents.pictures, Pictures { whole: 1, ..Pictures::default() });
    check_whole(&target.data).expect("nothing of the restoration is left");
    let again = restore_to(&backup, &target, 1, [0; 4]).await.expect_err("it is full").to_string();
    assert!(again.contains("is not empty"), "{again}");

    let options = RaftOptions::new(NodeId(5), restored.cluster, target.address);
    let store: Arc<dyn Store> = Arc::new(SledStore::open(data.path()).expect("it opens"));
    let entropy = Counting::default();
    let node = RaftNode::start(options, store, Arc::new(TonicDial), &entropy).await;
    let node = node.expect("it starts");
    let mut view = node.view();
    let waits = |view: &View| view.state.job(JobId(2)).is_some_and(|it| it.phase == Phase::Queued);
    let state = view.wait_for(waits).await.expect("the lease is given back").state.clone();
    let done = &state.job(JobId(1)).expect("it is remembered").artifacts[0];
    assert_eq!((done.digest, done.holders.as_slice()), (picture, &[NodeId(5)][..]));
    assert!(state.node(NodeId(1)).is_none(), "who is gone has no place");
    assert_eq!(node.status().borrow().voters, [NodeId(5)].into());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_with_new_keys_drops_the_worker_keys_and_their_workers() {
    let world = world();
    world.raise(features::WORKER_CLIENTS);
    let key = WorkerKey::new(7, "rented".to_owned(), 1, 0, Digest([7; 32]));
    let worker = Enrollment::new(Admission::new(Some(7), [0; 32]), 1, "gpu".into(), String::new());
    let changes = [FleetChange::CreateKey(key, Default::default()), FleetChange::Enroll(worker)];
    world.log.apply(&changes.map(Command::ChangeFleet));
    let mut backup = Backup::open(&world.back_up().await.place, "test").expect("whole");
    assert_eq!(backup.state.fleet().admissions.len(), 1);
    let (name, tenant, hash) = ("admin".to_owned(), String::new(), Digest([1; 32]));
    let key = ApiKey { id: 1, name, role: Role::Admin, tenant, created_ms: 1, expires_ms: 0, hash };
    backup.replace_keys(key, true).expect("the state is sound");

    let data = tempfile::tempdir().expect("a temporary directory");
    let address = "http://127.0.0.1:7861".to_owned();
    let target = RestoreTarget { data: data.path().into(), node: None, address };
    let restored = restore_to(&backup, &target, 1, [0; 4]).await.expect("restored");
    let options = RaftOptions::new(NodeId(1), restored.cluster, target.address);
    let store: Arc<dyn Store> = Arc::new(SledStore::open(data.path()).expect("it opens"));
    let entropy = Counting::default();
    let node = RaftNode::start(options, store, Arc::new(TonicDial), &entropy).await;
    let node = node.expect("it starts");
    let mut view = node.view();
    let is_done = |view: &View| view.state.features() > 1 && view.state.nodes().count() == 1;
    let state = view.wait_for(is_done).await.expect("the worker is removed").state.clone();
    assert!(state.fleet().keys.is_empty() && state.fleet().admissions.is_empty());
    assert!(state.trail().all(|it| !it.act.starts_with("remove")), "workers leave unrecorded");
    node.shutdown().await;
}
