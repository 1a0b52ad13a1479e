//! An ephemeral worker that is the daemon's own, with an engine process that only takes time.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use atelier_engine::port::{EngineInfo, EngineStep, ImageDefaults, Output, StageTimes};
use atelier_engine::process::{DrawFailure, EngineServer, Order, OrderError, Teller, Told};
use atelier_peer::config::{Config, Sources};
use atelier_peer::peer::{self, Instruments, Place, Signals, WorkerSetup, claim_directory};
use rustix::process::{Signal, set_parent_process_death_signal};

/// The engine time of every job.
pub(crate) const JOB: Duration = Duration::from_secs(2);
/// The size of every image: about that of a 1024 × 1024 PNG.
pub(crate) const IMAGE_BYTES: usize = 1_500_000;
pub(crate) const DEFAULTS: ImageDefaults =
    ImageDefaults { width: 1024, height: 1024, steps: 8, guided: false };

/// Returns the image of a seed. No two are equal, so none is stored only once.
pub(crate) fn image(seed: u64) -> Vec<u8> {
    let mut bytes = vec![0; IMAGE_BYTES];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// Runs a worker with this configuration until it gets a signal, or its parent ends.
pub(crate) fn run_worker(config: String) {
    set_parent_process_death_signal(Some(Signal::KILL)).expect("Linux ends it with its parent");
    let sources = Sources { file: Some(("worker".to_owned(), config)), ..Sources::default() };
    let mut config = Config::load_for_start(&sources).expect("a valid configuration");
    let _directory = claim_directory(&mut config).expect("a directory");
    tracing_subscriber::fmt().with_max_level(tracing_subscriber::filter::LevelFilter::WARN).init();
    let command = Box::new(|| {
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut command = tokio::process::Command::new(program);
        command.arg("engine");
        Ok(command)
    });
    let places = vec![Place { device: "cpu".to_owned(), card: None, command }];
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let signals = Signals::install().expect("signal handlers");
        let (setup, instruments) = (WorkerSetup::default(), Instruments::default());
        peer::run_worker(config, setup, signals, places, instruments)
            .await
            .expect("it leaves in order");
    });
    runtime.shutdown_background();
}

pub(crate) fn engine_info() -> EngineInfo {
    let (class, model) = ("timed".to_owned(), "timed".to_owned());
    EngineInfo { class, model, serves: None, images: Some(DEFAULTS), files: Arc::default() }
}

/// Runs the engine until its node closes the pipe.
pub(crate) fn run_engine() {
    // It fails only when the node was killed.
    drop(EngineServer::new(io::stdout()).run(io::stdin(), &engine_info(), generate));
}

fn generate(order: &Order, tell: &mut Teller<'_>) -> Result<(), OrderError> {
    let (begun, steps) = (Instant::now(), order.job.steps);
    for number in 0..order.job.images {
        let data = image(order.job.seed + u64::from(number)).into();
        for step in 1..=steps {
            let due = JOB * (number * steps + step) / (order.job.images * steps);
            std::thread::sleep(due.saturating_sub(begun.elapsed()));
            let spent = StageTimes { denoise_us: due.as_micros() as u64, ..StageTimes::default() };
            let stage = "denoise".to_owned();
            let step = EngineStep { stage, image: number, step, steps, spent, preview: None };
            if !tell(Told::Step(step)) {
                return Err(DrawFailure::Stopped.into());
            }
        }
        let (media_type, warnings) = ("image/png".to_owned(), Vec::new());
        tell(Told::Picture(Output { image: number, media_type, data, warnings }));
    }
    Ok(())
}
