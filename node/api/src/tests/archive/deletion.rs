//! A job is reported as deleted only if it cannot come back from the archive.

use super::*;

async fn finished(keeps: &[bool]) -> (World, RequestContext) {
    let mut world = world();
    raise(&world);
    world.register(1);
    add_storage(&mut world, &MemoryBlobs::default());
    for (job, keep) in (1..).zip(keeps) {
        complete(&world, JobId(job), "ada", *keep, "png".into()).await;
    }
    (world, keyed(Role::Generate, "ada"))
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_released_after_its_success_is_reported_as_kept_but_can_be_purged() {
    let (world, ada) = finished(&[true]).await;
    let undo = wire::KeepJobRequest { job_id: JobId(1).to_string(), undo: true };
    assert_eq!(
        world.gateway.archive.set_keep(&ada, &undo).await.expect("own").archive(),
        Unspecified
    );
    let outcome = world.gateway.jobs.delete_jobs(&ada, &[undo.job_id]).await.expect("own");
    assert_eq!((outcome.deleted, outcome.kept), (vec![], vec![JobId(1)]));
    purge(&world, [1]);
    assert_eq!(world.gateway.replica.view().state.jobs_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_are_archived_or_replaced_after_the_plan_are_not_deleted() {
    let (world, mut ada) = finished(&[false; 3]).await;
    ada.allows_stale = true;
    world.log.lag();
    let mark =
        atelier_state::SetArchive { job: JobId(1), archive: atelier_state::Archive::Archived };
    world.log.apply(&[Command::SetArchive(mark)]);
    purge(&world, [2]);
    let cancel = atelier_state::Cancel { job: JobId(2), reason: String::new(), finished_ms: 1 };
    let later = Submit::new(JobId(2), "other/v1", Bytes::new());
    world.log.apply(&[Command::Submit(later), Command::Cancel(cancel)]);

    let ids = [1, 2, 3].map(|job| JobId(job).to_string());
    let catch_up = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        world.log.catch_up();
    };
    let (outcome, ()) = tokio::join!(world.gateway.jobs.delete_jobs(&ada, &ids), catch_up);
    let outcome = outcome.expect("own");
    assert_eq!(
        [outcome.kept, outcome.missing, outcome.deleted],
        [1, 2, 3].map(|it| vec![JobId(it)])
    );
    assert_eq!(world.gateway.replica.view().state.jobs_count(), 2);
}
