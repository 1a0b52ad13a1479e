//! The dial-out workers of a pool: honest ones with the real client, and others with raw requests.

use super::*;
use atelier_engine::pool::CATALOG_BYTES_MAX;
use atelier_engine::port::EngineState;
use atelier_engine::testing::PaperPool;
use atelier_fleet::client::{Credential, RemoteWorker, WorkerEnd, WorkerOptions, WorkerParts};
use atelier_net::system::{SystemClock, SystemEntropy, TonicDial};
use atelier_state::pools::{PoolChange, Protocol};
use atelier_state::registry::{Manifest, NodeModels, RegistryChange};
use atelier_state::{Phase, RemoveNode};
use prost::Message;

const POOL: &str = "studio";
/// The seed of a key that is confined to the pool.
const CONFINED: u8 = 9;
const PNG: &[u8] = b"\x89PNG\r\n\x1a\n";
const JSON: &str = "application/json";

fn manifest(files: usize) -> Vec<u8> {
    let file = r#"{"node":"9","filename":"a.png","subfolder":"","type":"output"}"#;
    format!(r#"{{"files":[{}],"outputs":{{}}}}"#, vec![file; files].join(",")).into_bytes()
}

fn is_invalid(reply: &Reply) -> bool {
    matches!(reply, Reply::Refused(Refusal::Invalid(_)))
}

fn job_of_pool(leader: &Running, protocol: Protocol, parameters: Vec<u8>) -> Submit {
    let id = JobId(state(leader).applied().0.into());
    let submit = Submit::new(id, protocol.kind(), parameters.into());
    Submit { queue: Some(POOL.into()), tenant: "default".into(), ..submit }
}

async fn add_confined_key(leader: &Running) {
    let Fingerprint { id, hash } = Fingerprint::of_key(&secret(CONFINED)).expect("a key");
    let mut key = WorkerKey::new(id, "confined".to_owned(), 1, 0, Digest(*hash.as_bytes()));
    key.pool = Some(POOL.to_owned());
    let create = Command::ChangeFleet(FleetChange::CreateKey(key, Author::default()));
    assert_eq!(commit(leader, vec![create]).await, [Reply::Done]);
}

async fn start_worker(node: &Running, seed: u8, engine: Arc<dyn Engine>) -> RemoteWorker {
    let entropy = Arc::new(SystemEntropy::open().expect("it opens"));
    let parts =
        WorkerParts::new(Arc::new(TonicDial), Arc::new(SystemClock::new()), entropy, Some(engine));
    let address = format!("http://{}", node.peer.grpc_address().expect("it listens"));
    let mut options = WorkerOptions::new(vec![address], Credential::Key(secret(seed)));
    options.grace = SOON;
    RemoteWorker::start(parts, options).await.expect("it enrolls")
}

impl Worker {
    async fn join(node: &Running, nonce: u64, protocol: Protocol) -> Worker {
        let worker = Worker::enroll(node, key(RENTED), nonce).await;
        assert_eq!(worker.report(&worker.in_pool(protocol, "class"), &[]).await, Reply::Done);
        worker
    }

    fn in_pool(&self, protocol: Protocol, class: &str) -> Command {
        let plain = self.registration().registration().cloned().expect("a registration");
        let record = RegisterNode { serves: Some(POOL.into()), class: class.into(), ..plain };
        Command::pools(PoolChange::Register(record, protocol))
    }

    async fn lease_of_pool(&self, leader: &Running, submit: Submit) -> Lease {
        let assign = Assign { job: submit.job, node: self.id, incarnation: 1 };
        let job = submit.job;
        commit(leader, vec![Command::Submit(submit), Command::Assign(assign)]).await;
        (job, state(leader).job(job).and_then(|job| job.lease().copied()).expect("leased").token)
    }

    async fn put_as(
        &self,
        lease: Option<Lease>,
        media_type: &str,
        data: &[u8],
    ) -> (ArtifactRef, Bytes) {
        let (file, receipt) = self.put(lease, data).await.expect("stored");
        (ArtifactRef { media_type: media_type.to_owned(), ..file }, receipt)
    }

    async fn finish(&self, lease: Lease, files: &[&(ArtifactRef, Bytes)]) -> Reply {
        let (files, receipts): (Vec<_>, Vec<_>) = files.iter().map(|it| (**it).clone()).unzip();
        self.report(&complete(lease, files), &receipts).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dial_out_worker_reports_its_catalog_and_progress_and_finishes_before_it_leaves() {
    let data = TempDir::new().expect("a directory");
    let nodes = nodes(&data, 3, |_| {}).await;
    add_confined_key(&nodes[0]).await;
    let engine = PaperPool::new(POOL, Protocol::ComfyUi);
    engine.catalog.send_replace(r#"{"object_info":{}}"#.into());
    let worker = start_worker(&nodes[1], CONFINED, engine.clone()).await;
    reach(&nodes[0], |state| state.pool(POOL).is_some_and(|it| !it.catalogs.is_empty())).await;

    let request = state(&nodes[0]).pool(POOL).expect("it exists").distinct_catalogs()[0];
    let parameters = wire::Workflow { request: request.to_string(), ..Default::default() };
    let submit = job_of_pool(&nodes[0], Protocol::ComfyUi, parameters.encode_to_vec());
    let job = submit.job;
    commit(&nodes[0], vec![Command::Submit(submit)]).await;
    reach(&nodes[2], |state| state.job(job).is_some()).await;
    let watch =
        wire::WatchRequest { job_id: job.to_string(), previews: true, ..Default::default() };
    let mut events = nodes[2].client.clone().watch(watch).await.expect("known").into_inner();
    let first_step = async {
        loop {
            let event = events.message().await.expect("no failure").expect("the job runs");
            if let Some(progress) = event.progress {
                return (progress.stage, progress.steps, event.preview);
            }
        }
    };
    let (stage, steps, preview) = tokio::time::timeout(SOON, first_step).await.expect("it comes");
    assert_eq!((stage, steps), (format!("node:{}", PaperPool::NODE), PaperPool::STEPS));
    assert_eq!(preview[..], *PaperPool::PREVIEW);
    assert_eq!(engine.begun.borrow()[0].inputs.0[&request], r#"{"object_info":{}}"#);

    let id = worker.node();
    let stopped = tokio::spawn(worker.stop());
    reach(&nodes[0], |state| state.node(id).is_some_and(|it| it.slots == 0)).await;
    let images = (0..63).map(|number| ("image/png", [PNG, &[number][..]].concat().into()));
    let large = ("application/octet-stream", vec![7; 20 << 20].into());
    engine.succeed_with(images.chain([large, (JSON, manifest(64).into())]));
    stopped.await.expect("it leaves");
    reach(&nodes[0], |state| state.node(id).is_none()).await;
    let job = state(&nodes[0]).job(job).cloned().expect("it is retained");
    assert_eq!((&job.phase, job.leases, job.files().len()), (&Phase::Succeeded, 1, 64));
    assert!(job.artifacts.iter().all(|it| it.holders.len() >= 2));
    drop(events);
    for node in nodes {
        stop(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_worker_ends_with_the_cause() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    add_confined_key(&node).await;
    let add = PoolChange::Add(POOL.to_owned(), Protocol::ComfyUi, Author::default());
    let mut relay = Worker::enroll(&node, key(RENTED), 1).await.registration();
    if let Command::RegisterNode(record) = &mut relay {
        (record.node, record.serves) = (NodeId(777), Some("chat".into()));
    }
    commit(&node, vec![Command::pools(add)]).await;
    let engines: [(u8, Arc<dyn Engine>, &str); 4] = [
        (RENTED, PaperPool::new("chat", Protocol::ComfyUi), "a served model has this name"),
        (RENTED, PaperPool::new(POOL, Protocol::OpenAiImages), "has another protocol"),
        (CONFINED, PaperPool::new("other", Protocol::ComfyUi), "for one pool only"),
        (CONFINED, Arc::new(PaperEngine::new(Duration::ZERO)), "--upstream and --protocol"),
    ];
    assert_eq!(commit(&node, vec![relay]).await, [Reply::Done]);
    for (seed, engine, cause) in engines {
        let worker = start_worker(&node, seed, engine).await;
        let end = tokio::time::timeout(SOON, worker.ended()).await.expect("it ends");
        assert!(matches!(&end, WorkerEnd::Refused(text) if text.contains(cause)), "{end}");
        let id = worker.node();
        worker.abandon().await;
        reach(&node, |state| state.node(id).is_none()).await;
    }
    let remove = RemoveNode { node: NodeId(777), author: Author::default() };
    commit(&node, vec![Command::RemoveNode(remove)]).await;
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workflows_result_has_true_media_types_and_ends_with_its_manifest() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::join(&node, 1, Protocol::ComfyUi).await;
    assert!(is_invalid(&worker.report(&worker.in_pool(Protocol::ComfyUi, "\x1b[2J"), &[]).await));
    let lease = worker.lease_of_pool(&node, job_of_pool(&node, Protocol::ComfyUi, vec![])).await;
    let image = worker.put_as(Some(lease), "image/png", PNG).await;
    let page = worker.put_as(Some(lease), "image/png", b"<html>").await;
    let of_one = worker.put_as(Some(lease), JSON, &manifest(1)).await;
    let of_two = worker.put_as(Some(lease), JSON, &manifest(2)).await;
    let other = worker.put_as(Some(lease), JSON, br#"{"files":7}"#).await;
    for forged in [
        vec![&page, &of_one],
        vec![&image],
        vec![&image, &other],
        vec![&image, &of_two],
        vec![&of_one, &image],
    ] {
        assert!(is_invalid(&worker.finish(lease, &forged).await));
    }
    let too_large = vec![0; atelier_artifacts::ARTIFACT_BYTES_MAX + 1];
    assert_eq!(code(worker.put(Some(lease), &too_large).await), Some(Code::InvalidArgument));
    assert_eq!(worker.finish(lease, &[&image, &of_one, &of_two]).await, Reply::Done);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_of_images_returns_as_many_images_as_were_asked_for() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::join(&node, 1, Protocol::OpenAiImages).await;
    let image = Some(wire::TextToImage { images: 2, ..prompt("cats") });
    let parameters = wire::PoolImages { image, ..Default::default() }.encode_to_vec();
    let submit = job_of_pool(&node, Protocol::OpenAiImages, parameters);
    let lease = worker.lease_of_pool(&node, submit).await;
    assert_eq!(code(worker.put(Some(lease), b"<html>").await), Some(Code::InvalidArgument));
    assert_eq!(code(worker.put(None, br#"{"object_info":{}}"#).await), DENIED);
    let png = worker.put_as(Some(lease), "image/png", PNG).await;
    let jpeg = worker.put_as(Some(lease), "image/jpeg", PaperPool::PREVIEW).await;
    assert_eq!(code(worker.put(Some(lease), &[PNG, PNG].concat()).await), DENIED);
    assert!(is_invalid(&worker.finish(lease, &[&png]).await));
    assert_eq!(worker.finish(lease, &[&png, &jpeg]).await, Reply::Done);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_catalog_is_bounded_json_that_its_worker_has_stored_as_one() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::join(&node, 1, Protocol::ComfyUi).await;
    let lease = worker.lease_of_pool(&node, job_of_pool(&node, Protocol::ComfyUi, vec![])).await;
    let other = Worker::join(&node, 2, Protocol::ComfyUi).await;
    let text = br#"{"object_info":{}}"#;
    let too_large = [&text[..], &vec![b' '; CATALOG_BYTES_MAX][..]].concat();
    for refused in [PNG, &too_large[..]] {
        assert_eq!(code(worker.put(None, refused).await), Some(Code::InvalidArgument));
    }
    for ((catalog, receipt), is_valid) in [
        (worker.put_as(Some(lease), JSON, text).await, false),
        (other.put_as(None, JSON, text).await, false),
        (worker.put_as(None, JSON, text).await, true),
    ] {
        let report = Command::pools(PoolChange::ReportCatalog(worker.id, catalog));
        assert_eq!(worker.report(&report, &[receipt]).await == Reply::Done, is_valid);
    }
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_of_a_pool_gets_no_model_file() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    add_confined_key(&node).await;
    let (trusted, weights) = (Worker::enroll(&node, cluster_token(), 1).await, b"weights");
    trusted.upload(weights).await.expect("uploaded");
    let finish = pb::FinishFilesRequest { files: wire_file(weights).into_iter().collect() };
    trusted.client.clone().finish_files(finish).await.expect("stored");
    let own = Some(Manifest::new("tiny", [("weights".to_owned(), file(weights))]).expect("valid"));
    let report = RegistryChange::Report(trusted.id, Some(NodeModels { own, ..Default::default() }));
    assert_eq!(trusted.report(&Command::registry(report, 1), &[]).await, Reply::Done);
    assert_eq!(trusted.download(weights).await, [None; 2]);

    let mut client = connect(&node, vec![key(CONFINED)], Arc::default());
    let id = NodeId(client.enroll(enrollment(2)).await.expect("enrolled").get_ref().node);
    let headers = vec![key(CONFINED), (WORKER, format!("{}:2", id.0))];
    let client = connect(&node, headers.clone(), Arc::default());
    let confined = Worker { id, headers, client, received: Arc::default() };
    assert_eq!(confined.download(weights).await, [DENIED; 2]);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_says_that_its_server_is_down_and_works_when_that_is_back() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let engine = PaperPool::new(POOL, Protocol::ComfyUi);
    let ready = engine.state.send_replace(EngineState::Unfit("connection refused".to_owned()));
    let worker = start_worker(&node, RENTED, engine.clone()).await;
    reach(&node, |state| state.pool(POOL).is_some()).await;
    assert_eq!(worker.unready_reasons(), ["the engine is unfit: connection refused"]);
    engine.state.send_replace(ready);
    reach(&node, |state| state.node(worker.node()).is_some_and(|it| it.slots == 1)).await;
    worker.stop().await;
    stop(node).await;
}
