//! Runs an engine as a child process, and restarts it when it crashes or hangs.
//!
//! This is the handle; `keeper` owns the process and `work` carries a request through it. One
//! request runs at a time, beside the encoding of the last: one more waits in the queue, and others
//! wait for the queue.

use super::keeper::{Device, Keeper, LOADING, Load};
use super::resource_usage;
use super::work::Queued;
use crate::port::{
    ControlNetCapacity, CpuFallback, Engine, EngineError, EngineEvent, EngineState, Output,
    SelfTestWarning, StoredVersion, Vitals, Work, WorkError,
};
use crate::text_to_image::{JobSpec, check_limits};
use atelier_state::registry::Manifest;
use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// Requests that wait while one is drawn. Filled by the supervisor; at the brim it waits.
const WORKS_WAITING_MAX: usize = 1;
/// Jobs to plan for that have not been sent to the child. Further ones are dropped.
const PLANS_WAITING_MAX: usize = 8;

/// Makes the command of each start, or says why there is none; standard streams are set by the link.
pub type ChildCommand = Box<dyn FnMut() -> Result<Command, String> + Send>;

/// An engine's timeouts, and the model that it starts with.
#[derive(Clone, Debug)]
pub struct ChildSettings {
    /// While drawing: without any frame for this long, the child is killed. Default 120 s, since
    /// a card compiles kernels for its first picture. An engine with a slow self-test has longer.
    pub silence: Duration,
    /// Between two steps of denoising, the same after so many times the slowest step of the
    /// drawing. Default 30.
    pub silence_steps: u32,
    /// But never sooner than after this, unless `silence` is less. Default 10 s: a busy machine.
    pub silence_floor: Duration,
    /// An engine that has nothing to do is asked for a sign of life this often. Default 5 s.
    pub idle_pause: Duration,
    /// And killed when it gives none for this long. Default 20 s: load alone must not do it.
    pub idle_silence: Duration,
    /// The same before it is ready. Default 600 s: kernels are compiled without a word. A child
    /// that keeps using the CPU gets up to six times as long, for a slow self-test.
    pub start_silence: Duration,
    /// Before the first restart; doubles. Default 0.2 s.
    pub backoff_first: Duration,
    /// Before any restart of an engine that is not unfit. Default 10 s.
    pub backoff_max: Duration,
    /// Upper limit of the back-off between starts of an unfit engine. Default 300 s: each start
    /// may load the whole model.
    pub unfit_backoff_max: Duration,
    /// Starts that may fail in a row, before the engine is unfit. Default 5.
    pub start_failures_max: u32,
    /// A child that lived this long, or finished any work, is worth a quick restart. Default 30 s.
    pub healthy_after: Duration,
    /// From the closing of its pipe to the kill. Default 2 s.
    pub end_grace: Duration,
    /// Whether the command names a model. If not, no child starts before [`Engine::load`].
    pub has_configured_model: bool,
    /// The configured model as it was first loaded; a child that loads another is unfit. Clones of
    /// the settings share it, so all engines of a node agree.
    pub first_manifest: Arc<OnceLock<Manifest>>,
}

impl Default for ChildSettings {
    fn default() -> ChildSettings {
        ChildSettings {
            silence: Duration::from_secs(120),
            silence_steps: 30,
            silence_floor: Duration::from_secs(10),
            idle_pause: Duration::from_secs(5),
            idle_silence: Duration::from_secs(20),
            start_silence: Duration::from_secs(600),
            backoff_first: Duration::from_millis(200),
            backoff_max: Duration::from_secs(10),
            unfit_backoff_max: Duration::from_secs(300),
            start_failures_max: 5,
            healthy_after: Duration::from_secs(30),
            end_grace: Duration::from_secs(2),
            has_configured_model: true,
            first_manifest: Arc::default(),
        }
    }
}

/// The engine in a process of its own.
#[derive(Debug)]
pub struct ChildEngine {
    works: mpsc::Sender<Queued>,
    plans: mpsc::Sender<JobSpec>,
    loads: mpsc::Sender<Load>,
    has_configured_model: bool,
    state: watch::Receiver<EngineState>,
    /// Of the newest child; 0 before the first.
    pid: Arc<AtomicU32>,
    device: watch::Receiver<Device>,
}

impl ChildEngine {
    /// Starts the child and keeps it alive until `shutdown`; join the handle afterwards. What is logged of
    /// it is of the span that this is called in.
    pub fn spawn(
        command: ChildCommand,
        settings: ChildSettings,
        shutdown: CancellationToken,
    ) -> (Arc<ChildEngine>, JoinHandle<()>) {
        let (works, waiting) = mpsc::channel(WORKS_WAITING_MAX);
        let (plans, upcoming) = mpsc::channel(PLANS_WAITING_MAX);
        let (state_writer, state) = watch::channel(LOADING);
        let pid = Arc::<AtomicU32>::default();
        let (loads, requested) = mpsc::channel(1);
        let has_configured_model = settings.has_configured_model;
        let (reported, device) = watch::channel(Device::default());
        let engine = ChildEngine {
            works,
            plans,
            loads,
            has_configured_model,
            state,
            pid: pid.clone(),
            device,
        };
        let (state, device) = (state_writer, reported);
        let keeper =
            Keeper { command, settings, waiting, upcoming, state, pid, device, stored: None };
        let task = tokio::spawn(keeper.run(requested, shutdown).in_current_span());
        (Arc::new(engine), task)
    }

    async fn draw_one(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> Result<Vec<Output>, WorkError> {
        // A dropped future cancels the child token, and with it the work.
        let stop = stop.child_token();
        let _stop_when_dropped = stop.clone().drop_guard();
        let (answer, answered) = oneshot::channel();
        let work = Queued::new(request, events, stop.clone(), answer)?;
        let begun = work.begun.clone();
        let carried = async {
            if self.works.send(work).await.is_err() {
                return Err(self.gone());
            }
            answered.await.unwrap_or_else(|_| Err(self.gone()))
        };
        let never_begun = async {
            stop.cancelled().await;
            if begun.load(Ordering::SeqCst) {
                // The child answers at its next step boundary; until then it is busy.
                std::future::pending::<()>().await;
            }
        };
        let mut state = self.state.clone();
        let unfit = async {
            // Also returns when the keeper has ended.
            let _ = state.wait_for(|state| matches!(state, EngineState::Unfit(_))).await;
        };
        tokio::select! {
            biased;
            result = carried => result,
            () = unfit => Err(self.gone()),
            () = never_begun => Err(EngineError::Stopped.into()),
        }
    }

    fn gone(&self) -> WorkError {
        match &*self.state.borrow() {
            EngineState::Unfit(error) => EngineError::Unfit(error.clone()).into(),
            _ => EngineError::Stopped.into(),
        }
    }
}

impl Engine for ChildEngine {
    fn run(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(self.attempt(request, events, stop).map_err(|failed| failed.error))
    }

    fn attempt(
        &self,
        request: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        Box::pin(self.draw_one(request, events, stop))
    }

    fn plan_ahead(&self, kind: &str, parameters: &Bytes) {
        let job = JobSpec::decode(kind, parameters).ok();
        if let Some(job) = job.filter(|job| check_limits(job).is_ok()) {
            let _ = self.plans.try_send(job);
        }
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.state.clone()
    }

    fn vitals(&self) -> Vitals {
        resource_usage::of(self.pid.load(Ordering::Relaxed))
    }

    fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        let is_ready = matches!(*self.state.borrow(), EngineState::Ready(_));
        self.device.borrow().capacity.filter(|_| is_ready)
    }

    fn cpu_fallback(&self) -> Option<CpuFallback> {
        let is_ready = matches!(*self.state.borrow(), EngineState::Ready(_));
        self.device.borrow().cpu_fallback.clone().filter(|_| is_ready)
    }

    fn self_test_warning(&self) -> Option<SelfTestWarning> {
        let is_ready = matches!(*self.state.borrow(), EngineState::Ready(_));
        self.device.borrow().self_test_warning.clone().filter(|_| is_ready)
    }

    fn load(&self, version: StoredVersion) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (sender, accepted) = oneshot::channel();
            // After a shutdown the request is dropped, which also ends the wait.
            let _ = self.loads.send(Load { version, _accepted: sender }).await;
            let _ = accepted.await;
        })
    }

    fn has_configured_model(&self) -> bool {
        self.has_configured_model
    }
}
