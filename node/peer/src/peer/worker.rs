//! An ephemeral worker's process: its engines, its connection to the cluster and its probes.

mod access;
mod gpu_check;
mod known_nodes;
mod probes;

use super::bootstrap::check_model;
use super::notify::{READY, STOPPING, notify};
use super::run::{self, RunError};
use super::{
    Instruments, OriginError, Place, Signals, Stage, StartError, TaskSet, certificates, engines,
    models, upstream,
};
use crate::config::Config;
use access::Access;
use atelier_engine::port::Engine;
use atelier_fleet::client::{ModelFiles, RemoteWorker, WorkerEnd, WorkerOptions, WorkerParts};
use atelier_metrics::metered::MeteredEngine;
use atelier_metrics::metrics::Metrics;
use atelier_net::system::{SystemClock, SystemEntropy};
use atelier_ports::Clock;
use atelier_proto::worker_token::WorkerToken;
use atelier_state::limits::FEATURES;
use known_nodes::KnownNodes;
use probes::Probes;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";
/// The interval at which the probes are updated while the worker is not ready.
const POLL_UNREADY: Duration = Duration::from_millis(100);
/// The same while it is.
const POLL_READY: Duration = Duration::from_secs(1);

/// What a worker needs besides its configuration.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WorkerSetup {
    /// `None`: it joins with `join_through` and `cluster_token`.
    pub token: Option<WorkerToken>,
    /// The name of its first GPU, for display; empty if it has none.
    pub gpu: String,
}

/// A worker's process.
struct Process {
    config: Config,
    engine: Option<Arc<dyn Engine>>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    probes: Probes,
    tasks: TaskSet,
}

/// Runs an ephemeral worker until a signal asks it to leave, or it cannot go on.
///
/// Each of `places` gets an engine, unless it works for a pool. The configuration must have passed
/// through [`super::claim_directory`].
///
/// # Errors
/// - [`RunError::Start`]: it did not join; the text has the remedy.
/// - [`RunError::GivenUp`]: it was removed, lost the cluster, was refused by its pool, its
///   engines are unfit, or a background task failed.
/// - [`RunError::Impatient`]: a second signal interrupted the hand-over.
pub async fn run_worker(
    config: Config,
    setup: WorkerSetup,
    mut signals: Signals,
    mut places: Vec<Place>,
    instruments: Instruments,
) -> Result<(), RunError> {
    log_start(&config, setup.token.is_some());
    check_model(&config).map_err(StartError::from)?;
    let pool = upstream::open_pool(&config, None)?;
    let access = Access::open(&config, setup.token.as_ref()).await?;
    let metrics = Arc::new(Metrics::new(&config.data, instruments.cards.clone()));
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());

    let tasks = TaskSet::default();
    let probes = Probes::start(&tasks, &config, &access, metrics.clone()).await?;
    if let Some(tls) = access.tls.clone() {
        let renew = certificates::run(None, tls, metrics.clone(), clock.clone());
        tasks.spawn_loop(Stage::Loops, "certificates", renew);
    }

    tokio::select! {
        checked = gpu_check::run(&mut places) => checked?,
        () = signals.shutdown_requested() => return Ok(()),
    }

    let engine = match pool {
        Some(pool) => {
            tasks.spawn(Stage::Engines, "upstream", |stop| pool.clone().supervise(stop));
            Some(pool as Arc<dyn Engine>)
        }
        None => engines::start(&tasks, &config, places, instruments.cards.clone()),
    };

    let process = Process { config, engine, metrics, clock, probes, tasks };
    let known = KnownNodes::load(&process.config.data, &access.addresses);
    let joined = tokio::select! {
        joined = process.join(&access, &known, setup.gpu, &instruments) => joined,
        () = signals.shutdown_requested() => return Ok(()),
    };
    let worker = match joined {
        Ok(worker) => worker,
        Err(error) => {
            process.tasks.stop(Stage::Engines).await;
            return Err(error.into());
        }
    };
    serve(&process, worker, known, signals).await
}

/// Waits for a signal or the worker's end, and then stops the worker and its engines.
async fn serve(
    process: &Process,
    worker: RemoteWorker,
    mut known: KnownNodes,
    mut signals: Signals,
) -> Result<(), RunError> {
    let ended = tokio::select! {
        () = signals.shutdown_requested() => Ok(()),
        failure = process.tasks.failures.first() => Err(WorkerEnd::Failed(failure)),
        end = worker.ended() => Err(end),
        never = process.observe(&worker, &mut known) => match never {},
    };
    known.save(worker.nodes()).await;
    notify(STOPPING);
    process.probes.set(vec!["this worker is shutting down".to_owned()]);
    match ended {
        Ok(()) => {
            let leave = async {
                worker.stop().await;
                process.tasks.stop(Stage::Engines).await;
                tracing::info!("shutdown complete");
            };
            run::unless_interrupted(leave, &mut signals).await
        }
        Err(end) => {
            tracing::error!(error = %end, "this worker must stop");
            worker.abandon().await;
            process.tasks.stop(Stage::Engines).await;
            Err(RunError::GivenUp(end.to_string()))
        }
    }
}

fn log_start(config: &Config, has_worker_token: bool) {
    let (configuration, unused) = config.of_worker(has_worker_token);
    tracing::info!(version = env!("CARGO_PKG_VERSION"), configuration, "starting a worker");
    if !unused.is_empty() {
        tracing::warn!(
            keys = unused.join(", "),
            "these keys have no effect on a worker, which only dials out and stores nothing for \
             the cluster"
        );
    }
}

impl Process {
    async fn join(
        &self,
        access: &Access,
        known: &KnownNodes,
        gpu: String,
        instruments: &Instruments,
    ) -> Result<RemoteWorker, StartError> {
        let (config, metrics, clock) = (&self.config, self.metrics.clone(), self.clock.clone());
        access.check_cluster_name(config, clock.clone()).await?;
        let entropy = Arc::new(SystemEntropy::open().map_err(StartError::Entropy)?);
        let engine = self.engine.clone().map(|inner| -> Arc<dyn Engine> {
            Arc::new(MeteredEngine { inner, metrics: metrics.clone(), clock: clock.clone() })
        });
        let mut parts = WorkerParts::new(access.dial.clone(), clock.clone(), entropy, engine);
        let (store, configured) = (config.data.join(models::FOLDER), config.engine.model.clone());
        parts.models = ModelFiles::Directory { store, configured };
        parts.traces.clone_from(&instruments.traces);
        parts.census = Arc::new(move |begun: &_| metrics.began(begun, clock.wall_ms()));
        let mut options = WorkerOptions::new(access.addresses.clone(), access.credential());
        let host = std::fs::read_to_string(HOST_NAME_FILE).unwrap_or_default();
        host.trim().clone_into(&mut options.host);
        options.region.clone_from(&config.region);
        options.remembered.clone_from(&known.addresses);
        (options.slots, options.gpu, options.features) = (config.engine.slots, gpu, FEATURES);
        if config.pool.protocol.is_some() {
            options.grace = Duration::from_millis(config.shutdown.hold_ms);
        }
        let started = RemoteWorker::start(parts, options).await;
        let refused = |reason| OriginError::NotLetIn { through: access.urls(), reason };
        Ok(started.map_err(|end| refused(end.to_string()))?)
    }

    /// Keeps the probes, the metrics and the known nodes current, and announces the first readiness.
    async fn observe(&self, worker: &RemoteWorker, known: &mut KnownNodes) -> Infallible {
        let mut is_announced = false;
        loop {
            known.save(worker.nodes()).await;
            let reasons = worker.unready_reasons();
            let is_ready = reasons.is_empty();
            if let Some(engine) = &self.engine {
                self.metrics.engines_are(engine.engines());
                self.metrics.set_cpu_fallback(engine.cpu_fallback().is_some());
                self.metrics.set_self_test_warning(engine.self_test_warning().is_some());
            }
            self.probes.set(reasons);
            if is_ready && !std::mem::replace(&mut is_announced, true) {
                notify(READY);
                run::announce_url(&self.probes.url, self.config.log_format);
            }
            self.clock.sleep(if is_ready { POLL_READY } else { POLL_UNREADY }).await;
        }
    }
}
