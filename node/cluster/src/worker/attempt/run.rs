//! The second phase of an attempt: runs the engine, and passes on its progress and checkpoints.

use super::Attempt;
use crate::traces;
use crate::worker::checkpointer::Checkpointer;
use crate::worker::delivery::PoolDelivery;
use crate::worker::health::Stopwatch;
use crate::worker::meter::{self, Meter};
use crate::worker::overlap::Forecast;
use atelier_engine::port::{
    ENGINE_EVENTS_MAX, EngineCheckpoint, EngineError, EngineEvent, Output, Work, WorkError,
};
use atelier_state::history::HistoryChange;
use atelier_state::usage::Consumption;
use atelier_state::{Command, features};
use futures_util::future::join;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// How long a hand-over waits for the engine's next step. It then uses an earlier checkpoint.
const BOUNDARY_MAX: Duration = Duration::from_secs(3);

/// Where the engine's checkpoints, early outputs and steps go.
pub(super) struct Sinks<'a> {
    pub(super) checkpoints: watch::Sender<Option<EngineCheckpoint>>,
    pub(super) delivery: Arc<PoolDelivery>,
    pub(super) trace: &'a mut Option<traces::Attempt>,
}

/// The engine's result.
pub(super) struct Generated {
    pub(super) outputs: Vec<Output>,
    pub(super) consumed: Consumption,
}

impl Attempt<'_> {
    pub(super) async fn run(
        self,
        work: Work,
        checkpointer: &mut Checkpointer<'_>,
        Sinks { checkpoints, delivery, trace }: Sinks<'_>,
    ) -> Result<Generated, WorkError> {
        let Attempt { parts, job, .. } = self;
        let resumed = work.resume.as_ref().map(|resume| (resume.point.image, resume.point.step));
        let progress = parts.leases.progress(self.lease());
        let mut stopwatch = Stopwatch::new(&work);
        let mut meter = Meter::start(parts.clock.now());
        let mut forecast = Forecast::start(&parts.turn, &work, parts.clock.now());

        let observe = |event: EngineEvent| {
            forecast.observe(parts.clock.now(), &event);
            stopwatch.observe(parts.clock.now(), &event);
            meter.observe(&event);
            match event {
                EngineEvent::Step(it) => {
                    let (image, step, steps) = (it.image, it.step, it.steps);
                    tracing::trace!(stage = it.stage, image, step, steps, "step");
                    trace.iter_mut().for_each(|trace| trace.step(&it));
                    progress(it);
                }
                EngineEvent::Checkpoint(it) => drop(checkpoints.send_replace(Some(it))),
            }
        };
        let engine = async {
            (self.drive_engine(work, delivery, checkpointer, observe).await, parts.clock.now())
        };
        let ((result, ended), ()) = join(engine, self.record_resumption(resumed)).await;
        forecast.finish(ended, result.is_ok());

        let outputs = result?;
        parts.health.job_succeeded(stopwatch);
        if let Some(times) = meter.times(outputs.len()) {
            parts.leases.record_times(times);
        }

        let engine = parts.engine.ready().borrow().clone();
        let size = meter::size_of(&job.kind, &job.parameters, &engine);
        Ok(Generated { outputs, consumed: meter.finish(ended, size) })
    }

    async fn drive_engine(
        self,
        work: Work,
        delivery: Arc<PoolDelivery>,
        checkpointer: &mut Checkpointer<'_>,
        mut observe: impl FnMut(EngineEvent),
    ) -> Result<Vec<Output>, WorkError> {
        let (sender, mut events) = mpsc::channel(ENGINE_EVENTS_MAX);
        let halt = self.orders.stop.child_token();
        let mut running = self.parts.engine.deliver(work, sender, halt.clone(), delivery);
        let mut carrying = pin!(checkpointer.carry());
        let mut slow_restart = pin!(self.slow_restart());
        let mut boundary_missed = pin!(async {
            self.orders.hand_over.cancelled().await;
            halt.cancel();
            self.parts.clock.sleep(BOUNDARY_MAX).await;
        });

        let mut has_begun = false;
        let result = loop {
            tokio::select! {
                biased;
                Some(event) = events.recv() => {
                    has_begun = true;
                    observe(event);
                }
                result = &mut running => break result,
                never = &mut carrying => match never {},
                () = &mut boundary_missed => break Err(EngineError::Stopped.into()),
                error = &mut slow_restart, if !has_begun => break Err(error),
            }
        };

        // The last step and the result may have come together.
        std::iter::from_fn(|| events.try_recv().ok()).for_each(observe);
        result
    }

    /// Adds to the job's history where it continues. That is only displayed, so it is not retried.
    async fn record_resumption(self, resumed: Option<(u32, u32)>) {
        let link = &self.parts.link;
        let Some((image, step)) = resumed else { return };
        if link.part(&[]).features < features::RECORDED_FACTS {
            return;
        }

        let (job, token) = self.lease();
        let change = HistoryChange::Resume { job, token, image, step };
        let _ = self.unless_stopped(link.propose(Command::ChangeHistory(change))).await;
    }
}
