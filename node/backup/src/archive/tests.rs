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
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// Storage that can be taken down: writes then fail, and listings hang.
#[derive(Default)]
struct Bucket {
    objects: MemoryBlobs,
    is_down: AtomicBool,
    truncates: AtomicBool,
    requests: AtomicUsize,
}

impl BlobStore for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        self.requests.fetch_add(1, Relaxed);
        if !self.is_down.load(Relaxed) {
            return self
                .objects
                .put(name, bytes.slice(usize::from(self.truncates.load(Relaxed))..));
        }
        let cause = atelier_ports::blobs::BlobFault::Unreachable;
        Box::pin(ready(Err(BlobError { object: name.to_owned(), cause, detail: String::new() })))
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        self.requests.fetch_add(1, Relaxed);
        self.objects.get(name)
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        self.requests.fetch_add(1, Relaxed);
        if self.is_down.load(Relaxed) { Box::pin(pending()) } else { self.objects.list(directory) }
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
    world_at(Arc::default(), "test", 7)
}

fn world_at(bucket: Arc<Bucket>, cluster: &str, id: u64) -> World {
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
            committer.apply(&[command]);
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
    let raise = Command::RaiseFeatures(RaiseFeatures { level: features::KEPT_BY_INDEX });
    let identify = Command::ChangeCluster(ClusterChange::Identify { id, is_upgraded: false });
    log.apply(&[raise, identify, Command::RegisterNode(register)]);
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
        image
    }

    async fn image_of(&self, job: u128, tenant: &str) -> Bytes {
        let job = self.archiver.job(JobId(job), Some(tenant)).await.expect("read").expect("found");
        let image =
            self.archiver.parts.artifacts.fetch_archived_of(job.artifacts[0].digest, Some(tenant));
        image.await.expect("intact").bytes
    }

    fn backlog(&self) -> Vec<u128> {
        self.log.view.borrow().state.archive_backlog().map(|job| job.id().0).collect()
    }

    async fn object(&self, name: &str) -> Bytes {
        self.bucket.get(name).await.expect("it responds").expect(name)
    }
}

#[tokio::test(start_paused = true)]
async fn a_kept_job_becomes_plain_files_and_is_read_back_verified() {
    let (world, job) = (world(), JobId(1));
    let (result, input) = (world.store("result").await, world.store("input").await);
    world.complete(1, "a/b", result, Some(Source { image: input, strength: 0.5, mask: None }));
    assert!(world.archiver.archive_due().await);
    assert_eq!(world.bucket.requests.load(Relaxed), 10 + 4, "an input adds four");

    let directory = format!("results/cluster-0000000000000007/a%2Fb/{job}-2");
    assert_eq!(world.object(&format!("{directory}/0.png")).await, "result");
    assert_eq!(world.object(&format!("{directory}/input.png")).await, "input");
    let name = format!("{directory}/job.json");
    let document: Value = serde_json::from_slice(&world.object(&name).await).expect("it is JSON");
    assert_eq!((&document["prompt"], &document["images"][0]["seed"]), (&"a cat".into(), &7.into()));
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
async fn a_late_writer_changes_no_object_and_marks_no_later_job() {
    let world = world();
    let input = world.store("input").await;
    let source = Source { image: input, strength: 0.5, mask: None };
    world.complete(1, "a", world.store("first").await, Some(source));
    let (state, status) = (world.archiver.state(), world.log.status.borrow().clone());
    world.archiver.archive_due().await;
    let name = format!("results/cluster-0000000000000007/a/{}-2/job.json", JobId(1));
    let before = (world.object(&name).await, world.bucket.list("").await);

    world.shelf.remove(input).await.expect("removed");
    world.log.apply(&[Command::Forget(Forget { jobs: vec![JobId(1)] })]);
    world.complete(1, "a", world.store("second").await, None);
    let first = state.job(JobId(1)).expect("it was there");
    world.archiver.archive(&status, first).await.expect("written");
    assert_eq!((world.object(&name).await, world.bucket.list("").await), before);
    assert_eq!(world.backlog(), [1]);
    world.archiver.archive_due().await;
    assert_eq!(world.image_of(1, "a").await, "first");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_finds_what_it_or_an_ancestor_kept_and_a_job_of_both_once() {
    let live = world();
    let [copy, other] =
        [("test@1-9", 7), ("test", 8)].map(|(name, id)| world_at(live.bucket.clone(), name, id));
    let of_copy = copy.keep(1, "a", "of the copy").await;
    let of_live = live.keep(1, "a", "live").await;
    copy.keep(2, "a", "later").await;
    for (world, jobs, images) in
        [(copy, 2, [true; 2]), (live, 1, [true, false]), (other, 0, [false; 2])]
    {
        let (archiver, state) = (&world.archiver, world.archiver.state());
        let page = archiver.page(&state, None, JobId(0)..=JobId(9), 9).await.expect("listed");
        assert_eq!(page.jobs.len(), jobs);
        let found = [archiver.owns_image(of_live).await, archiver.has_image(of_copy, "a").await];
        assert_eq!(found, images.map(Ok));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_image_outlives_the_files_of_either_tenant() {
    for (leaves, job, stays) in [("a", 2, "b"), ("b", 1, "a")] {
        let world = world();
        let image = world.keep(1, "a", "same").await;
        world.keep(2, "b", "same").await;
        let directory = format!("results/cluster-0000000000000007/{leaves}");
        for object in world.bucket.list(&directory).await.expect("listed") {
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
    world.bucket.truncates.store(true, Relaxed);
    world.archiver.archive_due().await;
    assert_eq!(world.backlog(), [1]);
    assert!(world.archiver.failure().is_some_and(|text| text.contains("0.png is damaged")));
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_reported_and_archiving_resumes_after_a_backoff() {
    let world = world();
    world.complete(1, "a", world.store("one").await, None);
    world.bucket.is_down.store(true, Relaxed);
    assert!(world.archiver.archive_due().await);
    assert!(world.archiver.failure().is_some_and(|text| text.contains("does not respond")));
    let read = world.archiver.job(JobId(1), None).await;
    assert!(matches!(read, Err(ArchiveError::Unavailable(_))), "{read:?}");
    assert!(world.archiver.archive_due().await);
    assert!(!world.archiver.archive_due().await, "it backs off");
    assert_eq!(world.backlog(), [1]);

    world.bucket.is_down.store(false, Relaxed);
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

#[test]
fn every_tenant_gets_its_own_short_segment() {
    assert_eq!(tenant_segment("studio.eu-1"), "studio.eu-1");
    assert_eq!(tenant_segment(".."), "%2E.");
    let [one, other] = ["1", "2"].map(|end| tenant_segment(&("猫".repeat(42) + end)));
    assert!(one != other && one.len() <= 255, "{one}");
}
