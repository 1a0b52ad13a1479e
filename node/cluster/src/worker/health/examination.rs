//! Tests a worker whose engine has failed a job.

use super::evidence::{Failure, Finding};
use super::{Health, Rules, probe};
use atelier_engine::port::{Engine, EngineError, EngineState, Symptom, WorkError};
use atelier_state::JobId;
use atelier_state::mutants::FeatureBug;
use std::time::Duration;

/// For an engine to start again and to finish its probe. The job stays leased meanwhile.
const EXAMINATION_MAX: Duration = Duration::from_secs(300);
/// Between two tries of a probe that the engine has not begun.
const RETRY: Duration = Duration::from_millis(250);
/// Added to each failure once several jobs have failed in a row. It gives other workers time to
/// take the backlog, and an operator time to cancel a bad one.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// What is known about a worker after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Fitness {
    /// Its probe or its other jobs show that it works.
    Healthy,
    /// It could not show that.
    Sick,
    /// Its engine is restarting after its first failure. The job moves on without waiting for it.
    Untested,
}

impl Health {
    /// Finds out whether this worker is healthy, after `job` has failed on it with `error`.
    pub(in crate::worker) async fn examine(&self, job: JobId, error: &WorkError) -> Fitness {
        let Some(engine) = self.parts.engine.as_deref() else { return Fitness::Untested };
        if FeatureBug::SickWorkerUnprobed.is_on() {
            return Fitness::Untested;
        }

        let part = self.part();
        let (rules, lease) = (Rules::of(&part.settings), part.lease(job));
        let streak = self.monitor().evidence.job_failed(job);

        let is_down =
            matches!(error.error, EngineError::Crashed(_)) || self.engine_info().is_none();
        let may_lose_attempt =
            error.symptom == Symptom::Plain && lease.is_none_or(|it| !it.is_last_attempt);
        if is_down && streak.is_first_failure && may_lose_attempt {
            return Fitness::Untested;
        }
        if rules.failures > 0 && streak.jobs >= rules.failures {
            self.parts.clock.sleep(FAILURE_PAUSE).await;
        }

        let probed = self.parts.clock.timeout(EXAMINATION_MAX, self.probe_when_ready(engine)).await;
        let probed = probed.unwrap_or_else(|| Err(EngineError::Failed("timed out".to_owned())));
        if let Err(error) = &probed {
            tracing::warn!(node = %self.node, %error, "health probe failed");
        }

        let failure = Failure {
            job,
            deferrals: lease.map_or(0, |it| it.deferrals),
            waiting: lease.filter(|it| it.is_last_attempt).map_or(0, |it| it.waiting as usize),
            symptom: error.symptom,
            has_passed_probe: probed.is_ok(),
        };
        let mut monitor = self.monitor();
        match monitor.evidence.weigh(failure) {
            Finding::Healthy => return Fitness::Healthy,
            Finding::Doubtful => {}
            Finding::Sick => monitor.breaker.sickness_confirmed(self.parts.clock.now(), &rules),
        }
        Fitness::Sick
    }

    async fn probe_when_ready(&self, engine: &dyn Engine) -> Result<(), EngineError> {
        let mut state = engine.ready();
        loop {
            if state.wait_for(|it| matches!(it, EngineState::Ready(_))).await.is_err() {
                return Err(EngineError::Stopped);
            }

            let probed = match self.engine_info() {
                Some(info) if info.images.is_some() => {
                    probe::run_briefly(engine, &*self.parts.clock, &info, self.next_probe()).await
                }
                Some(_) => engine.probe().await,
                None => Err(EngineError::Stopped),
            };
            if !matches!(probed, Err(EngineError::Stopped | EngineError::Unfit(_))) {
                return probed;
            }
            self.parts.clock.sleep(RETRY).await;
        }
    }
}
