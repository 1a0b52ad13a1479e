//! Starts one engine process after another: restarts, back-off, and changes of the model.

use super::STORED_VARIANT;
use super::child::{ChildCommand, ChildSettings};
use super::convert::ready_from_wire;
use super::pipes::{Crash, Process};
use super::work::{Answer, Carrier, Queued};
use crate::port::{CpuFallback, EngineInfo, EngineState, SelfTestWarning, StoredVersion};
use crate::text_to_image::JobSpec;
use atelier_proto::engine::v1::{self as wire, engine_reply::Reply};
use atelier_state::registry::Manifest;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Periods of `start_silence` that a starting child may spend computing without sending a frame.
/// Bounded, because a thread that waits for a hung GPU also uses the CPU.
const START_PERIODS_MAX: u32 = 6;
/// Failed starts that make a stored version unfit. Few, because a rollout waits for the result.
const STORED_START_FAILURES_MAX: u32 = 2;
/// Differing files that a message names.
const FILES_NAMED_MAX: usize = 3;

pub(super) const LOADING: EngineState = EngineState::Loading { bytes: 0, total: 0 };

/// A request to load a stored version.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) version: StoredVersion,
    /// Dropped when the state no longer describes the earlier model.
    pub(super) _accepted: oneshot::Sender<()>,
}

/// What the last child that became ready reported about its device.
#[derive(Debug, Default)]
pub(super) struct Device {
    pub(super) capacity: Option<wire::ControlNetCapacity>,
    pub(super) cpu_fallback: Option<CpuFallback>,
    pub(super) self_test_warning: Option<SelfTestWarning>,
}

/// The event loop of one engine.
pub(super) struct Keeper {
    pub(super) command: ChildCommand,
    pub(super) settings: ChildSettings,
    pub(super) waiting: mpsc::Receiver<Queued>,
    /// The jobs to plan for.
    pub(super) upcoming: mpsc::Receiver<JobSpec>,
    pub(super) state: watch::Sender<EngineState>,
    pub(super) pid: Arc<AtomicU32>,
    pub(super) device: watch::Sender<Device>,
    /// Replaces the configured model.
    pub(super) stored: Option<StoredVersion>,
}

/// Why a child is no longer usable.
enum End {
    /// Before it was ready.
    StartFailed(Crash),
    /// It loaded other files than expected.
    WrongModel(String),
    Died {
        crash: Crash,
        healthy: bool,
        // To the work that it carried.
        owed: Option<Answer>,
    },
}

impl Keeper {
    pub(super) async fn run(
        mut self,
        mut loads: mpsc::Receiver<Load>,
        shutdown: CancellationToken,
    ) {
        loop {
            let mut process = None;
            let load = tokio::select! {
                biased;
                () = shutdown.cancelled() => None,
                Some(load) = loads.recv() => Some(load),
                never = self.keep_running(&mut process) => match never {},
            };
            let is_shutdown = load.is_none();
            if let Some(load) = load {
                tracing::info!(
                    model = &**load.version.manifest.label(),
                    "loading a stored version"
                );
                // Waiting work was meant for the earlier model.
                while self.waiting.try_recv().is_ok() {}
                self.state.send_replace(LOADING);
                self.stored = Some(load.version);
            }
            // Before the next start: two models may not fit into memory.
            if let Some(process) = &mut process {
                process.end(self.settings.end_grace).await;
            }
            if is_shutdown {
                return;
            }
        }
    }

    /// Keeps a child of the current model running. The child is stored in `slot`, so that the
    /// caller can end it after dropping this future.
    async fn keep_running(&mut self, slot: &mut Option<Process>) -> std::convert::Infallible {
        let start_failures_max = match self.stored {
            Some(_) => self.settings.start_failures_max.min(STORED_START_FAILURES_MAX),
            None if self.settings.has_configured_model => self.settings.start_failures_max,
            None => std::future::pending().await,
        };
        let mut backoff = self.settings.backoff_first;
        let mut start_failures: u32 = 0;
        loop {
            match self.live(slot).await {
                End::StartFailed(crash) => {
                    start_failures = start_failures.saturating_add(1);
                    tracing::warn!(error = %crash, start_failures, "engine did not start");
                    if start_failures >= start_failures_max {
                        self.report_unfit(crash.to_string(), backoff);
                    }
                }
                End::WrongModel(error) => self.report_unfit(error, backoff),
                End::Died { crash, healthy, owed } => {
                    tracing::warn!(error = %crash, "engine died");
                    start_failures = 0;
                    backoff = match healthy {
                        true => self.settings.backoff_first,
                        false => backoff.min(self.settings.backoff_max),
                    };
                    self.state.send_replace(LOADING);
                    // Report the crash only now that the child has exited. The caller may be
                    // gone.
                    if let Some(answer) = owed {
                        let _ = answer.send(Err(crash.to_error()));
                    }
                }
            }
            self.report_loading(LOADING);
            tokio::time::sleep(backoff).await;
            let limit = match self.is_unfit() {
                true => self.settings.unfit_backoff_max,
                false => self.settings.backoff_max,
            };
            backoff = (backoff * 2).min(limit);
        }
    }

    fn is_unfit(&self) -> bool {
        matches!(*self.state.borrow(), EngineState::Unfit(_))
    }

    /// An unfit engine stays unfit until it is ready, so that its alert does not flap on retries.
    fn report_loading(&self, loading: EngineState) {
        if !self.is_unfit() {
            self.state.send_replace(loading);
        }
    }

    fn report_unfit(&self, error: String, retry: Duration) {
        tracing::error!(error, retry_ms = retry.as_millis(), "engine is unfit");
        self.state.send_replace(EngineState::Unfit(error));
    }

    async fn live(&mut self, slot: &mut Option<Process>) -> End {
        let process = match self.start() {
            Ok(process) => slot.insert(process),
            Err(crash) => return End::StartFailed(crash),
        };
        self.pid.store(process.id(), Ordering::Relaxed);
        let end = self.serve(process).await;
        let exit = process.reap().await;
        *slot = None;
        match end {
            End::StartFailed(crash) => End::StartFailed(crash.with(exit)),
            End::WrongModel(error) => End::WrongModel(error),
            End::Died { crash, healthy, owed } => {
                End::Died { crash: crash.with(exit), healthy, owed }
            }
        }
    }

    fn start(&mut self) -> Result<Process, Crash> {
        let mut command = (self.command)().map_err(Crash::new)?;
        if let Some(version) = &self.stored {
            command.arg("--stored").arg(&version.directory);
            command.envs(version.manifest.variant().map(|variant| (STORED_VARIANT, variant)));
        }
        Process::start(command)
    }

    async fn serve(&mut self, process: &mut Process) -> End {
        let (info, self_test) = match self.wait_until_ready(process).await {
            Ok(ready) => ready,
            Err(crash) => return End::StartFailed(crash),
        };
        if let Some(error) = info.files.manifest.as_ref().and_then(|got| self.mismatch(got)) {
            return End::WrongModel(error);
        }
        tracing::info!(class = info.class, model = info.model, "engine is ready");
        self.state.send_replace(EngineState::Ready(info.clone()));
        let ready_at = Instant::now();
        let mut worked = false;
        let mut carrier =
            Carrier::new(process, &info, self_test, &self.settings, &mut self.upcoming);
        let (crash, owed) = loop {
            let work = match carrier.next_work(&mut self.waiting).await {
                Ok(work) => work,
                Err(failure) => break failure,
            };
            match carrier.carry(work).await {
                Ok(()) => worked = true,
                Err((crash, answer)) => break (crash, Some(answer)),
            }
        };
        let healthy = worked || ready_at.elapsed() >= self.settings.healthy_after;
        End::Died { crash, healthy, owed }
    }

    /// Explains why `loaded` is not the node's model; `None` if it is.
    fn mismatch(&self, loaded: &Manifest) -> Option<String> {
        let (expected, remedy) = match &self.stored {
            Some(version) => (
                &version.manifest,
                format!(
                    "the stored copy is damaged; delete the files that those links in {} point \
                     to, and restart the node to fetch them again",
                    version.directory.display()
                ),
            ),
            None => (
                self.settings.first_manifest.get_or_init(|| loaded.clone()),
                "restore the files, or restart the node to use the new ones".to_owned(),
            ),
        };
        (loaded != expected).then(|| {
            let paths = expected.differences(loaded);
            let mut files = paths[..paths.len().min(FILES_NAMED_MAX)].join(", ");
            if paths.len() > FILES_NAMED_MAX {
                files += &format!(" and {} more", paths.len() - FILES_NAMED_MAX);
            }
            let (got, expected) = (loaded.label(), expected.label());
            format!("loaded {got} instead of {expected}: {files} changed; {remedy}")
        })
    }

    /// Returns what the child is, and how long its self-test took.
    async fn wait_until_ready(
        &mut self,
        process: &mut Process,
    ) -> Result<(EngineInfo, Duration), Crash> {
        loop {
            match process.next_while_busy(self.settings.start_silence, START_PERIODS_MAX).await? {
                Reply::Loading(wire::Loading { bytes, bytes_total: total }) => {
                    self.report_loading(EngineState::Loading { bytes, total });
                }
                Reply::Ready(ready) if !ready.reads_job => {
                    let cause = "the engine's program is older than this node, and cannot read its \
                                 jobs; restart the node so that both have the same version";
                    return Err(Crash::new(cause.to_owned()));
                }
                Reply::Ready(ready) => {
                    let self_test = Duration::from_micros(ready.self_test_us);
                    self.device.send_replace(Device {
                        capacity: ready.controlnet_capacity,
                        cpu_fallback: ready.cpu_fallback.clone(),
                        self_test_warning: ready.self_test_warning.clone(),
                    });
                    let info = ready_from_wire(ready, self.stored.is_some());
                    let info = info.map_err(|error| Crash::new(error.to_string()))?;
                    return Ok((info, self_test));
                }
                other => return Err(Crash::unexpected(&other)),
            }
        }
    }
}
