//! Archiving and reading back, with storage in memory and a paused clock.

mod erasure;
mod pools;

use super::*;
use crate::bucket::tests::Bucket;
use atelier_artifacts::{digest_of, tenant_segment};
use atelier_engine::text_to_image::JobSpec;
use atelier_ports::Log;
use atelier_ports::archive::{ArchiveError, ArchiveService};
use atelier_ports::blob_store::{MemoryShelf, Shelf};
use atelier_ports::testing::{MemoryLog, TokioClock};
use atelier_proto::client::v1::{Source, TextToImage};
use atelier_state::{ArtifactRef, Assign, Complete, Digest, Forget, JobId, NodeId, Reply, Submit};
use bytes::Bytes;
use serde_json::Value;
use std::sync::atomic::Ordering::Relaxed;

const RESULTS: &str = "results/cluster-0000000000000007";

struct World {
    log: Arc<MemoryLog>,
    shelf: MemoryShelf,
    bucket: Arc<Bucket>,
    archiver: Archiver,
}

fn world() -> World {
    world_at(Arc::new(Bucket::new()), "test", 7)
}

fn world_at(bucket: Arc<Bucket>, cluster: &str, id: u64) -> World {
    world_of(bucket, cluster, id, false)
}

fn world_of(bucket: Arc<Bucket>, cluster: &str, id: u64, is_upgraded: bool) -> World {
    let node = crate::tests::world_in(Arc::new(tempfile::tempdir().expect("a directory")));
    node.identify(id, is_upgraded);
    node.raise(atelier_state::features::KEPT_BY_INDEX);
    let (log, committer) = (node.log.clone(), node.log);
    let artifacts =
        Arc::into_inner(node.backups).and_then(|it| Arc::into_inner(it.parts.artifacts));
    let archiver = Archiver::new(ArchiverParts {
        blobs: bucket.clone(),
        artifacts: Arc::new(artifacts.expect("it is not shared").with_bucket(Some(bucket.clone()))),
        status: log.status(),
        view: log.view(),
        clock: Arc::new(TokioClock(tokio::time::Instant::now())),
        propose: Arc::new(move |command| {
            committer.apply(&[command]);
            Box::pin(std::future::ready(Ok(())))
        }),
    });
    World { log, shelf: node.shelf, bucket, archiver: archiver.of_cluster(cluster.to_owned()) }
}

impl World {
    async fn store(&self, text: &'static str) -> Digest {
        let digest = digest_of(&text.into()).await;
        self.shelf.put(digest, text.into()).await.expect("memory takes it");
        digest
    }

    /// Completes a kept job.
    fn complete(&self, job: u128, tenant: &str, digest: Digest, input: Option<Digest>) {
        let source =
            input.map(|it| Source { image: it.to_string(), strength: 0.5, mask: "".into() });
        let asked = TextToImage { prompt: "a cat".into(), seed: 7, source, ..Default::default() };
        let asked = JobSpec::new(asked).expect("valid");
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
        let done = Complete { job, token, artifacts, finished_ms: 1, warnings: Vec::new() };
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

    fn backlog(&self) -> Vec<u128> {
        self.log.view.borrow().state.archive_backlog().map(|job| job.id().0).collect()
    }

    async fn object(&self, name: &str) -> Bytes {
        self.bucket.get(name).await.expect("it responds").expect(name)
    }
}

#[tokio::test(start_paused = true)]
async fn kept_files_have_media_types_and_the_index_has_none() {
    let world = world();
    world.keep(1, "results", "image").await;

    let name = |file| format!("{RESULTS}/results/{}-5/{file}", JobId(1));
    let expected = [(name("0.png"), "image/png"), (name("job.json"), "application/json")];
    assert_eq!(*world.bucket.media_types.lock().expect("unpoisoned"), expected);
}

#[tokio::test(start_paused = true)]
async fn a_kept_job_becomes_plain_files_and_is_read_back_verified() {
    let (world, job) = (world(), JobId(1));
    let (result, input) = (world.store("result").await, world.store("input").await);
    world.complete(1, "a/b", result, Some(input));
    assert!(world.archiver.archive_due().await);

    let directory = format!("{RESULTS}/a%2Fb/{job}-5");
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
async fn a_late_writer_changes_no_object_and_marks_no_later_job() {
    let world = world();
    let input = world.store("input").await;
    world.complete(1, "a", world.store("first").await, Some(input));
    let (state, status) = (world.archiver.state(), world.log.status.borrow().clone());
    world.archiver.archive_due().await;
    let name = format!("{RESULTS}/a/{}-5/job.json", JobId(1));
    let before = (world.object(&name).await, world.bucket.list("").await);

    world.shelf.remove(input).await.expect("removed");
    world.log.apply(&[Command::Forget(Forget { jobs: vec![JobId(1)] })]);
    world.complete(1, "a", world.store("second").await, None);
    let first = state.job(JobId(1)).expect("it was there");
    world.archiver.archive(&status, first).await.expect("written");
    assert_eq!((world.object(&name).await, world.bucket.list("").await), before);
    assert_eq!(world.backlog(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_names_the_folder_of_the_lineage_that_archived_a_job() {
    let live = world();
    let restored = world_at(live.bucket.clone(), "test@1-9", 7);
    live.keep(1, "a/b", "before").await;
    restored.keep(2, "a/b", "after").await;

    for (world, job, image) in
        [(&live, 1, "before"), (&restored, 1, "before"), (&restored, 2, "after")]
    {
        let job = world.archiver.job(JobId(job), None).await.expect("read").expect("archived");
        let folder = world.archiver.folder(job.id(), job.accepted, "a/b").await;
        let folder = folder.expect("read").expect("it has a folder");
        assert_eq!(world.object(&format!("{folder}/0.png")).await, image);
    }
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
async fn a_shared_image_is_found_only_by_its_tenants_and_outlives_the_files_of_either() {
    for leaves in ["a", "b"] {
        let world = world();
        let image = world.keep(1, "a", "same").await;
        world.keep(2, "b", "same").await;
        for object in world.bucket.list(&format!("{RESULTS}/{leaves}")).await.expect("listed") {
            world.bucket.delete(&object.name).await.expect("deleted");
        }
        for tenant in ["a", "b", "c"] {
            assert_eq!(world.archiver.has_image(image, tenant).await, Ok(tenant != "c"));
            let fetched = world.archiver.parts.artifacts.fetch_archived_of(image, Some(tenant));
            assert_eq!(fetched.await.expect("one copy is left").bytes, "same");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_stored_wrongly_is_not_marked_as_archived() {
    let world = world();
    world.complete(1, "a", world.store("one").await, None);
    world.bucket.lossy_puts.store(1, Relaxed);
    world.archiver.archive_due().await;
    assert_eq!(world.backlog(), [1]);
    assert!(world.archiver.failure().is_some_and(|text| text.contains("0.png is damaged")));
}

#[tokio::test(start_paused = true)]
async fn a_panic_while_copying_a_kept_job_delays_only_that_job() {
    let world = world();
    world.complete(1, "a", world.store("one").await, None);
    // The bucket panics while this lock is poisoned.
    let lock = &world.bucket.media_types;
    let poison = || {
        let _held = lock.lock();
        panic!("injected");
    };
    std::panic::catch_unwind::<_, ()>(poison).expect_err("it panics");
    assert!(world.archiver.archive_due().await);
    lock.clear_poison();

    world.complete(2, "a", world.store("two").await, None);
    assert!(world.archiver.archive_due().await);
    assert_eq!(world.backlog(), [1]);

    tokio::time::advance(schedule::BACKOFF_MAX).await;
    assert!(world.archiver.archive_due().await && world.backlog().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_reported_and_archiving_resumes_after_a_backoff() {
    let world = world();
    world.complete(1, "a", world.store("one").await, None);
    world.bucket.writes_left.store(0, Relaxed);
    assert!(world.archiver.archive_due().await);
    assert!(world.archiver.failure().is_some_and(|text| text.contains("the storage is full")));
    assert!(!world.archiver.archive_due().await, "it backs off");
    assert_eq!(world.backlog(), [1]);

    world.bucket.writes_left.store(i64::MAX, Relaxed);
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
