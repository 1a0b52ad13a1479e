//! Keeping jobs, and reading them after their purge.

mod deletion;
mod pages;
mod stars;

use super::models::context;
use super::tenants::keyed;
use super::*;
use atelier_backup::archive::{Archiver, ArchiverParts};
use atelier_ports::blobs::{BlobStore, MemoryBlobs};
use atelier_state::auth::Role;
use atelier_state::{Forget, features};
use wire::ArchiveState::{Archived, Pending, Unspecified};

fn kept_cat() -> wire::SubmitRequest {
    wire::SubmitRequest { keep: true, ..cat() }
}

fn raise(world: &World) {
    raise_to(world, features::KEPT_BY_INDEX);
}

fn raise_to(world: &World, level: u32) {
    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
}

/// Submits and completes a job of a tenant, and returns the digest of its image.
async fn complete(world: &World, job: JobId, tenant: &str, keep: bool, png: Bytes) -> Digest {
    let request = wire::SubmitRequest { job_id: job.to_string(), keep, ..cat() };
    world
        .gateway
        .submissions
        .submit_job(&keyed(Role::Generate, tenant), request)
        .await
        .expect("accepted");
    let (bytes, media_type, holders) = (png.len() as u64, "image/png".to_owned(), vec![NodeId(1)]);
    let digest = world.gateway.artifact_store().put(png).await.expect("stored");
    let artifacts = vec![ArtifactRef { digest, bytes, media_type, holders }];
    let (token, warnings) = (world.assign(job, 1), Vec::new());
    let complete = Complete { job, token, artifacts, warnings, finished_ms: 1 };
    world.log.apply(&[Command::Complete(complete)]);
    digest
}

pub(super) async fn archive_all(world: &World, archiver: &Arc<Archiver>) {
    let mut view = world.log.view();
    tokio::select! {
        () = archiver.clone().run(CancellationToken::new()) => unreachable!("it is not shut down"),
        _ = view.wait_for(|view| view.state.archive_backlog_count() == 0) => {}
    }
}

pub(super) fn purge(world: &World, jobs: impl IntoIterator<Item = u128>) {
    world.log.apply(&[Command::Forget(Forget { jobs: jobs.into_iter().map(JobId).collect() })]);
}

/// Gives the node object storage, and replaces its artifact store with an empty one.
pub(super) fn add_storage(world: &mut World, blobs: &(impl BlobStore + Clone)) -> Arc<Archiver> {
    let other =
        crate::testing::world_of(world.log.clone(), Arc::new(atelier_net::system::TonicDial));
    let empty = other.gateway.parts.artifacts.clone();
    drop(other);
    let empty = Arc::into_inner(empty).expect("nothing shares it");
    world.gateway.reconfigure(|parts| {
        parts.artifacts = Arc::new(empty.with_bucket(Some(Arc::new(blobs.clone()))))
    });
    let log = world.log.clone();
    let archiver = Arc::new(Archiver::new(ArchiverParts {
        blobs: Arc::new(blobs.clone()),
        artifacts: world.gateway.parts.artifacts.clone(),
        status: log.status(),
        view: log.view(),
        clock: world.gateway.parts.clock.clone(),
        propose: Arc::new(move |command| {
            log.apply(&[command]);
            std::future::ready(Ok(())).boxed()
        }),
    }));
    world.gateway.reconfigure(|parts| parts.archive = Some(archiver.clone()));
    archiver
}

#[tokio::test(start_paused = true)]
async fn keep_is_refused_below_its_level_and_without_storage() {
    let world = world();
    let early = world.refused_submit(Request::new(kept_cat())).await;
    assert!(early.message().contains("feature level 12"), "{early}");
    raise(&world);
    let request = wire::KeepJobRequest { job_id: world.submit().await.job_id, undo: false };
    let later = world.gateway.archive.set_keep(&context(), &request).await.expect_err("refused");
    for refused in [later, world.refused_submit(Request::new(kept_cat())).await] {
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().contains("storage.url"), "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeat_adds_keep_and_only_the_owner_undoes_it() {
    let (mut world, ada) = (world(), keyed(Role::Generate, "ada"));
    raise(&world);
    add_storage(&mut world, &MemoryBlobs::default());
    let job_id = world.gateway.submissions.submit_job(&ada, cat()).await.expect("accepted").job_id;
    let repeat = wire::SubmitRequest { job_id: job_id.clone(), ..kept_cat() };
    assert!(world.gateway.submissions.submit_job(&ada, repeat).await.expect("accepted").duplicate);
    let undo = wire::KeepJobRequest { job_id: job_id.clone(), undo: true };
    let other = world.gateway.archive.set_keep(&keyed(Role::Generate, "bob"), &undo).await;
    assert_eq!(other.expect_err("not visible").code(), Code::NotFound);
    let pending = world.gateway.jobs.read_job(&ada, &job_id).await.expect("own");
    assert_eq!((pending.archive(), pending.objects.len()), (Pending, 0));
    assert_eq!(
        world.gateway.archive.set_keep(&ada, &undo).await.expect("own").archive(),
        Unspecified
    );
}

#[tokio::test(start_paused = true)]
async fn a_purged_job_and_its_image_are_served_to_its_tenant_from_the_archive() {
    let (mut world, ada, blobs) = (world(), keyed(Role::Generate, "ada"), MemoryBlobs::default());
    raise(&world);
    world.register(1);
    let archiver = add_storage(&mut world, &blobs);
    let job = id(&world.gateway.submissions.submit_job(&ada, kept_cat()).await.expect("accepted"));
    let digest = world.gateway.artifact_store().put("png".into()).await.expect("stored");
    let media_type = "image/png".to_owned();
    let artifacts = vec![ArtifactRef { digest, bytes: 3, media_type, holders: vec![NodeId(1)] }];
    let token = world.assign(job, 1);
    let complete = Complete { job, token, artifacts, warnings: Vec::new(), finished_ms: 1 };
    world.log.apply(&[Command::Complete(complete)]);
    let mut view = world.log.view();
    tokio::select! {
        () = archiver.run(CancellationToken::new()) => unreachable!("it is not shut down"),
        _ = view.wait_for(|view| view.state.is_archived(&digest)) => {}
    }
    let (id, digest) = (job.to_string(), digest.to_string());
    let before = world.gateway.jobs.read_job(&ada, &id).await.expect("own");
    assert_eq!(before.archive(), Archived);

    world.log.apply(&[Command::Forget(Forget { jobs: vec![job] })]);
    add_storage(&mut world, &blobs);
    for caller in [&ada, &keyed(Role::Operate, "")] {
        assert_eq!(world.gateway.jobs.read_job(caller, &id).await.expect("archived"), before);
        assert_eq!(
            world.gateway.results.read_artifact(caller, &digest).await.expect("archived"),
            "png"
        );
    }
    for caller in [keyed(Role::Generate, "bob"), keyed(Role::View, "")] {
        let job = world.gateway.jobs.read_job(&caller, &id).await.expect_err("not visible");
        let image =
            world.gateway.results.read_artifact(&caller, &digest).await.expect_err("not visible");
        assert_eq!([job.code(), image.code()], [Code::NotFound; 2]);
    }

    let directory = format!("results/cluster-0000000000000000/ada/{id}-{}", before.log_index);
    let name = format!("{directory}/0.png");
    assert_eq!(before.objects, [name.as_str()]);
    blobs.put(&name, "other".into()).await.expect("memory takes it");
    let damaged = world.gateway.results.read_artifact(&ada, &digest).await.expect_err("damaged");
    assert!(
        damaged.message().contains("damaged") && !damaged.message().contains(&name),
        "{damaged}"
    );

    let list = || world.gateway.archive.read_kept_jobs(&ada, None, None, false);
    assert_eq!(list().await.expect("listed").jobs, [before]);
    blobs.put(&format!("{directory}/job.json"), "{}".into()).await.expect("memory takes it");
    assert_eq!(list().await.expect("listed").damaged, [job]);
}

#[tokio::test(start_paused = true)]
async fn a_setting_of_a_later_level_is_refused_before_it_reaches_the_log() {
    let world = world();
    raise_to(&world, features::ARCHIVE);
    let before = world.gateway.replica.view().applied;
    let value = Some(wire::SettingValue { value: Some(wire::setting_value::Value::Number(600)) });
    let changes = vec![wire::SettingChange { key: "models.phase_timeout_s".to_owned(), value }];
    let request = Request::new(wire::SetSettingsRequest { changes, ..Default::default() });
    let refused = world.gateway.set_settings(request).await.expect_err("the level is too low");
    assert!(refused.message().contains("needs feature level 14"), "{refused}");
    assert_eq!(world.gateway.replica.view().applied, before);
}

#[tokio::test(start_paused = true)]
async fn a_reused_id_does_not_hide_another_tenants_kept_job() {
    let (mut world, blobs) = (world(), MemoryBlobs::default());
    raise(&world);
    world.register(1);
    let archiver = add_storage(&mut world, &blobs);
    let (world, job) = (&world, JobId(7));
    let submit = async |tenant: &str| {
        let request = wire::SubmitRequest { job_id: job.to_string(), ..kept_cat() };
        world
            .gateway
            .submissions
            .submit_job(&keyed(Role::Generate, tenant), request)
            .await
            .expect("accepted");
    };
    let archive = async |png: &'static str, finished_ms: u64| {
        let digest = world.gateway.artifact_store().put(png.into()).await.expect("stored");
        let (media_type, holders) = ("image/png".to_owned(), vec![NodeId(1)]);
        let artifacts = vec![ArtifactRef { digest, bytes: 3, media_type, holders }];
        let (token, warnings) = (world.assign(job, 1), Vec::new());
        let complete = Complete { job, token, artifacts, warnings, finished_ms };
        world.log.apply(&[Command::Complete(complete)]);
        let mut view = world.log.view();
        tokio::select! {
            () = archiver.clone().run(CancellationToken::new()) => unreachable!("it is not shut down"),
            _ = view.wait_for(|view| view.state.is_archived(&digest)) => {}
        }
    };
    let tenants = async |context: RequestContext, only_purged: bool| {
        let page = world.gateway.archive.read_kept_jobs(&context, None, None, only_purged).await;
        Vec::from_iter(page.expect("listed").jobs.into_iter().map(|job| job.tenant))
    };
    submit("ada").await;
    archive("one", 1).await;
    world.log.apply(&[Command::Forget(Forget { jobs: vec![job] })]);

    submit("bob").await;
    assert_eq!(tenants(keyed(Role::Admin, ""), false).await, ["ada"]);
    archive("two", 2).await;
    assert_eq!(tenants(keyed(Role::Admin, ""), false).await, ["bob", "ada"]);
    assert_eq!(tenants(keyed(Role::Admin, ""), true).await, ["ada"]);
    assert_eq!(tenants(keyed(Role::Generate, "bob"), false).await, ["bob"]);
}

#[tokio::test(start_paused = true)]
async fn a_purged_image_is_an_input_for_its_tenant_and_is_stored_again() {
    let (mut world, blobs) = (world(), MemoryBlobs::default());
    raise(&world);
    world.register(1);
    let archiver = add_storage(&mut world, &blobs);
    let png = atelier_imaging::to_png(&image::RgbImage::new(64, 64));
    let digest = complete(&world, JobId(1), "ada", true, png).await.to_string();
    archive_all(&world, &archiver).await;
    purge(&world, [1]);
    add_storage(&mut world, &blobs);

    let source = Some(wire::Source { image: digest, strength: 0.6, ..Default::default() });
    let asked =
        wire::TextToImage { prompt: "a dog".to_owned(), steps: 8, source, ..Default::default() };
    let parameters = Some(wire::submit_request::Parameters::TextToImage(asked));
    let request = wire::SubmitRequest { parameters, ..cat() };
    let other =
        world.gateway.submissions.submit_job(&keyed(Role::Generate, "bob"), request.clone()).await;
    assert_eq!(other.expect_err("not visible").code(), Code::NotFound);
    let own = world.gateway.submissions.submit_job(&keyed(Role::Generate, "ada"), request).await;
    let job = world.gateway.jobs.read_job(&context(), &own.expect("accepted").job_id).await;
    let Some(wire::job::Parameters::TextToImage(asked)) = job.expect("known").parameters else {
        panic!("the parameters come back")
    };
    let input = asked.source.expect("it has one").image.parse().expect("a digest");
    assert!(matches!(world.gateway.parts.artifacts.here(input).await, Ok(Some(_))));
}

#[tokio::test(start_paused = true)]
async fn below_level_19_nothing_is_written_and_the_doctor_says_why() {
    let (mut world, blobs) = (world(), MemoryBlobs::default());
    raise_to(&world, features::FLEET);
    world.register(1);
    let archiver = add_storage(&mut world, &blobs);
    complete(&world, JobId(1), "ada", true, "png".into()).await;
    let archived = tokio::time::timeout(Duration::from_secs(60), archive_all(&world, &archiver));
    assert!(archived.await.is_err());
    assert_eq!(blobs.list("").await, Ok(Vec::new()));
    let finding = crate::diagnostics::archive::check(
        &world.gateway.replica.view().state,
        Some(&*archiver),
        1,
    );
    assert!(format!("{finding:?}").contains("at feature level 17"), "{finding:?}");

    raise(&world);
    archive_all(&world, &archiver).await;
    assert_eq!(blobs.list("results").await.expect("listed").len(), 2);
}
