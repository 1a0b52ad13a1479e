//! A worker gets its next job in advance, and starts it while the last is stored. Time is paused.

use crate::support::*;
use atelier_cluster::liveness::LivenessTable;
use atelier_engine::port::{
    Engine, EngineError, EngineEvent, EngineState, EngineStep, Output, Work,
};
use atelier_ports::blob_store::{MemoryShelf, Shelf, ShelfError};
use atelier_state::{Cancel, Command, Digest, JobId, Phase, RaiseFeatures, features};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Stores nothing until it is opened.
struct HeldShelf {
    inner: MemoryShelf,
    open: CancellationToken,
}

impl Shelf for HeldShelf {
    fn put(&self, digest: Digest, bytes: Bytes) -> BoxFuture<'_, Result<(), ShelfError>> {
        Box::pin(async move {
            self.open.cancelled().await;
            self.inner.put(digest, bytes).await
        })
    }

    fn get(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Bytes>, ShelfError>> {
        self.inner.get(digest)
    }

    fn length(&self, digest: Digest) -> BoxFuture<'_, Result<Option<u64>, ShelfError>> {
        self.inner.length(digest)
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<(Digest, Duration)>, ShelfError>> {
        self.inner.list()
    }

    fn remove(&self, digest: Digest) -> BoxFuture<'_, Result<(), ShelfError>> {
        self.inner.remove(digest)
    }
}

/// Hangs after its last step, until it is stopped.
struct Hanging {
    state: watch::Sender<EngineState>,
    begun: AtomicUsize,
}

impl Engine for Hanging {
    fn run(
        &self,
        _: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(async move {
            self.begun.fetch_add(1, Ordering::SeqCst);
            sleep(ms(500)).await;
            let (stage, spent) = ("denoise".to_owned(), Default::default());
            let step = EngineStep { stage, image: 0, step: 1, steps: 1, spent, preview: None };
            events.try_send(EngineEvent::Step(step)).unwrap();
            stop.cancelled().await;
            Err(EngineError::Stopped)
        })
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }
}

/// One node that leads and works.
struct Studio {
    cluster: Arc<PerfectCluster>,
    store: CancellationToken,
    worker: CancellationToken,
    _peer: Arc<TestPeer>,
}

fn studio(level: u32, engine: Arc<dyn Engine>, jobs: u128) -> Studio {
    let (cluster, clock) = (PerfectCluster::new(Leads::Everyone), ScriptedClock::running(WALL_MS));
    cluster.apply(Command::RaiseFeatures(RaiseFeatures { level }));
    (1..=jobs).for_each(|job| drop(cluster.apply(Command::Submit(submit(job)))));
    let store = CancellationToken::new();
    let shelf = Arc::new(HeldShelf { inner: MemoryShelf::new(clock.clone()), open: store.clone() });
    let liveness = LivenessTable::telling(LEASE, Arc::default(), level);
    let peer = TestPeer::with(cluster.log(1), clock, shelf, liveness);
    peer.lead();
    Studio { cluster, store, worker: peer.work(Some(engine)).0, _peer: peer }
}

/// Returns when job 2 waits behind job 1, whose engine hangs.
async fn waiting_behind_a_hang() -> (Studio, Arc<Hanging>) {
    let state = watch::Sender::new(EngineState::Ready(info()));
    let engine = Arc::new(Hanging { state, begun: AtomicUsize::new(0) });
    let studio = studio(features::SLOT_OFFERS, engine.clone(), 3);
    studio.cluster.phase(JobId(2), "leased").await;
    (studio, engine)
}

#[tokio::test(start_paused = true)]
async fn the_next_job_is_leased_early_and_begins_while_the_store_is_held_back() {
    let engine = FakeEngine::new(8, ms(125));
    let Studio { cluster, store, .. } = &studio(features::SLOT_OFFERS, engine.clone(), 3);
    cluster.phase(JobId(2), "leased").await;
    sleep(ms(100)).await;
    assert_eq!(engine.begun(), 1, "the first job still has the engine");

    eventually("the second job begins", || (engine.begun() == 2).then_some(())).await;
    assert!(is_leased_to(&cluster.job(JobId(1)), 1), "its image is not stored");
    store.cancel();
    for job in 1..=3 {
        assert_eq!(cluster.phase(JobId(job), "succeeded").await.leases, 1);
    }
    assert_eq!(engine.begun(), 3);
}

#[tokio::test(start_paused = true)]
async fn below_its_feature_level_a_worker_holds_one_job() {
    let engine = FakeEngine::new(8, ms(125));
    let Studio { cluster, store, .. } = &studio(features::POOLS, engine.clone(), 2);
    sleep(ms(1_900)).await;
    assert_eq!((engine.begun(), cluster.job(JobId(2)).phase), (1, Phase::Queued));
    store.cancel();
    cluster.phase(JobId(2), "succeeded").await;
}

#[tokio::test(start_paused = true)]
async fn a_job_behind_a_hung_engine_returns_to_the_queue_and_no_other_takes_its_place() {
    let (studio, engine) = waiting_behind_a_hang().await;
    let returned = studio.cluster.phase(JobId(2), "queued").await;
    sleep(ms(10_000)).await;
    assert_eq!((returned.attempts.len(), engine.begun.load(Ordering::SeqCst)), (0, 1));
    assert_eq!([2, 3].map(|job| studio.cluster.job(JobId(job)).leases), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_job_that_is_cancelled_never_reaches_the_engine() {
    let (studio, engine) = waiting_behind_a_hang().await;
    for job in [2, 3, 1].map(JobId) {
        sleep(ms(100)).await;
        studio.cluster.apply(Command::Cancel(Cancel {
            job,
            reason: String::new(),
            finished_ms: 1,
        }));
    }
    sleep(ms(10_000)).await;
    assert_eq!(engine.begun.load(Ordering::SeqCst), 1);
}

/// With several engines it would otherwise wait for another one, on its own time.
#[tokio::test(start_paused = true)]
async fn a_waiting_job_returns_to_the_queue_when_the_job_before_it_does_not_succeed() {
    let (studio, _engine) = waiting_behind_a_hang().await;
    sleep(ms(100)).await;
    let cancel = Cancel { job: JobId(1), reason: String::new(), finished_ms: 1 };
    studio.cluster.apply(Command::Cancel(cancel));
    sleep(ms(2_000)).await;
    let job = studio.cluster.job(JobId(2));
    assert_eq!((job.leases, job.attempts.len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_returns_the_waiting_job_too() {
    let (studio, engine) = waiting_behind_a_hang().await;
    studio.worker.cancel();
    sleep(ms(100)).await;
    let state = studio.cluster.state();
    assert_eq!((state.queued_count(), engine.begun.load(Ordering::SeqCst)), (3, 1));
    assert!(state.jobs().all(|(_, job)| job.attempts.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_busy_member_tells_its_engine_of_the_first_queued_jobs_once() {
    let engine = FakeEngine::new(8, ms(1_000));
    let studio = studio(features::SLOT_OFFERS, engine.clone(), 2);
    sleep(ms(1_000)).await;
    (3..=9).for_each(|job| drop(studio.cluster.apply(Command::Submit(submit(job)))));
    sleep(ms(3_000)).await;
    assert_eq!(*engine.planned.lock().unwrap(), ["job 2", "job 3", "job 4", "job 5"]);
}
