//! Workflows through the gateway: retries, limits, inputs and results.

use super::archive::{add_storage, archive_all, purge};
use super::models::{context, refusal};
use super::*;
use atelier_auth::Identity;
use atelier_ports::blobs::MemoryBlobs;
use atelier_state::pools::{PoolChange, Protocol};
use atelier_state::{Fail, RegisterNode, features};
use atelier_workflow::media::media_type;
use serde_json::json;

const STUDIO: &str = "studio";
const MANIFEST: &str =
    r#"{"files":[{"node":"9","filename":"a.bin","subfolder":"","type":"output"}],"outputs":{}}"#;

/// A cluster whose pool `studio` admits Ada and Bob, and has no worker.
async fn with_pool() -> (World, RequestContext, RequestContext) {
    let world = world();
    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: features::POOLS })]);
    add_pool(&world, STUDIO).await;
    admit(&world, STUDIO, &["ada", "bob"]).await;
    let (ada, bob) = (with_key(&world, "ada").await, with_key(&world, "bob").await);
    (world, ada, bob)
}

/// Creates a `generate` key for a tenant, and returns the context of its requests.
async fn with_key(world: &World, name: &str) -> RequestContext {
    let role = "generate".to_owned();
    let request = wire::CreateKeyRequest { name: name.to_owned(), role, ..Default::default() };
    world.gateway.access.generate_key(&context(), request).await.expect("created");
    let key = world.gateway.replica.view().state.auth().key_named(name).cloned().expect("a key");
    RequestContext::new(Principal { identity: Identity::Key(key), ..Principal::default() })
}

async fn add_pool(world: &World, name: &str) {
    let (name, protocol) = (name.to_owned(), "comfyui".to_owned());
    let request = wire::AddPoolRequest { name, protocol, author: None };
    world.gateway.pools.create_pool(&context(), request).await.expect("created");
}

async fn admit(world: &World, pool: &str, tenants: &[&str]) {
    let items = tenants.iter().map(|it| (*it).to_owned()).collect();
    let list = wire::ListSetting { key: format!("pools.tenants.{pool}"), items, ..<_>::default() };
    let request = wire::SetSettingsRequest { lists: vec![list], ..Default::default() };
    world.gateway.settings.change_settings(&context(), request).await.expect("set");
}

fn register(world: &World, node: u64) {
    let register = RegisterNode {
        node: NodeId(node),
        address: format!("http://127.0.0.1:{node}"),
        incarnation: 1,
        slots: 1,
        class: "comfyui".to_owned(),
        model: String::new(),
        witness: false,
        serves: Some(STUDIO.into()),
    };
    let command = Command::pools(PoolChange::Register(register, Protocol::ComfyUi));
    assert_eq!(world.log.apply(&[command]).replies, [Reply::Done]);
}

fn graph(class: &str, text: &str) -> Bytes {
    json!({ "1": { "class_type": class, "inputs": { "text": text } } }).to_string().into()
}

fn with_id(id: u128) -> wire::SubmitRequest {
    wire::SubmitRequest { job_id: JobId(id).to_string(), ..Default::default() }
}

async fn submit(
    world: &World,
    caller: &RequestContext,
    job: wire::SubmitRequest,
    text: &str,
) -> Result<wire::SubmitReply, Status> {
    world.gateway.pools.submit_workflow_json(caller, job, "", graph("Text", text)).await
}

async fn store(world: &World, content: &'static str) -> ArtifactRef {
    let (bytes, media_type) = (content.len() as u64, media_type(content.as_bytes()).to_owned());
    let digest = world.gateway.artifact_store().put(content.into()).await.expect("stored");
    ArtifactRef { digest, bytes, media_type, holders: vec![NodeId(1)] }
}

async fn complete(world: &World, job: JobId, manifest: &'static str) {
    let artifacts = vec![store(world, "a file").await, store(world, manifest).await];
    let (token, warnings) = (world.assign(job, 1), Vec::new());
    let complete = Complete { job, token, artifacts, warnings, finished_ms: 1 };
    assert_eq!(world.log.apply(&[Command::Complete(complete)]).replies, [Reply::Done]);
}

fn coded(code: Code, message: &str) -> (Code, String) {
    (code, message.to_owned())
}

#[tokio::test(start_paused = true)]
async fn nothing_about_pools_is_written_below_their_level() {
    let world = world();
    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: features::POOLS - 1 })]);
    let (gateway, context, before) =
        (&world.gateway, context(), world.gateway.replica.view().applied);
    let (name, protocol) = (STUDIO.to_owned(), "comfyui".to_owned());
    let pool = wire::AddPoolRequest { name: name.clone(), protocol, author: None };
    let key = wire::CreateKeyRequest { name, pool: STUDIO.to_owned(), ..Default::default() };
    let too_low = coded(Code::FailedPrecondition, "pools_need_level");
    assert_eq!(refusal(gateway.pools.create_pool(&context, pool).await), too_low);
    assert_eq!(refusal(gateway.inputs.put_input(&context, "", "", "a".into()).await), too_low);
    assert_eq!(refusal(submit(&world, &context, with_id(1), "a cat").await), too_low);
    assert_eq!(
        refusal(gateway.access.generate_worker_token(&context, key).await.map(drop)),
        too_low
    );
    let list = wire::ListSetting { key: "comfy.pool".to_owned(), ..Default::default() };
    let set = wire::SetSettingsRequest { lists: vec![list], ..Default::default() };
    assert_eq!(
        refusal(gateway.settings.change_settings(&context, set).await).1,
        "setting_needs_level"
    );
    assert!(gateway.settings.read_settings(&context).await.expect("read").lists.is_empty());
    assert_eq!(gateway.replica.view().applied, before);
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_its_job_whatever_has_changed_and_writes_nothing() {
    let (world, ada, bob) = with_pool().await;
    let keyed = || wire::SubmitRequest { idempotency_key: "k".to_owned(), ..Default::default() };
    let by_id = submit(&world, &ada, with_id(1), "a cat").await.expect("accepted");
    let by_key = submit(&world, &ada, keyed(), "a dog").await.expect("accepted");
    add_pool(&world, "other").await;
    admit(&world, STUDIO, &["bob"]).await;
    let before = world.gateway.replica.view().applied;

    for (first, job, text) in [(&by_id, with_id(1), "a cat"), (&by_key, keyed(), "a dog")] {
        let again = submit(&world, &ada, job.clone(), text).await.expect("a retry");
        assert_eq!(again, wire::SubmitReply { duplicate: true, ..first.clone() });
        assert_eq!(refusal(submit(&world, &ada, job, "a bird").await).0, Code::AlreadyExists);
    }
    assert_eq!(refusal(submit(&world, &bob, with_id(1), "a cat").await).0, Code::AlreadyExists);
    let ambiguous = refusal(submit(&world, &ada, with_id(2), "a cat").await);
    assert_eq!(ambiguous, coded(Code::FailedPrecondition, "comfy_pool_ambiguous"));
    assert_eq!(world.gateway.replica.view().applied, before);

    let cause = atelier_state::CancelCause::Requested;
    world.gateway.jobs.cancel(&ada, &by_key.job_id, cause).await.expect("cancelled");
    purge(&world, [id(&by_key).0]);
    let again = refusal(submit(&world, &ada, keyed(), "a dog").await);
    assert_eq!(again, coded(Code::NotFound, "key_job_deleted"));
}

#[tokio::test(start_paused = true)]
async fn an_input_serves_only_the_tenant_that_has_uploaded_it() {
    let (world, ada, bob) = with_pool().await;
    let upload = async |caller| {
        let input = world.gateway.inputs.put_input(caller, "", "Voice.WAV", "a sound".into()).await;
        input.expect("stored").name
    };
    let adas = upload(&ada).await;
    assert!(adas.ends_with(".wav"), "{adas}");
    let read = async |caller| world.gateway.results.read_artifact(caller, &adas[..64]).await;
    let missing = coded(Code::NotFound, "workflow_input_not_found");
    assert_eq!(refusal(submit(&world, &bob, with_id(1), &adas).await), missing);
    let expired = format!("{}{}", "0".repeat(64), &adas[64..]);
    assert_eq!(refusal(submit(&world, &ada, with_id(1), &expired).await), missing);

    submit(&world, &ada, with_id(1), &adas).await.expect("accepted");
    assert_eq!(read(&ada).await.expect("her job names it"), "a sound");
    assert_eq!(refusal(read(&bob).await).0, Code::NotFound);
    let bobs = upload(&bob).await;
    assert_ne!(bobs, adas);
    submit(&world, &bob, with_id(2), &bobs).await.expect("he has the content too");
}

#[tokio::test(start_paused = true)]
async fn an_input_is_young_again_when_its_job_is_accepted() {
    use atelier_artifacts::{ArtifactParts, ArtifactSettings, Artifacts};
    use atelier_ports::blob_store::MemoryShelf;
    let (mut world, ada, _) = with_pool().await;
    let clock: Arc<dyn Clock> = Arc::new(TokioClock(tokio::time::Instant::now()));
    let (status, view) = (world.log.status(), world.log.view());
    let (shelf, lines) =
        (Arc::new(MemoryShelf::new(clock.clone())), world.gateway.parts.leader.lines.clone());
    let parts = ArtifactParts { shelf, lines, status, view, clock: clock.clone() };
    let settings = ArtifactSettings::new("test");
    let lifetime = settings.unnamed_kept;
    world.gateway.reconfigure(|it| it.artifacts = Arc::new(Artifacts::new(parts, settings)));
    world.gateway.reconfigure(|parts| parts.clock = clock);
    let used =
        world.gateway.inputs.put_input(&ada, "", "", "used".into()).await.expect("stored").name;
    world.gateway.inputs.put_input(&ada, "", "", "unused".into()).await.expect("stored");
    tokio::time::advance(lifetime).await;

    let job = submit(&world, &ada, with_id(1), &used).await.expect("accepted").job_id;
    // Now only its age protects the input, as it does before the job is committed.
    world
        .gateway
        .jobs
        .cancel(&ada, &job, atelier_state::CancelCause::Requested)
        .await
        .expect("own");
    purge(&world, [1]);
    assert_eq!(world.gateway.artifact_store().collect().await.expect("collected"), 1);
    assert!(world.gateway.results.read_artifact(&context(), &used[..64]).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_unknown_class_is_refused_only_if_every_worker_has_reported() {
    let (world, ada, _) = with_pool().await;
    let with_class = async |class| {
        world
            .gateway
            .pools
            .submit_workflow_json(&ada, <_>::default(), STUDIO, graph(class, ""))
            .await
    };
    let unsupported = refusal(with_class("SaveImageWebsocket").await);
    assert_eq!(unsupported, coded(Code::InvalidArgument, "workflow_class_unsupported"));
    with_class("Custom").await.expect("the pool has no worker");
    register(&world, 1);
    with_class("Custom").await.expect("its worker has no catalog");
    let catalog = r#"{"object_info":{"Text":{"input":{}}},"models":{},"system_stats":{}}"#;
    let report = PoolChange::ReportCatalog(NodeId(1), store(&world, catalog).await);
    world.log.apply(&[Command::pools(report)]);
    with_class("Text").await.expect("it is known");
    let unknown = refusal(with_class("Custom").await);
    assert_eq!(unknown, coded(Code::InvalidArgument, "workflow_class_unknown"));
}

#[tokio::test(start_paused = true)]
async fn what_a_workflow_does_not_use_is_reported_and_credentials_are_not_stored() {
    let (world, ada, _) = with_pool().await;
    let body = json!({
        "prompt": { "1": { "class_type": "Text" } },
        "extra_data": { "api_key_comfy_org": "secret" },
        "front": true,
        "prompt_id": "mine",
    });
    let (model_version, job_id) = ("v2".to_owned(), JobId(1).to_string());
    let job = wire::SubmitRequest { job_id, model_version, random_seed: true, ..cat() };
    let json = body.to_string().into();
    let accepted =
        world.gateway.pools.submit_workflow_json(&ada, job, "", json).await.expect("accepted");
    let job = world.gateway.jobs.read_job(&ada, &accepted.job_id).await.expect("read");
    let fields = Vec::from_iter(job.warnings.iter().map(|it| it.field.as_str()));
    let expected = "api_key_comfy_org text_to_image model_version random_seed front prompt_id";
    assert_eq!(fields.join(" "), expected);
    assert_eq!((job.parameters, &*job.served_model, &*job.pool), (None, "", STUDIO));
    let workflow = job.workflow.expect("a workflow");
    let stored =
        world.gateway.results.read_workflow_request(&ada, &workflow).await.expect("stored");
    assert!(!String::from_utf8_lossy(&stored).contains("secret"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_workflow_is_retried_while_its_pool_admits_the_tenant() {
    let (world, ada, _) = with_pool().await;
    register(&world, 1);
    for job in [1, 2] {
        submit(&world, &ada, with_id(job), "a cat").await.expect("accepted");
        let (job, error) = (JobId(job), "broken".to_owned());
        let fail =
            Fail { job, token: world.assign(job, 1), error, permanent: true, finished_ms: 1 };
        world.log.apply(&[Command::Fail(fail)]);
    }
    let retry =
        world.gateway.submissions.retry(&ada, &JobId(1).to_string()).await.expect("retried");
    let job = world.gateway.jobs.read_job(&ada, &retry.job_id).await.expect("read");
    assert_eq!((&*job.pool, &*job.workflow.expect("a workflow").summary), (STUDIO, "a cat"));

    admit(&world, STUDIO, &["bob"]).await;
    let refused = world
        .gateway
        .submissions
        .retry(&ada, &JobId(2).to_string())
        .await
        .expect_err("not admitted");
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains(r#""ada" may not use the pool "studio""#), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_manifest_must_be_valid_and_name_every_file() {
    let (world, ada, _) = with_pool().await;
    register(&world, 1);
    let manifest_of = async |job| {
        let state = world.gateway.replica.view().state;
        world.gateway.results.manifest_of(state.job(JobId(job)).expect("a job")).await
    };
    for (job, manifest) in [(1, MANIFEST), (2, r#"{"files":[],"outputs":{}}"#), (3, r#"{"a":1}"#)] {
        submit(&world, &ada, with_id(job), "a cat").await.expect("accepted");
        assert_eq!(refusal(manifest_of(job).await).0, Code::NotFound);
        complete(&world, JobId(job), manifest).await;
    }
    assert_eq!(manifest_of(1).await.expect("valid").files[0].filename, "a.bin");
    for job in [2, 3] {
        let invalid = refusal(manifest_of(job).await);
        assert_eq!(invalid, coded(Code::DataLoss, "workflow_manifest_invalid"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_kept_workflow_is_listed_and_read_after_its_purge() {
    let (mut world, ada, bob) = with_pool().await;
    let (blobs, job) = (MemoryBlobs::default(), JobId(1));
    let archiver = add_storage(&mut world, &blobs);
    register(&world, 1);
    let kept = wire::SubmitRequest { keep: true, ..with_id(1) };
    submit(&world, &ada, kept, "A cat").await.expect("accepted");
    complete(&world, job, MANIFEST).await;
    archive_all(&world, &archiver).await;
    purge(&world, [1]);
    add_storage(&mut world, &blobs);

    let found = async |caller, text| {
        let page =
            world.gateway.archive.search_kept_jobs(caller, None, None, true, Some(text)).await;
        page.expect("listed").jobs.len()
    };
    assert_eq!(
        [found(&ada, "a c").await, found(&ada, "dog").await, found(&bob, "a c").await],
        [1, 0, 0]
    );
    let read = world.gateway.jobs.read_job(&ada, &job.to_string()).await.expect("archived");
    let workflow = read.workflow.expect("a workflow");
    assert_eq!(read.artifacts.len(), 1);
    for (digest, content) in [(&read.artifacts[0].digest, "a file"), (&workflow.manifest, MANIFEST)]
    {
        assert_eq!(
            world.gateway.results.read_artifact(&ada, digest).await.expect("archived"),
            content
        );
        assert_eq!(
            refusal(world.gateway.results.read_artifact(&bob, digest).await).0,
            Code::NotFound
        );
    }
    let request =
        world.gateway.results.read_workflow_request(&ada, &workflow).await.expect("archived");
    assert!(String::from_utf8_lossy(&request).contains("A cat"));
}

#[tokio::test(start_paused = true)]
async fn a_job_of_an_images_pool_has_its_parameters_and_is_found_by_its_prompt() {
    use prost::Message;
    let (world, ada, _) = with_pool().await;
    let add = PoolChange::Add("flux".to_owned(), Protocol::OpenAiImages, Author::default());
    let image = wire::TextToImage { prompt: "a cat".to_owned(), images: 1, ..Default::default() };
    let parameters = wire::PoolImages { image: Some(image.clone()), ..Default::default() };
    let job =
        Submit::new(JobId(1), Protocol::OpenAiImages.kind(), parameters.encode_to_vec().into());
    let job = Submit { queue: Some("flux".into()), tenant: "ada".into(), ..job };
    world.log.apply(&[Command::pools(add), Command::Submit(job)]);
    let filter = JobFilter::new(None, None, Some("CAT"));
    let listed =
        world.gateway.jobs.search_jobs(&ada, <_>::default(), filter).await.expect("listed");
    let job = listed.into_inner().jobs.remove(0);
    assert_eq!((&*job.pool, &*job.served_model, &*job.path, job.workflow), ("flux", "", "", None));
    assert_eq!(job.parameters, Some(wire::job::Parameters::TextToImage(image)));
}
