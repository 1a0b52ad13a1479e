//! The list of kept jobs: what it shows, and how many requests it takes.

use super::*;
use atelier_artifacts::digest_of;
use atelier_ports::archive::ArchiveService;
use atelier_ports::blobs::{BlobError, Listed};
use atelier_state::cluster::ClusterChange;
use serde_json::json;
use std::sync::Mutex;

/// Counts requests. Each page of a listing takes a second.
#[derive(Clone, Default)]
struct Counted {
    objects: MemoryBlobs,
    counts: Arc<Mutex<Counts>>,
}

#[derive(Debug, Default, PartialEq)]
struct Counts {
    listings: usize,
    names: usize,
    reads: usize,
    writes: usize,
}

impl Counted {
    fn counts(&self) -> std::sync::MutexGuard<'_, Counts> {
        self.counts.lock().expect("no panic")
    }

    fn take(&self) -> Counts {
        std::mem::take(&mut *self.counts())
    }
}

impl BlobStore for Counted {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        self.counts().writes += 1;
        self.objects.put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        self.counts().reads += 1;
        self.objects.get(name)
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        self.counts().listings += 1;
        let count = |listed: &Result<Vec<Listed>, BlobError>| {
            self.counts().names += listed.as_ref().map_or(0, Vec::len);
        };
        self.objects.list(directory).inspect(count).boxed()
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let names = self.objects.list_page(directory, after, limit).await?;
            self.counts().listings += 1;
            self.counts().names += names.len();
            Ok(names)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        self.objects.delete(name)
    }

    fn location(&self) -> &str {
        self.objects.location()
    }
}

fn cluster(blobs: &Counted, id: u64, is_upgraded: bool) -> (World, Arc<Archiver>) {
    let mut world = world();
    raise(&world);
    world.log.apply(&[Command::ChangeCluster(ClusterChange::Identify { id, is_upgraded })]);
    world.register(1);
    let archiver = add_storage(&mut world, blobs);
    (world, archiver)
}

async fn keep(world: &World, archiver: &Arc<Archiver>, job: u128, tenant: &str) -> Digest {
    let png = format!("png {}", world.gateway.replica.view().applied.0);
    let digest = complete(world, JobId(job), tenant, true, png.into()).await;
    archive_all(world, archiver).await;
    digest
}

/// Follows the cursors, and returns the id of each listed job.
async fn list_all(world: &World, caller: &RequestContext, only_purged: bool) -> Vec<u128> {
    let (mut ids, mut after) = (Vec::new(), None::<String>);
    loop {
        let page =
            world.gateway.archive.read_kept_jobs(caller, Some(3), after.as_deref(), only_purged);
        let page = page.await.expect("listed");
        assert!(page.damaged.is_empty());
        ids.extend(page.jobs.iter().map(|job| job.job_id.parse::<JobId>().expect("an id").0));
        let Some(next) = page.next else { return ids };
        after = Some(next.to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_takes_one_short_listing_and_a_read_for_each_purged_job() {
    let blobs = Counted::default();
    let (world, archiver) = cluster(&blobs, 7, false);
    let mut image = Digest([0; 32]);
    for job in (1..=120).rev() {
        image = keep(&world, &archiver, job, ["bob", "ada"][job as usize % 2]).await;
    }
    assert_eq!(blobs.take(), Counts { listings: 0, names: 0, reads: 5 * 120, writes: 5 * 120 });
    purge(&world, 1..=60);
    let callers = [keyed(Role::Generate, "ada"), keyed(Role::Admin, "")];
    world.gateway.archive.read_kept_jobs(&callers[0], None, None, false).await.expect("listed");
    for (caller, job) in callers.iter().zip([61, 62]) {
        purge(&world, [job]);
        for (after, reads) in [(None, 0), (Some(JobId(50).to_string()), 5)] {
            blobs.take();
            let page = world
                .gateway
                .archive
                .read_kept_jobs(caller, Some(5), after.as_deref(), false)
                .await;
            assert_eq!(page.expect("listed").jobs.len(), 5);
            assert_eq!(blobs.take(), Counts { listings: 1, names: 12, reads, writes: 0 });
        }
        world.gateway.jobs.read_job(caller, &JobId(1).to_string()).await.expect("archived");
        assert_eq!(blobs.take(), Counts { listings: 1, names: 1, reads: 1, writes: 0 });
    }
    assert_eq!(archiver.owns_image(image).await, Ok(true));
    world.gateway.parts.artifacts.fetch_archived_of(image, Some("ada")).await.expect("archived");
    assert_eq!(blobs.take(), Counts { listings: 2, names: 2, reads: 2, writes: 0 });

    let page = world.gateway.archive.read_kept_jobs(&callers[1], Some(5), None, true).await;
    assert_eq!((page.expect("listed").jobs.len(), blobs.take().reads), (5, 5));
    assert_eq!(list_all(&world, &callers[1], false).await, Vec::from_iter((1..=120).rev()));
    assert_eq!(
        list_all(&world, &callers[0], true).await,
        Vec::from_iter((1..=61).rev().step_by(2))
    );
}

#[tokio::test(start_paused = true)]
async fn every_result_with_one_id_is_listed_and_the_id_leads_to_the_first() {
    let (world, archiver) = cluster(&Counted::default(), 7, false);
    let mut images = Vec::new();
    for job in [[5; 12].as_slice(), &[4, 6]].concat() {
        images.push(keep(&world, &archiver, job, "ada").await.to_string());
        purge(&world, [job]);
    }
    let ada = keyed(Role::Generate, "ada");
    assert_eq!(list_all(&world, &ada, false).await, [&[6][..], &[5; 12], &[4]].concat());
    let first = world.gateway.jobs.read_job(&ada, &JobId(5).to_string()).await.expect("archived");
    assert_eq!(first.artifacts[0].digest, images[0]);
    assert_eq!(*archiver.job_ids(Some("ada")).await.expect("listed"), [4, 5, 6].map(JobId));
}

/// Stores a job of ada as the cluster with the id 7 did below level 19, and returns its image.
async fn keep_in_old_layout(blobs: &Counted, job: u128, has_run: bool) -> Digest {
    let source = Counted::default();
    let (world, archiver) = cluster(&source, 7, false);
    let image = keep(&world, &archiver, job, "ada").await;
    let hash = async |text: &'static str| format!("{:.32}", digest_of(&text.into()).await);
    let run = format!("0-{:016x}-0-{1}-{1}-{2}", 7, hash("").await, hash("ada").await);
    let (job, stored) = (JobId(job), source.list("results").await.expect("listed"));
    let files = [("0.png", "images", image.to_string()), ("job.json", "jobs", job.to_string())];
    for (stored, (file, kind, key)) in stored.iter().zip(files) {
        let bytes = source.get(&stored.name).await.expect("read").expect("listed");
        let (object, digest) = (format!("results/ada/{job}/{file}"), digest_of(&bytes).await);
        blobs.put(&object, bytes).await.expect("stored");
        let (job, digest) = (job.to_string(), digest.to_string());
        let entry = json!({
            "object": object, "job": job, "tenant": "ada", "digest": digest, "has_run": has_run
        });
        let names = ["index", "index/tenants/ada"].map(|index| format!("{index}/{kind}/{key}"));
        for name in names.into_iter().chain(has_run.then(|| format!("index/runs/{key}/{run}"))) {
            blobs.put(&name, entry.to_string().into()).await.expect("stored");
        }
    }
    image
}

#[tokio::test(start_paused = true)]
async fn results_in_the_old_layout_are_served_only_to_their_cluster_and_tenant() {
    for has_run in [false, true] {
        let blobs = Counted::default();
        let image = keep_in_old_layout(&blobs, 2, has_run).await.to_string();
        for (id, role, tenant, finds) in [
            (7, Role::Generate, "ada", true),
            (7, Role::Admin, "", true),
            (7, Role::Generate, "bob", false),
            (8, Role::Admin, "", false),
        ] {
            let ((world, _), caller) = (cluster(&blobs, id, id == 7), keyed(role, tenant));
            let job = world.gateway.jobs.read_job(&caller, &JobId(2).to_string()).await;
            let png = world.gateway.results.read_artifact(&caller, &image).await;
            let is_listed = list_all(&world, &caller, false).await == [2];
            assert_eq!([job.is_ok(), png.is_ok(), is_listed], [finds; 3], "{id} {tenant}");
            if let Ok(job) = job {
                assert_eq!(job.objects, [format!("results/ada/{}/0.png", JobId(2))]);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn both_layouts_form_one_list_and_the_old_index_is_listed_once() {
    let (blobs, ada) = (Counted::default(), keyed(Role::Generate, "ada"));
    for job in [1, 2, 4, 6, 8] {
        keep_in_old_layout(&blobs, job, true).await;
    }
    let (world, archiver) = cluster(&blobs, 7, true);
    for job in [3, 5, 6, 7] {
        keep(&world, &archiver, job, "ada").await;
    }
    assert_eq!(list_all(&world, &ada, false).await, [8, 7, 6, 6, 5, 4, 3, 2, 1]);
    purge(&world, [3, 6]);
    blobs.take();
    let page =
        world.gateway.archive.read_kept_jobs(&ada, None, Some(&JobId(1).to_string()), false).await;
    assert_eq!((page.expect("listed").jobs.len(), blobs.take().listings), (0, 1));
    assert_eq!(list_all(&world, &ada, true).await, [8, 6, 6, 4, 3, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_listing_of_a_huge_old_index_continues_after_its_deadline() {
    let (blobs, admin) = (Counted::default(), keyed(Role::Admin, ""));
    for job in 1..=20_000 {
        blobs.put(&format!("index/jobs/{}", JobId(job)), "{}".into()).await.expect("stored");
    }
    keep_in_old_layout(&blobs, 20_001, true).await;
    let (world, _) = cluster(&blobs, 7, true);
    let list = || world.gateway.archive.read_kept_jobs(&admin, Some(1), None, false);
    assert_eq!(list().await.expect_err("it takes too long").code(), Code::Unavailable);
    assert_eq!(list().await.expect("listed").jobs.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn old_results_are_found_in_a_storage_that_was_empty_at_first() {
    let (blobs, admin) = (Counted::default(), keyed(Role::Admin, ""));
    let (world, _) = cluster(&blobs, 7, true);
    assert!(list_all(&world, &admin, true).await.is_empty());
    keep_in_old_layout(&blobs, 2, true).await;
    assert_eq!(list_all(&world, &admin, true).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn an_old_result_is_listed_while_a_later_old_one_with_its_id_is_retained() {
    let blobs = Counted::default();
    keep_in_old_layout(&blobs, 2, true).await;
    let (world, _) = cluster(&blobs, 7, true);
    complete(&world, JobId(2), "bob", true, "later".into()).await;
    let archive = atelier_state::Archive::Archived;
    world.log.apply(&[Command::SetArchive(atelier_state::SetArchive { job: JobId(2), archive })]);
    blobs.put(&format!("index/runs/{}/of-bob", JobId(2)), "{}".into()).await.expect("stored");
    let admin = keyed(Role::Admin, "");
    let page =
        world.gateway.archive.read_kept_jobs(&admin, None, None, true).await.expect("listed");
    assert_eq!(page.shadowed, [(JobId(2), "ada".to_owned())]);
}
