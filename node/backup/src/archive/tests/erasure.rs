//! Erasing kept results.

use super::*;
use atelier_state::Author;
use atelier_state::cluster::{ClusterChange, StorageReport};
use atelier_state::erasure::{ErasureStep, Scope};

impl World {
    fn begin_erasure(&self, tenant: &str, job: Option<u128>, generation: u64) -> Scope {
        let (scope, level) = (Scope::new(tenant, job.map(JobId)), atelier_state::features::LATEST);
        self.log.apply(&[Command::RaiseFeatures(atelier_state::RaiseFeatures { level })]);
        let storage = StorageReport::new(self.bucket.location().to_owned(), None);
        let report = ClusterChange::ReportStorage(NodeId(1), Some(storage));
        self.log.apply(&[Command::ChangeCluster(report)]);
        self.log
            .apply(&[Command::erase(&scope, ErasureStep::Begin(generation, Author::default()))]);
        scope
    }

    /// Returns the archiver of another node, or of this one after a restart.
    fn another_archiver(&self) -> Archiver {
        let ArchiverParts { blobs, artifacts, status, view, clock, propose } = &self.archiver.parts;
        let parts = ArchiverParts {
            blobs: blobs.clone(),
            artifacts: artifacts.clone(),
            status: status.clone(),
            view: view.clone(),
            clock: clock.clone(),
            propose: propose.clone(),
        };
        Archiver::new(parts).of_cluster(self.archiver.cluster.clone())
    }

    async fn names(&self) -> Vec<String> {
        self.bucket.list("").await.expect("it responds").into_iter().map(|it| it.name).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_leaves_no_object_and_takes_none_of_another() {
    let world = world();
    let image = world.keep(1, "shop-2", "shared").await;
    let others = world.names().await;
    for job in 2..40 {
        world.keep(job, "shop", "shared").await;
    }

    let scope = world.begin_erasure("shop", None, 0);
    assert_eq!(world.archiver.job(JobId(2), None).await, Ok(None), "it is hidden at once");
    assert!(world.archiver.erase_due().await);

    assert_eq!(world.names().await, others);
    assert!(world.archiver.state().cluster().erasures[&scope].files.contains(&image));
}

#[tokio::test(start_paused = true)]
async fn a_job_goes_alone_and_a_later_one_with_its_id_stays() {
    let world = world();
    for job in 1..=3 {
        world.keep(job, "shop", "shared").await;
    }
    world.begin_erasure("shop", Some(2), 0);
    let later = world.keep(2, "shop", "later").await;
    assert!(world.archiver.erase_due().await);

    assert_eq!(world.names().await.len(), 3 * 5);
    let job = world.archiver.job(JobId(2), None).await.expect("it responds");
    assert_eq!(job.expect("the later job stays").artifacts[0].digest, later);
}

#[tokio::test(start_paused = true)]
async fn the_index_of_a_folder_that_was_deleted_by_hand_goes_too() {
    let world = world();
    world.keep(1, "shop", "image").await;
    for name in world.names().await.iter().filter(|name| name.starts_with("results/")) {
        world.bucket.delete(name).await.expect("it responds");
    }

    world.begin_erasure("shop", None, 0);
    assert!(world.archiver.erase_due().await);
    assert_eq!(world.names().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_erases_results_with_a_higher_index_than_its_own() {
    let first = world();
    for job in 1..=9 {
        first.keep(job, "shop", "image").await;
    }

    let restored = world_at(first.bucket.clone(), "test@1-00000001", 7);
    restored.begin_erasure("shop", None, 1);
    assert!(restored.archiver.erase_due().await);
    assert_eq!(restored.names().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn another_cluster_in_the_bucket_keeps_its_results() {
    let first = world();
    first.keep(1, "shop", "image").await;
    let before = first.names().await;

    let second = world_at(first.bucket.clone(), "test", 8);
    second.begin_erasure("shop", None, 0);
    assert!(second.archiver.erase_due().await);
    assert_eq!(first.names().await, before);
}

#[tokio::test(start_paused = true)]
async fn a_result_that_names_no_cluster_goes_only_from_an_unshared_bucket_or_by_its_id() {
    let run = format!("index/runs/{}/0-0000000000000008-0-name-lineage-tenant", JobId(2));
    let cases = [
        ("backups/test/cluster-0000000000000008/week/done", None, false),
        ("backups/test@1-00000001/cluster-0000000000000007/week/done", None, false),
        ("backups/test@1-00000002/cluster-0000000000000008/week/done", None, true),
        ("backups/other/week/done", None, true),
        ("index/cluster-0000000000000008/all/job", None, true),
        (run.as_str(), None, true),
        ("backups/other/week/done", Some(1), false),
    ];
    for (neighbour, job, stays) in cases {
        let world = world_of(Arc::new(Bucket::new()), "test@1-00000001", 7, true);
        let record = format!("results/shop/{}/job.json", JobId(1));
        let entry = Bytes::from(serde_json::json!({ "object": record }).to_string());
        let index = ["index", "index/tenants/shop"].map(|it| format!("{it}/jobs/{}", JobId(1)));
        for name in [&index[0], &index[1], &record, neighbour] {
            world.bucket.put(name, entry.clone()).await.expect("it responds");
        }

        world.begin_erasure("shop", job, 1);
        let is_complete = world.archiver.erase_due().await;
        let is_stored = world.names().await.contains(&record);
        assert_eq!((is_stored, is_complete), (stays, !stays), "{neighbour}, {job:?}");
    }
}

/// A node is paused after some of an upload's five objects, and another node erases the job. The
/// first then writes some more, restarts, and sweeps.
#[tokio::test(start_paused = true)]
async fn an_upload_that_continues_after_the_sweep_of_another_node_leaves_no_object() {
    let cuts = (0..5).flat_map(|early| (1..=5 - early).map(move |late| (early, late)));
    for ((early, late), job) in cuts.flat_map(|cut| [(cut, None), (cut, Some(1))]) {
        let world = world();
        let image = world.store("image").await;
        world.complete(1, "shop", image, None);
        let kept = world.archiver.state().job(JobId(1)).cloned().expect("it is complete");

        let mut upload = std::pin::pin!(world.archiver.write(&kept, false));
        while world.names().await.len() < early {
            assert!((&mut upload).now_or_never().is_none());
            tokio::task::yield_now().await;
        }
        let scope = world.begin_erasure("shop", job, 0);
        world.log.apply(&[Command::erase(&scope, ErasureStep::AddFiles(vec![image]))]);
        world.log.apply(&[Command::Delete(vec![(kept.id(), kept.accepted)])]);
        assert!(world.another_archiver().erase_due().await);

        world.bucket.writes_left.store(late as i64, Relaxed);
        assert_eq!(upload.await.is_ok(), early + late == 5);
        assert_eq!(world.names().await.len(), late);
        world.bucket.writes_left.store(i64::MAX, Relaxed);

        assert!(world.another_archiver().erase_due().await);
        assert_eq!(world.names().await, [""; 0], "{early} early, {late} late, job {job:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_sweeps_again_when_it_learns_more_files_of_the_job() {
    let world = world();
    let image = world.keep(1, "shop", "image").await;
    for name in world.names().await.iter().filter(|name| !name.contains("/images/")) {
        world.bucket.delete(name).await.expect("it responds");
    }
    let scope = world.begin_erasure("shop", Some(1), 0);
    let begun = world.archiver.state().cluster().erasures[&scope].begun;
    assert!(world.archiver.erase_due().await && world.archiver.has_erased(&scope, begun));

    world.log.apply(&[Command::erase(&scope, ErasureStep::AddFiles(vec![image]))]);
    assert!(!world.archiver.has_erased(&scope, begun));
    assert!(world.archiver.erase_due().await && world.archiver.has_erased(&scope, begun));
    assert_eq!(world.names().await, [""; 0]);
}
