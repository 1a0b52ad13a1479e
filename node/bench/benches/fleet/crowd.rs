//! Many workers in one process, each with the real worker loop, its own connections and a timed engine.

use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use atelier_engine::port::{
    Engine, EngineError, EngineEvent, EngineState, EngineStep, Output, StageTimes, Work,
};
use atelier_engine::text_to_image::JobSpec;
use atelier_fleet::client::{Credential, RemoteWorker, WorkerOptions, WorkerParts};
use atelier_net::system::{SystemClock, SystemEntropy};
use atelier_net::worker_dial::{Trust, WorkerDial};
use atelier_proto::worker_token::WorkerToken;
use atelier_testing::Production;
use futures_util::future::{BoxFuture, join_all};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getrlimit, kill_process, set_parent_process_death_signal,
    setrlimit,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::autoscaler::worker_log;
use crate::worker::{JOB, engine_info, image};

/// How much faster the engines become when they are told to hurry.
const HURRY: u64 = 4;

/// The process. Dropping it kills all its workers without notice.
pub(crate) struct Crowd(Child);

struct TimedEngine {
    state: watch::Sender<EngineState>,
    job_ms: Arc<AtomicU64>,
}

impl Crowd {
    /// Starts workers whose engines take `job` for an image.
    pub(crate) fn start(cluster: &Production, token: &str, workers: usize, job: Duration) -> Crowd {
        let mut command = Command::new(std::env::current_exe().expect("this program's file"));
        command.args(["crowd", token, &workers.to_string(), &job.as_millis().to_string()]);
        Crowd(command.stdout(worker_log(cluster)).spawn().expect("this program starts"))
    }

    /// Makes the engines faster, so that the rest of a queue does not take minutes.
    pub(crate) fn hurry(&self) {
        kill_process(Pid::from_child(&self.0), Signal::USR1).expect("it runs");
    }

    /// Makes the workers leave, and waits until they have.
    pub(crate) fn stop(mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).expect("it runs");
        assert!(self.0.wait().expect("it ends").success());
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            drop(self.0.wait());
        }
    }
}

/// Runs the process that [`Crowd::start`] starts.
pub(crate) fn run(arguments: &[String]) {
    let [token, workers, job_ms] = arguments else { panic!("expected three arguments") };
    set_parent_process_death_signal(Some(Signal::KILL)).expect("Linux ends it with its parent");
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("the hard limit");
    tracing_subscriber::fmt().with_max_level(tracing_subscriber::filter::LevelFilter::WARN).init();
    let token: WorkerToken = token.parse().expect("a token");
    let job_ms = Arc::new(AtomicU64::new(job_ms.parse().expect("a number")));
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let mut hurry = signal(SignalKind::user_defined1()).expect("a signal handler");
        let mut terminate = signal(SignalKind::terminate()).expect("a signal handler");
        let numbers = 0..workers.parse().expect("a number");
        let workers = join_all(numbers.map(|number| start_worker(&token, number, &job_ms))).await;
        loop {
            tokio::select! {
                _ = hurry.recv() => job_ms.store(job_ms.load(Ordering::Relaxed) / HURRY, Ordering::Relaxed),
                _ = terminate.recv() => break,
            }
        }
        join_all(workers.into_iter().map(RemoteWorker::stop)).await;
    });
}

async fn start_worker(token: &WorkerToken, number: usize, job_ms: &Arc<AtomicU64>) -> RemoteWorker {
    let trust = Trust::Pinned { ca_sha256: token.ca_sha256.clone(), names: token.names.clone() };
    let state = watch::Sender::new(EngineState::Ready(engine_info()));
    let parts = WorkerParts::new(
        Arc::new(WorkerDial::new(trust, None)),
        Arc::new(SystemClock::new()),
        Arc::new(SystemEntropy::open().expect("entropy")),
        Some(Arc::new(TimedEngine { state, job_ms: job_ms.clone() })),
    );
    let addresses = token.addresses.iter().map(|address| format!("http://{address}"));
    let mut options = WorkerOptions::new(addresses.collect(), Credential::Key(token.key()));
    options.host = format!("crowd-{number}");
    RemoteWorker::start(parts, options).await.expect("it is admitted")
}

impl TimedEngine {
    async fn generate(&self, job: &JobSpec, events: &mpsc::Sender<EngineEvent>) -> Vec<Output> {
        for step in 1..=job.steps {
            let duration = Duration::from_millis(self.job_ms.load(Ordering::Relaxed));
            tokio::time::sleep(duration / job.steps).await;
            // It reports the time of the other engine, so that the usage of all jobs is known.
            let denoise_us = (JOB * step / job.steps).as_micros() as u64;
            let spent = StageTimes { denoise_us, ..StageTimes::default() };
            let (stage, steps) = ("denoise".to_owned(), job.steps);
            let step = EngineStep { stage, image: 0, step, steps, spent, preview: None };
            drop(events.send(EngineEvent::Step(step)).await);
        }
        let (media_type, data) = ("image/png".to_owned(), image(job.seed).into());
        vec![Output { image: 0, media_type, data, warnings: Vec::new() }]
    }
}

impl Engine for TimedEngine {
    fn run(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(async move {
            let job = JobSpec::decode(&work.kind, &work.parameters).expect("an image job");
            stop.run_until_cancelled(self.generate(&job, &events)).await.ok_or(EngineError::Stopped)
        })
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }
}
