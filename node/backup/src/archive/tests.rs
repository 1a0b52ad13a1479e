//! Archiving and reading back, with storage in memory and a paused clock.

use super::*;
use atelier_artifacts::{ArtifactParts, ArtifactSettings, digest_of, tenant_segment};
use atelier_engine::text_to_image::{Source, TextToImage};
use atelier_net::channel_pool::Lines;
use atelier_net::system::TonicDial;
use atelier_ports::Log;
use atelier_ports::archive::{ArchiveError, ArchiveService};
use atelier_ports::blob_store::{MemoryShelf, Shelf};
use atelier_ports::blobs::{Listed, MemoryBlobs};
use atelier_ports::testing::{MemoryLog, TokioClock};
use atelier_state::cluster::ClusterChange;
use atelier_state::command::Forget;
use atelier_state::{
    ArtifactRef, Assign, Complete, Digest, JobId, NodeId, RaiseFeatures, RegisterNode, Reply,
    Submit, features,
};
use bytes::Bytes;
use futures_util::future::{pending, ready};
use serde_json::Value;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Storage that can be taken down: writes then fail, and reads hang.
#[derive(Default)]
struct Bucket {
    objects: MemoryBlobs,
    is_down: AtomicBool,
    truncates: AtomicBool,
    lists: AtomicUsize,
}

impl BlobStore for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        if !self.is_down.load(Ordering::Relaxed) {
            return self
                .objects
                .put(name, bytes.slice(usize::from(self.truncates.load(Ordering::Relaxed))..));
        }
        let cause = atelier_ports::blobs::BlobFault::Unreachable;
        Box::pin(ready(Err(BlobError { object: name.to_owned(), cause, detail: String::new() })))
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        match self.is_down.load(Ordering::Relaxed) {
            true => Box::pin(pending()),
            false => self.objects.get(name),
        }
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        self.lists.fetch_add(usize::from(directory.ends_with("/jobs")), Ordering::Relaxed);
        Box::pin(async move {
            tokio::task::yield_now().await;
            self.objects.list(directory).await
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        self.objects.delete(name)
    }

    fn location(&self) -> &str {
        self.objects.location()
    }
}

struct World {
    log: Arc<MemoryLog>,
    shelf: MemoryShelf,
    bucket: Arc<Bucket>,
    archiver: Archiver,
}

fn world() -> World {
    world_at(Arc::default(), "test")
}

fn world_at(bucket: Arc<Bucket>, cluster: &str) -> World {
    let log = Arc::new(MemoryLog::led_by_itself());
    let clock = Arc::new(TokioClock(tokio::time::Instant::now()));
    let shelf = MemoryShelf::new(clock.clone());
    let parts = ArtifactParts {
        shelf: Arc::new(shelf.clone()),
        lines: Arc::new(Lines::new(Arc::new(TonicDial))),
        status: log.status(),
        view: log.view(),
        clock: clock.clone(),
    };
    let committer = Arc::clone(&log);
    let archiver = Archiver::new(ArchiverParts {
        blobs: bucket.clone(),
        artifacts: Arc::new(
            Artifacts::new(parts, ArtifactSettings::new("test")).with_bucket(Some(bucket.clone())),
        ),
        status: log.status(),
        view: log.view(),
        clock,
        propose: Arc::new(move |command| {
            assert_eq!(committer.apply(&[command]).replies, [Reply::Done]);
            Box::pin(ready(Ok(())))
        }),
    });
    let archiver = archiver.of_cluster(cluster.to_owned());
    let register = RegisterNode {
        node: NodeId(1),
        address: "http://127.0.0.1:7861".to_owned(),
        incarnation: 1,
        slots: 9,
        class: String::new(),
        model: "z-image-turbo@0123456789ab".to_owned(),
        witness: false,
        serves: None,
    };
    let raise = RaiseFeatures { level: features::ARCHIVE };
    log.apply(&[Command::RaiseFeatures(raise), Command::RegisterNode(register)]);
    World { log, shelf, bucket, archiver }
}

impl World {
    async fn store(&self, text: &'static str) -> Digest {
        let digest = digest_of(&text.into()).await;
        self.shelf.put(digest, text.into()).await.expect("memory takes it");
        digest
    }

    /// Completes a kept job.
    fn complete(&self, job: u128, tenant: &str, digest: Digest, source: Option<Source>) {
        let asked = TextToImage { prompt: "a cat".into(), seed: 7, source, ..Default::default() };
        let job = JobId(job);
        let submit = Submit::new(job, asked.kind(), asked.encode());
        self.log.apply(&[Command::Submit(Submit { tenant: tenant.into(), keep: true, ..submit })]);
        let assign = Command::Assign(Assign { job, node: NodeId(1), incarnation: 1 });
        let Reply::Assigned { token } = self.log.apply(&[assign]).replies.remove(0) else {
            panic!("expected a lease");
        };
        let media_type = "image/png".to_owned();
        let artifacts =
            vec![ArtifactRef { digest, bytes: 1, media_type, holders: vec![NodeId(1)] }];
        let finished_ms = self.log.view.borrow().state.applied().0;
        let done = Complete { job, token, artifacts, finished_ms, warnings: Vec::new() };
        assert_eq!(self.log.apply(&[Command::Complete(done)]).replies, [Reply::Done]);
    }

    /// Completes, archives and purges a job, and returns its image.
    async fn keep(&self, job: u128, tenant: &str, text: &'static str) -> Digest {
        let image = self.store(text).await;
        self.complete(job, tenant, image, None);
        assert!(self.archiver.archive_due().await && self.backlog().is_empty());
        self.log.apply(&[Command::Forget(Forget { jobs: vec![JobId(job)] })]);
        self.shelf.remove(image).await.expect("removed");
        tokio::time::advance(schedule::BACKOFF_MAX).await;
        self.archiver.archive_due().await;
        image
    }

    async fn image_of(&self, job: u128, tenant: &str) -> Bytes {
        let job = self.archiver.job(JobId(job), Some(tenant)).await.expect("read").expect("found");
        let artifacts = &self.archiver.parts.artifacts;
        artifacts
            .fetch_archived_of(job.artifacts[0].digest, Some(tenant))
            .await
            .expect("intact")
            .bytes
    }

    fn backlog(&self) -> Vec<u128> {
        self.log.view.borrow().state.archive_backlog().map(|job| job.id().0).collect()
    }

    async fn object(&self, name: &str) -> Bytes {
        self.bucket.get(name).await.expect("it responds").expect(name)
    }

    async fn json(&self, name: &str) -> Value {
        serde_json::from_slice(&self.object(name).await).expect("it is JSON")
    }
}

#[tokio::test(start_paused = true)]
async fn a_kept_job_becomes_plain_files_and_is_read_back_verified() {
    let (world, job) = (world(), JobId(1));
    let (result, input) = (world.store("result").await, world.store("input").await);
    world.complete(1, "a/b", result, Some(Source { image: input, strength: 0.5, mask: None }));
    assert!(world.archiver.archive_due().await);

    let directory = format!("results/a%2Fb/{job}");
    assert_eq!(world.object(&format!("{directory}/0.png")).await, "result");
    assert_eq!(world.object(&format!("{directory}/input.png")).await, "input");
    let name = format!("{directory}/job.json");
    let document = world.json(&name).await;
    assert_eq!((&document["prompt"], &document["images"][0]["seed"]), (&"a cat".into(), &7.into()));
    let entry = world.json(&format!("index/images/{result}")).await;
    assert_eq!(entry["object"], format!("{directory}/0.png"));
    let mut marked = world.log.view.borrow().state.job(job).cloned();
    marked.iter_mut().for_each(|job| job.artifacts[0].holders.clear());
    assert_eq!(marked.as_ref().map(|job| job.archive), Some(Archive::Archived));
    assert_eq!(world.archiver.job(job, None).await, Ok(marked));

    let edited = document.to_string().replace("a cat", "a dog");
    world.bucket.put(&name, edited.into()).await.expect("memory takes it");
    assert_eq!(world.archiver.job(job, None).await, Err(ArchiveError::Damaged(name)));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_finds_only_its_own_jobs_and_images_even_shared_ones() {
    let world = world();
    let image = world.store("same").await;
    world.complete(1, "a", image, None);
    world.complete(2, "b", image, None);
    world.archiver.archive_due().await;
    for (tenant, has_job, has_image) in [("a", true, true), ("b", false, true), ("c", false, false)]
    {
        let found = world.archiver.job(JobId(1), Some(tenant)).await;
        assert_eq!(found.map(|job| job.is_some()), Ok(has_job), "{tenant}");
        assert_eq!(world.archiver.has_image(image, tenant).await, Ok(has_image), "{tenant}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reused_id_replaces_nothing() {
    let world = world();
    world.keep(1, "a", "first").await;
    let second = world.keep(1, "a", "second").await;
    world.keep(1, "b", "third").await;
    assert_eq!(world.object(&format!("results/a/{}/0.png", JobId(1))).await, "first");
    assert_eq!([world.image_of(1, "a").await, world.image_of(1, "b").await], ["first", "third"]);
    let kept = world.archiver.parts.artifacts.fetch_archived(second).await;
    assert_eq!(kept.expect("it is kept too").bytes, "second");
}

#[tokio::test(start_paused = true)]
async fn a_restored_copy_that_archives_first_does_not_change_the_live_clusters_result() {
    let live = world();
    let copy = world_at(live.bucket.clone(), "test@1-00000009");
    copy.keep(1, "a", "of the copy").await;
    live.keep(1, "a", "of the live cluster").await;
    assert_eq!(live.image_of(1, "a").await, "of the live cluster");
    live.keep(2, "a", "before the restore").await;
    assert_eq!(copy.image_of(2, "a").await, "before the restore");
}

#[tokio::test(start_paused = true)]
async fn only_the_cluster_that_kept_a_result_and_its_restores_find_it() {
    let old = world();
    let legacy = old.keep(1, "a", "before the upgrade").await;
    let identified = |cluster: &str, id, is_upgraded| {
        let world = world_at(old.bucket.clone(), cluster);
        let raise = Command::RaiseFeatures(RaiseFeatures { level: features::CLUSTER_ID });
        world
            .log
            .apply(&[raise, Command::ChangeCluster(ClusterChange::Identify { id, is_upgraded })]);
        world
    };
    let later = identified("test", 7, true).keep(2, "a", "after it").await;
    for (cluster, id, is_upgraded, finds) in [
        ("test", 7, true, true),
        ("test@1-1", 8, true, true),
        ("test", 9, false, false),
        ("other", 9, true, false),
    ] {
        let archiver = identified(cluster, id, is_upgraded).archiver;
        for (job, image) in [(1, legacy), (2, later)] {
            let found = archiver.job(JobId(job), None).await.map(|job| job.is_some());
            let images = [archiver.owns_image(image).await, archiver.has_image(image, "a").await];
            assert_eq!(
                (found, images),
                (Ok(finds), [Ok(finds), Ok(finds)]),
                "{cluster} {id}, job {job}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_image_outlives_the_files_of_either_tenant() {
    for (leaves, job, stays) in [("a", 2, "b"), ("b", 1, "a")] {
        let world = world();
        let image = world.keep(1, "a", "same").await;
        world.keep(2, "b", "same").await;
        for object in world.bucket.list(&format!("results/{leaves}")).await.expect("listed") {
            world.bucket.delete(&object.name).await.expect("deleted");
        }
        assert_eq!(world.image_of(job, stays).await, "same");
        world.archiver.parts.artifacts.fetch_archived(image).await.expect("for an operator too");
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_stored_wrongly_is_not_marked_as_archived() {
    let world = world();
    world.complete(1, "a", world.store("one").await, None);
    world.bucket.truncates.store(true, Ordering::Relaxed);
    world.archiver.archive_due().await;
    assert_eq!(world.backlog(), [1]);
    assert!(world.archiver.failure().is_some_and(|text| text.contains("0.png is damaged")));
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_reported_and_archiving_resumes_after_a_backoff() {
    let world = world();
    world.complete(1, "a", world.store("one").await, None);
    world.bucket.is_down.store(true, Ordering::Relaxed);
    assert!(world.archiver.archive_due().await);
    assert!(world.archiver.failure().is_some_and(|text| text.contains("does not respond")));
    let read = world.archiver.job(JobId(1), None).await;
    assert!(matches!(read, Err(ArchiveError::Unavailable(_))), "{read:?}");
    assert!(world.archiver.archive_due().await);
    assert!(!world.archiver.archive_due().await, "it backs off");
    assert_eq!(world.backlog(), [1]);

    world.bucket.is_down.store(false, Ordering::Relaxed);
    tokio::time::advance(schedule::BACKOFF_MAX).await;
    assert!(world.archiver.archive_due().await);
    assert_eq!((world.backlog(), world.archiver.failure()), (Vec::new(), None));
}

#[tokio::test(start_paused = true)]
async fn jobs_with_lost_images_stay_in_the_backlog_and_delay_no_other() {
    let world = world();
    (1..=5).for_each(|job| world.complete(job, "a", Digest([0xee; 32]), None));
    world.complete(6, "a", world.store("six").await, None);
    while world.archiver.archive_due().await {}
    assert_eq!(world.backlog(), [1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_takes_over_jobs_that_have_waited() {
    let world = world();
    world.log.status.send_modify(|it| (it.is_leader, it.leader) = (false, Some(NodeId(2))));
    world.complete(1, "a", world.store("one").await, None);
    for _ in 0..2 {
        assert!(!world.archiver.archive_due().await);
        tokio::time::advance(schedule::TAKEOVER).await;
    }
    assert!(world.archiver.archive_due().await);
    assert!(world.backlog().is_empty());
}

#[tokio::test(start_paused = true)]
async fn concurrent_and_later_pages_share_a_listing_that_misses_no_purged_job() {
    let world = world();
    world.keep(1, "a", "one").await;
    let ids = |tenant| world.archiver.job_ids(tenant);
    for listed in join_all([ids(None), ids(None), ids(Some("a"))]).await {
        assert_eq!(*listed.expect("listed"), [JobId(1)]);
    }
    world.complete(2, "b", world.store("two").await, None);
    assert!(world.archiver.archive_due().await);
    world.log.apply(&[Command::Forget(Forget { jobs: vec![JobId(2)] })]);
    assert_eq!(*ids(None).await.expect("listed"), [JobId(1), JobId(2)]);
    assert_eq!(*ids(Some("a")).await.expect("listed"), [JobId(1)]);
    assert_eq!(world.bucket.lists.load(Ordering::Relaxed), 2);
}

#[test]
fn every_tenant_gets_its_own_short_segment() {
    assert_eq!(tenant_segment("studio.eu-1"), "studio.eu-1");
    assert_eq!(tenant_segment(".."), "%2E.");
    let [one, other] = ["1", "2"].map(|end| tenant_segment(&("猫".repeat(42) + end)));
    assert!(one != other && one.len() <= 255, "{one}");
}
