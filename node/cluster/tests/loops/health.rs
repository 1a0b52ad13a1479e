//! Workers that leave rotation and are probed back in. Time is paused.

use crate::support::*;
use atelier_engine::port::{Engine, EngineError};
use atelier_ports::blob_store::MemoryShelf;
use atelier_proto::client::v1::TextToImage;
use atelier_state::command::RaiseFeatures;
use atelier_state::regions::WorkerHealth;
use atelier_state::setbacks::WaitingReason;
use atelier_state::{Command, JobId, NodeId, Submit, features};
use std::iter::repeat_n;
use std::slice;
use std::sync::Arc;
use tokio::time::sleep;

/// Starts a leader and one worker for each engine.
async fn start(engines: &[Arc<FakeEngine>]) -> (Arc<PerfectCluster>, Arc<TestPeer>) {
    start_at(features::REGIONS, engines).await
}

pub async fn start_at<E: Engine>(
    level: u32,
    engines: &[Arc<E>],
) -> (Arc<PerfectCluster>, Arc<TestPeer>) {
    let cluster = PerfectCluster::new(Leads::Everyone);
    cluster.apply(Command::RaiseFeatures(RaiseFeatures { level }));
    // A voter that is never heard from keeps the leader from raising the level.
    cluster.log(9);
    let first = TestPeer::new(cluster.log(1));
    first.lead();
    first.work(Some(engines[0].clone()));
    for (node, engine) in (2..).zip(&engines[1..]) {
        let shelf = Arc::new(MemoryShelf::new(first.clock.clone()));
        let (log, clock) = (cluster.log(node), ScriptedClock::running(WALL_MS));
        TestPeer::sharing(log, clock, shelf, first.liveness.clone()).work(Some(engine.clone()));
    }
    sleep(ms(3_000)).await;
    (cluster, first)
}

fn failing(times: usize) -> Arc<FakeEngine> {
    FakeEngine::failing(repeat_n(EngineError::Failed("out of memory".to_owned()), times))
}

fn health(cluster: &PerfectCluster, node: u64) -> WorkerHealth {
    cluster.state().regions().worker(NodeId(node))
}

/// Runs a job to its success, and returns the node that finished it.
async fn generate(cluster: &PerfectCluster, job: u128) -> u64 {
    cluster.apply(Command::Submit(submit(job)));
    cluster.phase(JobId(job), "succeeded").await.last_node.unwrap().0
}

#[tokio::test(start_paused = true)]
async fn a_failing_worker_gets_probes_instead_of_jobs_until_it_recovers() {
    let engines = [failing(6), FakeEngine::new(1, ms(100))];
    let (cluster, _first) = start(&engines).await;
    for job in 1..=8 {
        assert_eq!(generate(&cluster, job).await, 2);
    }
    assert!(health(&cluster, 1).breaker_open);
    assert_eq!(engines[0].begun(), 5);

    sleep(ms(45_000)).await;
    assert!(health(&cluster, 1).breaker_open, "the first probe fails");
    assert_eq!(engines[0].begun(), 6);

    eventually("a closed breaker", || (!health(&cluster, 1).breaker_open).then_some(())).await;
    assert_eq!(engines[0].begun(), 8);
    assert_eq!(generate(&cluster, 9).await, 1);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_fail_everywhere_count_only_where_they_fail_first() {
    let engines = [failing(100), failing(100)];
    let (cluster, _first) = start(&engines).await;
    for job in 1..=5 {
        cluster.apply(Command::Submit(Submit { attempts_max: 3, ..submit(job) }));
        cluster.phase(JobId(job), "failed").await;
        sleep(ms(1_000)).await;
        assert_eq!([1, 2].map(|node| health(&cluster, node).breaker_open), [job == 5, false]);
    }
    assert!(engines[1].begun() >= 5);
}

#[tokio::test(start_paused = true)]
async fn the_only_worker_fails_no_job_while_it_fails_its_probes() {
    for error in [EngineError::Failed, EngineError::Crashed] {
        let engine = FakeEngine::failing(repeat_n(error("no device".to_owned()), 10_000));
        let (cluster, _first) = start_at(features::RESILIENCE, slice::from_ref(&engine)).await;
        for job in 1..=50 {
            cluster.apply(Command::Submit(Submit { attempts_max: 1, ..submit(job) }));
        }

        sleep(ms(120_000)).await;
        let state = cluster.state();
        assert!(state.jobs().all(|(_, job)| !job.phase.is_terminal()));
        assert!(health(&cluster, 1).breaker_open);
        assert!(engine.begun() < 120, "it is slowed down, and began {} times", engine.begun());
        let (_, waiting) = state.queued().next().unwrap();
        assert_eq!(state.waiting_reason(waiting), Some(WaitingReason::UnhealthyWorker));

        engine.failures.lock().unwrap().clear();
        for job in 1..=50 {
            assert_eq!(cluster.phase(JobId(job), "succeeded").await.attempts, []);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn bad_jobs_fail_within_their_attempts_and_take_no_worker_out_of_service() {
    let engines = [(); 2].map(|()| FakeEngine::new(4, ms(100)));
    let (cluster, _first) = start_at(features::RESILIENCE, &engines).await;
    let bad = spec(TextToImage { prompt: BAD_PROMPT.to_owned(), ..TextToImage::default() });
    for job in 1..=20 {
        let parameters = bad.encode();
        cluster.apply(Command::Submit(Submit { attempts_max: 3, parameters, ..submit(job) }));
    }

    for job in 1..=20 {
        let job = cluster.phase(JobId(job), "failed").await;
        assert_eq!((job.leases, job.attempts.len()), (3, 3));
        assert_eq!([1, 2].map(|node| health(&cluster, node).breaker_open), [false; 2]);
    }
    generate(&cluster, 21).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_worker_is_recognized_and_gets_no_jobs_while_another_is_free() {
    let engines = [FakeEngine::new(4, ms(2_000)), FakeEngine::new(4, ms(100))];
    let (cluster, _first) = start(&engines).await;
    for job in 1..=3 {
        assert_eq!(generate(&cluster, job).await, 1);
    }
    eventually("a slow worker", || cluster.state().is_slow_worker(NodeId(1)).then_some(())).await;
    assert_eq!(generate(&cluster, 4).await, 2);
}

#[tokio::test(start_paused = true)]
async fn slow_responses_are_reported_until_the_requests_stop() {
    let (cluster, first) = start(&[FakeEngine::new(4, ms(100))]).await;
    for _ in 0..302 {
        first.proposer.accept_times().record(ms(3_000));
        sleep(ms(1_000)).await;
    }
    assert!(health(&cluster, 1).responds_slowly);
    sleep(ms(31_000)).await;
    assert!(!health(&cluster, 1).responds_slowly);
}
