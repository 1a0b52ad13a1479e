//! Jobs that are too large for a worker or for one of its engines. Time is paused.

use crate::support::*;
use atelier_engine::port::{
    ControlNetCapacity, Engine, EngineError, EngineEvent, EngineState, Output, Work, WorkError,
};
use atelier_engine::process::Fleet;
use atelier_ports::blob_store::MemoryShelf;
use atelier_state::command::RaiseFeatures;
use atelier_state::{Command, JobId, NodeId, features};
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// What every job of these tests needs.
const NEEDED: u64 = 500;

struct WithMemory(u64, Arc<FakeEngine>);

impl Engine for WithMemory {
    fn run(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(self.attempt(work, events, stop).map_err(|failed| failed.error))
    }

    fn attempt(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        if self.0 >= NEEDED {
            return self.1.attempt(work, events, stop);
        }
        let error =
            WorkError::too_large(format!("needs {NEEDED}, has {}", self.0), NEEDED - self.0);
        Box::pin(std::future::ready(Err(error)))
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.1.ready()
    }

    fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        let is_ready = matches!(*self.1.state.borrow(), EngineState::Ready(_));
        is_ready.then_some(ControlNetCapacity { available_bytes: self.0, bits_per_weight: 8.0 })
    }
}

/// Starts one node for each list of its engines' memory, and submits ten jobs.
async fn start(nodes: &[&[u64]]) -> (Arc<PerfectCluster>, Arc<TestPeer>) {
    let cluster = PerfectCluster::new(Leads::Everyone);
    cluster.apply(Command::RaiseFeatures(RaiseFeatures { level: features::CAUSES }));
    let engine = |bytes: &u64| Arc::new(WithMemory(*bytes, FakeEngine::new(4, ms(500)))) as _;
    let fleet = |memory: &[u64]| Fleet::spawn(memory.iter().map(engine).collect(), None).0;
    let first = TestPeer::new(cluster.log(1));
    first.lead();
    first.work(Some(fleet(nodes[0])));
    for (node, memory) in (2..).zip(&nodes[1..]) {
        let shelf = Arc::new(MemoryShelf::new(first.clock.clone()));
        let (log, clock) = (cluster.log(node), ScriptedClock::running(WALL_MS));
        TestPeer::sharing(log, clock, shelf, first.liveness.clone()).work(Some(fleet(memory)));
    }
    sleep(ms(3_000)).await;
    for job in 1..=10 {
        cluster.apply(Command::Submit(submit(job)));
    }
    (cluster, first)
}

async fn assert_no_breaker_opens(cluster: &PerfectCluster) {
    sleep(ms(1_000)).await;
    assert!(cluster.state().regions().workers.values().all(|it| !it.breaker_open));
}

#[tokio::test(start_paused = true)]
async fn jobs_wait_for_the_busy_large_worker_while_a_small_one_is_free() {
    let (cluster, _first) = start(&[&[100], &[900]]).await;
    for job in 1..=10 {
        let job = cluster.phase(JobId(job), "succeeded").await;
        assert_eq!((job.last_node, job.attempts.len()), (Some(NodeId(2)), 0));
        assert!(job.leases <= 2);
    }
    assert_no_breaker_opens(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn jobs_that_fit_nowhere_fail_after_one_trial() {
    let (cluster, _first) = start(&[&[100], &[100], &[100]]).await;
    for job in 1..=10 {
        let job = cluster.phase(JobId(job), "failed").await;
        assert_eq!(job.attempts[0].error, "no worker has enough memory: needs 500, has 100");
        assert_eq!((job.leases, job.attempts.len()), (1, 1));
    }
    assert_no_breaker_opens(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_engines_of_two_sizes_uses_the_larger() {
    let (cluster, _first) = start(&[&[100, 900]]).await;
    for job in 1..=10 {
        assert_eq!(cluster.phase(JobId(job), "succeeded").await.leases, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_a_nodes_larger_engine_to_load() {
    let cluster = PerfectCluster::new(Leads::Everyone);
    cluster.apply(Command::RaiseFeatures(RaiseFeatures { level: features::CAUSES }));
    let large = FakeEngine::new(4, ms(100));
    large.state.send_replace(EngineState::Loading { bytes: 0, total: 0 });
    let engines: Vec<Arc<dyn Engine>> = vec![
        Arc::new(WithMemory(100, FakeEngine::new(4, ms(100)))),
        Arc::new(WithMemory(900, large.clone())),
    ];
    let peer = TestPeer::new(cluster.log(1));
    peer.lead();
    peer.work(Some(Fleet::spawn(engines, None).0));
    cluster.apply(Command::Submit(submit(1)));
    sleep(ms(10_000)).await;
    large.state.send_replace(EngineState::Ready(info()));
    assert_eq!(cluster.phase(JobId(1), "succeeded").await.leases, 1);
}
