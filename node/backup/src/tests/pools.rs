//! A pool, its catalog and its unfinished jobs survive a backup and a restore.

use super::*;
use atelier_artifacts::{DirectoryShelf, digest_of};
use atelier_proto::client::v1 as wire;
use atelier_state::pools::{PoolChange, Protocol};
use atelier_state::{Fail, FencingToken};
use prost::Message;

const POOL: &str = "studio";

/// Makes the nodes 1 and 2 the workers of a pool.
pub(crate) fn join_pool(log: &MemoryLog, protocol: Protocol) {
    log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: features::POOLS })]);
    for node in [NodeId(1), NodeId(2)] {
        let register = RegisterNode {
            node,
            address: format!("http://node-{node}:7861"),
            incarnation: 1,
            slots: 9,
            class: "paper".to_owned(),
            model: String::new(),
            witness: false,
            serves: Some(POOL.into()),
        };
        let joined = log.apply(&[Command::pools(PoolChange::Register(register, protocol))]);
        assert_eq!(joined.replies, [Reply::Done]);
    }
}

/// Submits a kept job, and leases it to node 1.
pub(crate) fn lease_in_pool(
    log: &MemoryLog,
    job: u128,
    protocol: Protocol,
    parameters: Vec<u8>,
) -> (JobId, FencingToken) {
    let (job, queue, tenant) = (JobId(job), Some(POOL.into()), "default".into());
    let submit = Submit::new(job, protocol.kind(), parameters.into());
    log.apply(&[Command::Submit(Submit { queue, tenant, keep: true, ..submit })]);
    let assign = Assign { job, node: NodeId(1), incarnation: 1 };
    match log.apply(&[Command::Assign(assign)]).replies.remove(0) {
        Reply::Assigned { token } => (job, token),
        other => panic!("expected a lease, got {other:?}"),
    }
}

pub(crate) fn workflow(request: Digest, input: Digest) -> Vec<u8> {
    let (request, inputs) = (request.to_string(), vec![format!("{input}-0000000000000007.jpg")]);
    wire::Workflow { request, inputs, summary: "a cat".into(), ..Default::default() }
        .encode_to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_a_pool_its_catalog_and_its_unfinished_jobs() {
    let (world, mut digests) = (world(), Vec::new());
    for text in ["request", "input", "catalog", "unnamed"] {
        let digest = digest_of(&text.into()).await;
        world.shelf.put(digest, text.into()).await.expect("memory takes it");
        digests.push(digest);
    }
    join_pool(&world.log, Protocol::ComfyUi);
    let (media_type, holders) = ("application/json".to_owned(), vec![NodeId(1)]);
    let catalog = ArtifactRef { digest: digests[2], bytes: 7, media_type, holders };
    world.log.apply(&[Command::pools(PoolChange::ReportCatalog(NodeId(2), catalog))]);
    let lease =
        |job| lease_in_pool(&world.log, job, Protocol::ComfyUi, workflow(digests[0], digests[1]));
    let (job, token) = lease(2);
    let fail = Fail { job, token, error: "no model".to_owned(), permanent: false, finished_ms: 1 };
    assert_eq!(world.log.apply(&[Command::TooLarge(fail, 0)]).replies, [Reply::Done]);
    assert_eq!(world.backups.parts.artifacts.collect().await, Ok(1), "only the unnamed one");
    let (running, _) = lease(1);

    let backup = Backup::open(&world.back_up().await.place, "test").expect("whole");
    assert_eq!(backup.state.declined_count(job), 1);
    let data = tempfile::tempdir().expect("a temporary directory");
    let address = "http://127.0.0.1:7861".to_owned();
    let target = RestoreTarget { data: data.path().into(), node: Some(NodeId(5)), address };
    let restored = restore_to(&backup, &target, 1, [0; 4]).await.expect("restored");
    let shelf = DirectoryShelf::open(data.path().join("artifacts")).expect("it opens");
    assert_eq!(shelf.has(digests.clone()).await, [true, true, true, false]);

    let options = RaftOptions::new(NodeId(5), restored.cluster, target.address);
    let store: Arc<dyn Store> = Arc::new(SledStore::open(data.path()).expect("it opens"));
    let node = RaftNode::start(options, store, Arc::new(TonicDial), &Counting::default()).await;
    let node = node.expect("it starts");
    let is_alone = |view: &View| view.state.pool(POOL).is_some() && view.state.nodes().count() == 0;
    let state = node.view().wait_for(is_alone).await.expect("the others are dropped").state.clone();
    assert_eq!(state.pool(POOL).map(|it| it.distinct_catalogs()), Some(vec![digests[2]]));
    for job in [running, job] {
        assert_eq!(state.job(job).map(|it| &it.phase), Some(&Phase::Queued));
    }
    atelier_state::audit::check(&state).expect("the state is sound");
    node.shutdown().await;
}
