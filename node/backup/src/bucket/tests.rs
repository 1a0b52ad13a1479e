//! The schedule, retention, failures and restores of backups in a bucket.

mod old_layout;
mod overlap;
mod ownership;
mod restore;
mod reuse;

use super::*;
use crate::tests::{World, world};
use crate::{Backup, Preference, RestoreError, Selected};
use atelier_ports::blob_store::Shelf;
use atelier_ports::blobs::{BlobFault, Listed, MemoryBlobs};
use atelier_ports::testing::{StillClock, TokioClock};
use atelier_ports::{Clock, Log, RaftStatus};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};

const DAY_MS: i64 = 86_400_000;

/// A bucket that accepts a number of writes and deletes, and records the puts.
pub(crate) struct Bucket {
    objects: MemoryBlobs,
    pub(crate) writes_left: AtomicI64,
    puts: Mutex<Vec<String>>,
    pub(crate) media_types: Mutex<Vec<(String, &'static str)>>,
    objects_listed: AtomicI64,
    image_reads_left: AtomicI64,
    /// So many puts lose their first byte.
    pub(crate) lossy_puts: AtomicI64,
    /// So many copies succeed. Each later one leaves an empty object, fails, and counts below 0.
    copies_left: AtomicI64,
    /// The bytes of all puts and gets.
    bytes_moved: AtomicI64,
    /// The names whose tag stays the same when their content changes.
    frozen_tags: Mutex<BTreeMap<String, String>>,
}

impl Bucket {
    pub(crate) fn new() -> Bucket {
        let (objects, puts, media_types, objects_listed, lossy_puts) = Default::default();
        let (bytes_moved, frozen_tags) = Default::default();
        let [writes_left, image_reads_left, copies_left] = [i64::MAX; 3].map(AtomicI64::new);
        Bucket {
            objects,
            writes_left,
            puts,
            media_types,
            objects_listed,
            image_reads_left,
            lossy_puts,
            copies_left,
            bytes_moved,
            frozen_tags,
        }
    }

    fn admit(&self, name: &str) -> Result<(), BlobError> {
        let full = || BlobError { object: name.into(), cause: BlobFault::Full, detail: "".into() };
        (self.writes_left.fetch_sub(1, SeqCst) > 0).then_some(()).ok_or_else(full)
    }
}

impl BlobStore for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        Box::pin(async move {
            // So that another node's calls can come between two of this one's.
            tokio::task::yield_now().await;
            self.admit(name)?;
            self.puts.lock().expect("unpoisoned").push(name.to_owned());
            self.bytes_moved.fetch_add(bytes.len() as i64, SeqCst);
            let lost = usize::from(self.lossy_puts.fetch_sub(1, SeqCst) > 0);
            self.objects.put(name, bytes.slice(lost..)).await
        })
    }

    fn put_as<'a>(
        &'a self,
        name: &'a str,
        bytes: Bytes,
        media_type: Option<&'static str>,
    ) -> BoxFuture<'a, Result<(), BlobError>> {
        let typed = media_type.map(|media_type| (name.to_owned(), media_type));
        self.media_types.lock().expect("unpoisoned").extend(typed);
        self.put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        if name.contains("/images/") && self.image_reads_left.fetch_sub(1, SeqCst) <= 0 {
            let (object, cause) = (name.into(), BlobFault::Unreachable);
            return Box::pin(std::future::ready(Err(BlobError {
                object,
                cause,
                detail: "".into(),
            })));
        }
        Box::pin(async move {
            let bytes = self.objects.get(name).await?;
            self.bytes_moved.fetch_add(bytes.as_ref().map_or(0, Bytes::len) as i64, SeqCst);
            Ok(bytes)
        })
    }

    fn copy<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            self.admit(to)?;
            let is_allowed = self.copies_left.fetch_sub(1, SeqCst) > 0;
            if let Some(bytes) = self.objects.get(from).await?.filter(|_| is_allowed) {
                return self.objects.put(to, bytes).await;
            }
            self.objects.put(to, Bytes::new()).await?;
            Err(BlobError { object: to.into(), cause: BlobFault::Other, detail: "".into() })
        })
    }

    fn list_tags<'a>(
        &'a self,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, BlobError>> {
        Box::pin(async move {
            let mut tags = BTreeMap::new();
            for Listed { name, .. } in self.list(directory).await? {
                let bytes = self.objects.get(&name).await?.unwrap_or_default();
                let frozen = self.frozen_tags.lock().expect("unpoisoned").get(&name).cloned();
                tags.insert(name, frozen.unwrap_or_else(|| blake3::hash(&bytes).to_string()));
            }
            Ok(tags)
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        Box::pin(async move {
            let listed = self.objects.list(directory).await?;
            self.objects_listed.fetch_add(listed.len() as i64, SeqCst);
            Ok(listed)
        })
    }

    fn folders<'a>(&'a self, below: &'a str) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        self.objects.folders(below)
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        Box::pin(async move {
            self.admit(name)?;
            self.objects.delete(name).await
        })
    }

    fn location(&self) -> &str {
        ROOT
    }
}

/// The prefix contains `backups`, which must not confuse a restore.
const ROOT: &str = "s3://bucket/backups/prod";

/// Tokio's clock, with a wall clock that only the test moves.
struct SteppedClock(TokioClock, AtomicI64);

impl Clock for SteppedClock {
    fn now(&self) -> Duration {
        self.0.now()
    }

    fn wall_ms(&self) -> u64 {
        StillClock.wall_ms().saturating_add_signed(self.1.load(SeqCst))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(duration)
    }
}

struct Site {
    world: World,
    bucket: Arc<Bucket>,
    clock: Arc<SteppedClock>,
    settings: BackupSettings,
    models: Option<Arc<Models>>,
}

impl Site {
    fn new() -> Site {
        let bucket = Arc::new(Bucket::new());
        let clock = Arc::new(SteppedClock(TokioClock(tokio::time::Instant::now()), 0.into()));
        Site { world: world(), bucket, clock, settings: BackupSettings::default(), models: None }
    }

    fn node(&self, cluster: &str, id: u64, leads: bool) -> Arc<BucketBackups> {
        let (node, leader) = (NodeId(id), Some(NodeId(if leads { id } else { 9 })));
        let status = RaftStatus {
            node,
            leader,
            is_leader: leads,
            quorum_acked: leads,
            ..Default::default()
        };
        let parts = BackupParts {
            artifacts: self.world.backups.parts.artifacts.clone(),
            status: watch::channel(status).1,
            view: self.world.log.view(),
            clock: self.clock.clone(),
            told: Arc::new(|_| ()),
        };
        let (store, report) = (self.bucket.clone(), Box::new(|_: &Standing| ()));
        let bucket = BucketParts { store, models: self.models.clone(), report };
        Arc::new(BucketBackups::new(parts, bucket, self.settings.clone(), cluster.to_owned()))
    }

    async fn back_up(&self, is_full: bool) -> Result<StoredBackup, BucketError> {
        self.node("test", 1, true).make(&mut Catalog::default(), is_full).await
    }

    async fn list(&self) -> Vec<StoredBackup> {
        self.node("test", 1, true).list().await.expect("listed")
    }

    async fn names(&self) -> Vec<String> {
        self.bucket.list("").await.expect("listed").into_iter().map(|it| it.name).collect()
    }

    async fn fetch(&self, selection: Selection<'_>) -> Result<Backup, RestoreError> {
        let open = |url: &str| -> Result<Arc<dyn BlobStore>, String> {
            Ok(if url == ROOT { self.bucket.clone() } else { Arc::new(MemoryBlobs::default()) })
        };
        Backup::fetch(selection, open).await
    }

    fn image_puts(&self) -> usize {
        let puts = self.bucket.puts.lock().expect("unpoisoned");
        puts.iter().filter(|name| name.contains("/images/")).count()
    }
}

fn at(url: &str) -> Selection<'_> {
    Selection { url, ..Selection::default() }
}

/// Runs nodes for some seconds of the paused clock.
async fn run(nodes: &[&Arc<BucketBackups>], seconds: u64) {
    let all = futures_util::future::join_all(nodes.iter().map(|node| node.make_all()));
    let _ = tokio::time::timeout(Duration::from_secs(seconds), all).await;
}

#[tokio::test(start_paused = true)]
async fn fifteen_days_give_three_full_and_twelve_incremental_across_restarts_and_leaders() {
    let site = Site::new();
    site.world.draw(1, "one").await;
    for day in 0..15 {
        // A late backup must not delay the next one.
        site.clock.1.store(day * DAY_MS + day % 2 * DAY_MS * 9 / 10, SeqCst);
        let nodes = [1, 2].map(|id| site.node("test", id, id as i64 == day % 2 + 1));
        run(&[&nodes[0], &nodes[1]], 900).await;
        for node in nodes {
            let (standing, is_late) = node.standing();
            assert_eq!((standing.failed, is_late), (None, false));
        }
    }
    let made: Vec<_> = site.list().await.iter().map(|it| (it.is_full, it.node)).collect();
    assert_eq!(made, (0..15).map(|day| (day % 7 == 0, day % 2 + 1)).collect::<Vec<_>>());
    assert_eq!(site.image_puts(), 1, "later weeks copy it");
}

#[tokio::test(start_paused = true)]
async fn a_running_node_follows_steps_of_the_wall_clock_in_both_directions() {
    let site = Site::new();
    site.back_up(false).await.expect("made");
    let running = tokio::spawn(site.node("test", 1, true).run(CancellationToken::new()));
    for day in [0, 1, 1, 400, 2] {
        site.clock.1.store(day * DAY_MS, SeqCst);
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    running.abort();
    let kinds: Vec<bool> = site.list().await.iter().map(|it| it.is_full).collect();
    assert_eq!(kinds, [true, false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_backs_up_only_when_no_other_node_is_writing() {
    let site = Site::new();
    let (leader, follower) = (site.node("test", 1, true), site.node("test", 2, false));
    leader.announced(run(&[&follower], 3_600)).await;
    assert_eq!(site.list().await, []);
    run(&[&follower], 3_600).await;
    assert_eq!(site.list().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_request_is_reported_until_the_bucket_accepts_writes_again() {
    let site = Site::new();
    site.back_up(false).await.expect("made");
    site.bucket.writes_left.store(0, SeqCst);
    let node = site.node("test", 1, true);
    let ticket = node.start(true).expect("queued");
    assert_eq!(node.wait(ticket).await, Ok(None));
    run(&[&node], 900).await;
    assert!(node.wait(ticket).await.expect_err("failed").contains("the storage is full"));
    assert!(node.standing().0.failed.expect("reported").contains("the storage is full"));
    site.bucket.writes_left.store(i64::MAX, SeqCst);
    run(&[&node], 900).await;
    assert_eq!((node.standing().0.failed, site.list().await.len()), (None, 1));
    assert!(node.wait(ticket + 1).await.expect_err("unknown").contains("restarted"));
}

#[tokio::test]
async fn a_failure_at_any_write_leaves_only_restorable_backups_and_the_next_cleans_up() {
    for writes in 0.. {
        let mut site = Site::new();
        site.settings.keep_full = 1;
        site.world.draw(1, "one").await;
        site.world.draw(2, "two").await;
        site.back_up(true).await.expect("made");
        site.bucket.writes_left.store(writes, SeqCst);
        let _ = site.back_up(true).await;
        let has_failed = site.bucket.writes_left.swap(i64::MAX, SeqCst) < 0;
        let listed = site.list().await;
        assert!(!listed.is_empty(), "after {writes} writes");
        for backup in listed {
            let contents =
                site.fetch(at(&backup.place)).await.expect("its state is intact").check().await;
            assert_eq!(contents.expect("its images are intact").pictures.whole, 2);
        }
        site.back_up(true).await.expect("made");
        // A retry that adds no image records no fingerprints.
        let names = site.names().await.into_iter().filter(|it| !it.ends_with("/fingerprints"));
        assert_eq!(names.count(), 4, "two images and the two parts of a backup");
        assert_eq!(site.image_puts(), 2, "a retry copies");
        if !has_failed {
            assert_eq!(writes, 10, "five objects are written, and five deleted");
            break;
        }
    }
}

#[tokio::test]
async fn an_image_that_the_cluster_has_lost_is_carried_into_each_new_week() {
    let mut site = Site::new();
    site.settings.keep_full = 1;
    let image = site.world.draw(1, "one").await;
    site.back_up(true).await.expect("made");
    site.world.shelf.remove(image).await.expect("removed");
    for _ in 0..2 {
        let made = site.back_up(true).await.expect("made");
        assert_eq!((made.missing_images, site.list().await), (0, vec![made]));
    }
    let backup = site.fetch(at(ROOT)).await.expect("read");
    assert_eq!(backup.check().await.expect("intact").pictures.whole, 1);
}

#[tokio::test]
async fn incomplete_backups_delete_no_complete_one_and_need_a_choice() {
    let mut site = Site::new();
    site.settings.keep_full = 1;
    let whole = site.back_up(true).await.expect("made");
    let lost = site.world.draw(1, "one").await;
    site.world.shelf.remove(lost).await.expect("removed");
    for _ in 0..4 {
        assert_eq!(site.back_up(true).await.expect("made").missing_images, 1);
    }
    for (allows_missing, images) in [(false, 0), (true, 1)] {
        let selection = Selection { url: ROOT, allows_missing, ..Selection::default() };
        let backup = site.fetch(selection).await.expect("read");
        assert_eq!((backup.head.pictures.len(), backup.notes().len()), (images, 1 - images));
    }
    let open = |_: &str| Ok(site.bucket.clone() as Arc<dyn BlobStore>);
    let selected = Backup::select_in_bucket(at(ROOT), &Preference::default(), open).await;
    let Ok(Selected::Undecided(choices)) = selected else { panic!("it chose by itself") };
    assert_eq!((choices.len(), &choices[4]), (5, &whole));
}

#[tokio::test]
async fn images_that_are_purged_and_collected_during_a_backup_are_in_it() {
    let site = Site::new();
    let made = site.world.purge_during(site.back_up(true), || site.image_puts() > 0).await;
    assert_eq!(made.map(|it| (it.images, it.missing_images)).expect("made"), (8, 0));
}

#[tokio::test]
async fn an_object_that_is_stored_wrongly_is_written_again_and_at_last_removed() {
    let site = Site::new();
    site.bucket.lossy_puts.store(1, SeqCst);
    write::put_verified(&*site.bucket, "week/image", "pixels".into()).await.expect("stored again");
    assert_eq!(site.bucket.get("week/image").await, Ok(Some("pixels".into())));
    site.bucket.lossy_puts.store(i64::MAX, SeqCst);
    let error =
        write::put_verified(&*site.bucket, "week/image", "pixels".into()).await.expect_err("lost");
    assert!(error.to_string().contains("week/image") && site.names().await.is_empty(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_prune_is_reported_until_a_retry_succeeds() {
    let mut site = Site::new();
    site.settings.keep_full = 1;
    site.back_up(true).await.expect("made");
    let node = site.node("test", 1, true);
    site.bucket.writes_left.store(2, SeqCst);
    node.make(&mut Catalog::default(), true).await.expect("a state and its `done` are written");
    assert!(node.notices().prune_failed.is_some());
    site.bucket.writes_left.store(i64::MAX, SeqCst);
    run(&[&node], 900).await;
    assert_eq!((node.notices().prune_failed, site.list().await.len()), (None, 1));
}

#[tokio::test]
async fn listing_backups_lists_no_images() {
    let site = Site::new();
    site.world.draw(1, "one").await;
    site.back_up(true).await.expect("made");
    site.bucket.objects_listed.store(0, SeqCst);
    site.node("test", 2, false).refresh().await;
    assert_eq!((site.list().await.len(), site.bucket.objects_listed.load(SeqCst)), (1, 0));
}

#[tokio::test]
async fn retention_keeps_whole_weeks_and_deletes_nothing_if_the_newest_is_damaged() {
    let mut site = Site::new();
    site.settings.keep_full = 2;
    let mut made = Vec::new();
    for is_full in [true, false, true, false, true] {
        made.push(site.back_up(is_full).await.expect("made"));
    }
    assert_eq!(site.list().await, made[2..]);
    site.settings.keep_full = 1;
    let (node, piece) = (site.node("test", 1, true), site.names().await.pop().expect("a piece"));
    site.bucket.put(&piece, "damaged".into()).await.expect("replaced");
    node.prune(&node.catalog().await.expect("listed")).await.expect_err("it is not read back");
    assert_eq!(site.list().await, made[2..]);
}
