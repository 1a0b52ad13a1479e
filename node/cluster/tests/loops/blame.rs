//! Every job ends after a bounded number of runs, whatever its error suggests. Time is paused.

use crate::health::start_at;
use crate::support::*;
use atelier_engine::port::{
    Engine, EngineError, EngineEvent, EngineState, Output, Symptom, Work, WorkError,
};
use atelier_state::{Command, JobId, NodeId, Phase, Submit, features};
use futures_util::future::{BoxFuture, ready};
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Fails every job with one symptom, and passes every probe.
struct Failing(Arc<FakeEngine>, Symptom);

impl Engine for Failing {
    fn attempt(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        if work.token.is_none() {
            return self.0.attempt(work, events, stop);
        }
        let error = WorkError::from(EngineError::Failed("the last error".to_owned()));
        Box::pin(ready(Err(error.with_symptom(self.1))))
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.0.ready()
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_that_always_fail_end_after_their_stated_number_of_runs() {
    for (symptom, jobs, runs) in [
        (Symptom::Plain, 8, 3),
        (Symptom::Ambiguous, 5, 3),
        (Symptom::Shortage, 1, 9),
        (Symptom::Vanished, 1, 33),
        (Symptom::Shortage, 2, 100),
    ] {
        let engine = Arc::new(Failing(FakeEngine::new(1, ms(100)), symptom));
        let (cluster, _leader) = start_at(features::RECORDED_FACTS, &[engine]).await;
        for job in 1..=jobs {
            cluster.apply(Command::Submit(Submit { attempts_max: 3, ..submit(job) }));
        }

        let mut has_opened = false;
        for _ in 0..2 * 3_600 {
            if cluster.state().failed_count() > 0 {
                break;
            }
            has_opened |= cluster.state().regions().worker(NodeId(1)).breaker_open;
            sleep(ms(1_000)).await;
        }

        let state = cluster.state();
        let (_, first) = state.failed().next().expect("a job has ended");
        assert_eq!(
            (first.leases, first.last_error()),
            (runs, Some("the last error")),
            "{symptom:?}"
        );
        assert_eq!(has_opened, runs == 100, "{symptom:?}, {jobs} jobs");
        for job in (1..=jobs).map(JobId) {
            assert_eq!(cluster.phase(job, "failed").await.phase, Phase::Failed);
        }
    }
}
