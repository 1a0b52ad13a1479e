//! The worker loop and the leader's loops with a pool. Time is paused.

use crate::support::*;
use atelier_artifacts::digest_of;
use atelier_artifacts::inventory::{Owner, needs};
use atelier_cluster::traces::{self, Tracer};
use atelier_engine::port::{Engine, EngineError, EngineState, EngineStep, StageTimes, WorkError};
use atelier_engine::process::Fleet;
use atelier_engine::testing::PaperPool;
use atelier_ports::blob_store::MemoryShelf;
use atelier_ports::traces::{Context, Span, Traces};
use atelier_proto::client::v1 as wire;
use atelier_state::pools::{PoolChange, Protocol};
use atelier_state::{
    Author, Command, JobId, Node, NodeId, Phase, RaiseFeatures, Reply, Submit, features,
};
use bytes::Bytes;
use prost::Message;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const POOL: &str = "studio";

struct Pool {
    cluster: Arc<PerfectCluster>,
    peer: Arc<TestPeer>,
    shelf: MemoryShelf,
}

impl Pool {
    fn at(level: u32) -> Pool {
        let cluster = PerfectCluster::new(Leads::Everyone);
        cluster.apply(Command::RaiseFeatures(RaiseFeatures { level }));
        let clock = ScriptedClock::running(WALL_MS);
        let shelf = MemoryShelf::new(clock.clone());
        let liveness = atelier_cluster::liveness::LivenessTable::new(LEASE);
        let peer = TestPeer::with(cluster.log(1), clock, Arc::new(shelf.clone()), liveness);
        Pool { cluster, peer, shelf }
    }

    fn new() -> Pool {
        let pool = Pool::at(features::POOLS);
        pool.peer.lead();
        pool
    }

    /// Starts a worker, and waits until it has registered. All share one store.
    async fn join(&self, node: u64) -> (Arc<PaperPool>, (CancellationToken, JoinHandle<()>)) {
        let (shelf, liveness) = (Arc::new(self.shelf.clone()), self.peer.liveness.clone());
        let peer = match node {
            1 => self.peer.clone(),
            _ => TestPeer::sharing(
                self.cluster.log(node),
                ScriptedClock::running(WALL_MS),
                shelf,
                liveness,
            ),
        };
        let engine = PaperPool::new(POOL, Protocol::ComfyUi);
        let worker = peer.work(Some(engine.clone()));
        self.node(node, |_| true).await;
        (engine, worker)
    }

    async fn node(&self, id: u64, wanted: impl Fn(&Node) -> bool) -> Node {
        let record = || self.cluster.state().node(NodeId(id)).filter(|it| wanted(it)).cloned();
        eventually("a registration", record).await
    }

    async fn submit(&self, job: u128, change: impl FnOnce(&mut Submit)) -> JobId {
        let request = self.peer.artifacts.put("request".into()).await.unwrap().to_string();
        let input = self.peer.artifacts.put("input".into()).await.unwrap();
        let inputs = vec![format!("{input}-0000000000000000.png")];
        let parameters = wire::Workflow { request, inputs, ..Default::default() }.encode_to_vec();
        let mut submit = Submit::new(JobId(job), Protocol::ComfyUi.kind(), parameters.into());
        (submit.queue, submit.tenant) = (Some(POOL.into()), "default".into());
        change(&mut submit);
        let reply = self.cluster.apply(Command::Submit(submit));
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        JobId(job)
    }

    fn is_open(&self, node: u64) -> bool {
        self.cluster.state().regions().worker(NodeId(node)).breaker_open
    }
}

fn files(count: u8) -> impl Iterator<Item = (&'static str, Bytes)> {
    (0..count).map(|number| ("video/mp4", Bytes::from(vec![number])))
}

fn fail(engine: &PaperPool, error: impl Into<WorkError>) {
    engine.result.send_replace(Some(Err(error.into())));
}

#[tokio::test(start_paused = true)]
async fn a_workflow_gets_its_inputs_and_has_65_artifacts_in_their_order() {
    let pool = Pool::new();
    let (engine, _worker) = pool.join(1).await;
    engine.succeed_with(files(65));
    let job = pool.cluster.phase(pool.submit(1, |_| {}).await, "succeeded").await;
    assert_eq!((job.artifacts.len(), job.model), (65, None));
    for (artifact, (media_type, data)) in job.artifacts.iter().zip(files(65)) {
        assert_eq!(artifact.media_type, media_type);
        assert_eq!(pool.peer.artifacts.fetch(artifact.digest).await.unwrap(), data);
    }
    sleep(ms(60_000)).await;
    let begun = engine.begun.borrow();
    assert_eq!((begun.len(), begun[0].inputs.0.len()), (1, 2), "there is no probe");
    let state = pool.cluster.state();
    assert_eq!(state.usage().days.get_max().unwrap().1.get("default").unwrap().images, 64);
}

#[tokio::test(start_paused = true)]
async fn a_catalog_is_reported_when_it_changes_and_is_in_the_inventory() {
    let pool = Pool::new();
    let (engine, _worker) = pool.join(1).await;
    for text in [r#"{"a":1}"#, r#"{"a":2}"#] {
        engine.catalog.send_replace(text.into());
        let digest = digest_of(&text.into()).await;
        let has_it = || pool.cluster.state().pool(POOL).unwrap().distinct_catalogs() == [digest];
        eventually("the catalog", || has_it().then_some(())).await;
        assert_eq!(pool.peer.artifacts.fetch(digest).await.unwrap(), text);
        let needed = Vec::from_iter(needs(&pool.cluster.state()).map(|it| (it.digest, it.owner)));
        assert_eq!(needed, [(digest, Owner::Catalog(POOL.to_owned()))]);
    }
    sleep(ms(5_000)).await;
    let entries = pool.cluster.entries.load(Ordering::SeqCst);
    engine.catalog.send_replace(br#"{"a":2}"#.to_vec().into());
    sleep(ms(5_000)).await;
    assert_eq!(pool.cluster.entries.load(Ordering::SeqCst), entries);
}

#[tokio::test(start_paused = true)]
async fn a_catalog_in_which_only_a_default_changes_is_not_reported_again() {
    let pool = Pool::at(features::RESILIENCE);
    pool.peer.lead();
    let (engine, _worker) = pool.join(1).await;
    let catalog = |seed: u32| {
        let inputs = format!(r#"{{"required": {{"seed": ["INT", {{"default": {seed}}}]}}}}"#);
        Bytes::from(format!(r#"{{"object_info": {{"Noise": {{"input": {inputs}}}}}}}"#))
    };

    for seed in 1..=3 {
        engine.catalog.send_replace(catalog(seed));
        sleep(ms(5_000)).await;
    }
    let state = pool.cluster.state();
    assert_eq!(state.pool(POOL).unwrap().distinct_catalogs(), [digest_of(&catalog(1)).await]);
}

#[tokio::test(start_paused = true)]
async fn below_the_level_of_pools_a_worker_has_no_slots() {
    let pool = Pool::at(features::WORKER_CLIENTS);
    let _worker = pool.join(1).await;
    sleep(ms(10_000)).await;
    let node = pool.node(1, |_| true).await;
    assert_eq!((node.slots, node.serves, &*node.class), (0, None, ""));
    pool.cluster.apply(Command::RaiseFeatures(RaiseFeatures { level: features::POOLS }));
    assert_eq!(pool.node(1, |it| it.slots == 1).await.serves.as_deref(), Some(POOL));
}

#[tokio::test(start_paused = true)]
async fn a_refused_member_stays_without_slots_and_asks_again_rarely() {
    let (pool, author) = (Pool::at(features::POOLS), Author::default());
    let add = PoolChange::Add(POOL.to_owned(), Protocol::OpenAiImages, author.clone());
    pool.cluster.apply(Command::pools(add));
    let _worker = pool.join(1).await;
    sleep(ms(60_000)).await;
    let node = pool.node(1, |_| true).await;
    assert_eq!((node.slots, node.serves), (0, None));
    assert!(pool.cluster.entries.load(Ordering::SeqCst) <= 6);
    pool.cluster.apply(Command::pools(PoolChange::Remove(POOL.to_owned(), author)));
    pool.node(1, |it| it.slots == 1).await;
    assert_eq!(pool.cluster.state().pool(POOL).unwrap().protocol, Protocol::ComfyUi);
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_server_is_down_stays_in_its_pool() {
    let pool = Pool::new();
    let (engine, _worker) = pool.join(1).await;
    engine.state.send_replace(EngineState::Unfit("it is down".to_owned()));
    assert_eq!(pool.node(1, |it| it.slots == 0).await.serves.as_deref(), Some(POOL));
}

#[tokio::test(start_paused = true)]
async fn a_declined_job_moves_on_and_fails_with_the_text_of_the_last_worker() {
    let pool = Pool::new();
    let [(lacking, _first), (able, _second)] = [pool.join(1).await, pool.join(2).await];
    for job in 1..=2 {
        pool.cluster.phase(pool.submit(job, |_| {}).await, "leased").await;
    }
    // Heartbeats list both attempts by then.
    sleep(ms(600)).await;
    fail(&lacking, WorkError::declined("no model a.safetensors".to_owned()));
    let state =
        eventually("a decline", || Some(pool.cluster.state()).filter(|it| it.leased_count() == 1))
            .await;
    assert_eq!(
        pool.peer.liveness.get().lingering(NodeId(1), &state),
        0,
        "its slot is free at once"
    );
    able.succeed_with(files(1));
    for job in 1..=2 {
        let job = pool.cluster.phase(JobId(job), "succeeded").await;
        assert_eq!((job.last_node, job.attempts.len()), (Some(NodeId(2)), 0));
    }
    fail(&able, WorkError::declined("no model a.safetensors".to_owned()));
    let job = pool.cluster.phase(pool.submit(3, |_| {}).await, "failed").await;
    assert_eq!((job.leases, &*job.attempts[0].error), (2, "no model a.safetensors"));
    assert!(!pool.is_open(1) && !pool.is_open(2));
}

#[tokio::test(start_paused = true)]
async fn a_breaker_opens_only_for_jobs_that_succeed_elsewhere_and_closes_without_a_probe() {
    let pool = Pool::new();
    let [(broken, _first), (other, _second)] = [pool.join(1).await, pool.join(2).await];
    for engine in [&broken, &other] {
        fail(engine, EngineError::Crashed("the prompt was lost".to_owned()));
    }
    for job in 1..=8 {
        pool.cluster.phase(pool.submit(job, |it| it.attempts_max = 2).await, "failed").await;
        sleep(ms(1_000)).await;
        assert!(!pool.is_open(1) && !pool.is_open(2));
    }
    other.succeed_with(files(1));
    for job in 11..=15 {
        pool.cluster.phase(pool.submit(job, |it| it.attempts_max = 2).await, "succeeded").await;
    }
    eventually("an open breaker", || pool.is_open(1).then_some(())).await;
    let begun = broken.begun.borrow().len();
    eventually("a closed breaker", || (!pool.is_open(1)).then_some(())).await;
    assert_eq!(broken.begun.borrow().len(), begun);
}

#[tokio::test(start_paused = true)]
async fn at_shutdown_a_workflow_may_finish_and_is_otherwise_given_back() {
    for finishes in [true, false] {
        let pool = Pool::new();
        let (engine, (stop, worker)) = pool.join(1).await;
        let job = pool.submit(1, |_| {}).await;
        eventually("its start", || (!engine.begun.borrow().is_empty()).then_some(())).await;
        stop.cancel();
        sleep(POOL_GRACE - ms(1_000)).await;
        if finishes {
            engine.succeed_with(files(1));
        }
        worker.await.unwrap();
        let (job, node) = (pool.cluster.job(job), pool.node(1, |_| true).await);
        let phase = if finishes { Phase::Succeeded } else { Phase::Queued };
        assert_eq!((job.phase, job.leases, job.attempts.len()), (phase, 1, 0));
        assert_eq!((node.slots, node.serves.as_deref()), (0, Some(POOL)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_ends_a_workflow_that_is_late_and_moves_one_whose_worker_is_gone() {
    let pool = Pool::new();
    let _first = pool.join(2).await;
    let limited = pool.submit(1, |it| (it.max_runtime_s, it.attempts_max) = (3, 1)).await;
    let error = pool.cluster.phase(limited, "failed").await.attempts.remove(0).error;
    assert!(error.contains("max_runtime_s"), "{error}");

    let job = pool.submit(2, |_| {}).await;
    pool.cluster.phase(job, "leased").await;
    pool.cluster.expel(2);
    let (other, _second) = pool.join(1).await;
    other.succeed_with(files(1));
    assert_eq!(pool.cluster.phase(job, "succeeded").await.last_node, Some(NodeId(1)));
}

#[tokio::test(start_paused = true)]
async fn several_engines_as_one_have_their_pool() {
    let engine: Arc<dyn Engine> = PaperPool::new(POOL, Protocol::ComfyUi);
    let (fleet, _task) = Fleet::spawn(vec![engine], None);
    assert_eq!(fleet.pool().map(|role| role.name).as_deref(), Some(POOL));
}

#[derive(Default)]
struct Spans(Mutex<Vec<Span>>);

impl Traces for Spans {
    fn tell(&self, span: Span) {
        self.0.lock().unwrap().push(span);
    }
}

#[tokio::test(start_paused = true)]
async fn the_span_of_a_workflows_node_lasts_until_the_next_begins() {
    let (sink, clock) = (Arc::<Spans>::default(), ScriptedClock::running(WALL_MS));
    let entropy = Arc::new(TestEntropy::default());
    let tracer = Tracer::new(traces::Parts { sink: sink.clone(), clock, entropy, node: NodeId(1) });
    let parent = Context { trace: [1; 16], span: [1; 8], sampled: true, state: String::new() };
    let mut attempt = tracer.attempt(Some(parent), JobId(1), 1).unwrap();
    for (node, took) in [("3", 700), ("9", 200)] {
        let (stage, spent) = (format!("node:{node}"), StageTimes::default());
        attempt.step(&EngineStep { stage, image: 0, step: 0, steps: 0, spent, preview: None });
        sleep(ms(took)).await;
    }
    attempt.end(None);
    let spans = sink.0.lock().unwrap();
    let spans = Vec::from_iter(spans.iter().map(|it| (&*it.name, it.took.as_millis())));
    assert_eq!(spans, [("node", 700), ("node", 200), ("attempt", 900)]);
}
