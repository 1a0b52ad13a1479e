//! The daemon `atelierd`: a peer of the cluster, or the engine that a peer starts.
//!
//! Owns the process: arguments, log, signals, exit codes. It must not know what a peer does.

#![forbid(unsafe_code)]

mod bucket;
mod cards;
mod cli;
mod devices;
mod download;
mod engine;
mod environment_file;
mod files;
mod frames;
mod framing;
mod hub;
mod job_options;
mod locate;
mod logging;
mod loras;
mod manual;
mod model;
mod ownership;
mod plan;
mod recover;
mod rehearsal;
mod restore;
mod self_test;
mod startup;
mod traces;
mod verify;
mod worker_token;

use anyhow::{Context, Result, anyhow};
use atelier_diffusion::{BackendChoice, LoadSettings, cuda};
use atelier_peer::config::{Config, Faults, Sources};
use atelier_peer::peer::{
    Instruments, NodeEnd, RunError, Signals, WorkerSetup, claim_directory, run_node, run_worker,
};
use atelier_proto::worker_token::WorkerToken;
use clap::Parser;
use cli::{Cli, Command, Engine, Start, Worker};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::stderr;
use std::process::ExitCode;

/// Gives memory back that a peer no longer needs; `allocator.c` sets how fast.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const _: () = assert!(!atelier_peer::MUTANTS, "the daemon is never built with planted bugs");

/// A configuration or an argument is wrong.
const USAGE: u8 = 2;
/// A second signal ended the peer while it was leaving.
const INTERRUPTED: u8 = 130;

fn main() -> ExitCode {
    if let Err(error) = environment_file::apply() {
        return misused(&error);
    }

    let ended = match parse().command {
        Command::Start(arguments) => start(&arguments),
        Command::Worker(arguments) => worker(&arguments),
        Command::Recover(arguments) => recover::run(&arguments),
        Command::Restore(arguments) => restore::run(&arguments),
        Command::Verify(arguments) => verify::run(&arguments, false),
        Command::Rehearse(arguments) => verify::run(&arguments, true),
        Command::Plan(arguments) => plan::run(&arguments),
        Command::Download(arguments) => download::run(&arguments.id),
        Command::Files(arguments) => files::run(&arguments),
        Command::Engine(arguments) => serve_engine(&arguments),
        Command::Completions { shell } => manual::completions(shell),
        Command::Man { to } => manual::man(to.as_deref()),
    };
    ended.unwrap_or_else(|error| {
        eprintln!("error: {}", worker_token::hidden(&format!("{error:#}")));
        ExitCode::FAILURE
    })
}

/// Reads the command line. An error does not repeat a worker token that is in the wrong place.
fn parse() -> Cli {
    Cli::try_parse().unwrap_or_else(|error| {
        let error = atelier_suggest::correct(error, cli::GUESSES);
        let (text, hidden) = (error.to_string(), worker_token::hidden(&error.to_string()));
        if text == hidden {
            error.exit();
        }
        eprint!("{hidden}");
        std::process::exit(USAGE.into())
    })
}

fn start(arguments: &Start) -> Result<ExitCode> {
    environment_file::check_systemd_variables();
    let sources = arguments.sources()?;
    // Otherwise each engine would fail to load, and a rollout would blame the model version.
    if let Err(fault) = atelier_diffusion::check_isa_limit() {
        return Ok(misused(&fault));
    }
    if arguments.print_config {
        return Ok(print_config(&sources));
    }
    match Config::load_for_start(&sources) {
        Ok(config) => serve(config, None, arguments.supervised),
        Err(faults) => Ok(misconfigured(&faults)),
    }
}

fn worker(arguments: &Worker) -> Result<ExitCode> {
    environment_file::check_systemd_variables();
    let token = match worker_token::read(arguments, std::env::var_os(worker_token::VARIABLE)) {
        Ok(token) => token,
        Err(error) => return Ok(misused(&error)),
    };
    if let Err(fault) = atelier_diffusion::check_isa_limit() {
        return Ok(misused(&fault));
    }
    match Config::load_for_worker(&arguments.sources()?) {
        Ok(config) => serve(config, Some(token), false),
        Err(faults) => Ok(misconfigured(&faults)),
    }
}

/// Runs a node or a worker until it ends.
fn serve(mut config: Config, token: Option<WorkerToken>, is_supervised: bool) -> Result<ExitCode> {
    // Before the log's folder, which may lie in it. Opening the directory reports a failure better.
    let _ = atelier_files::private::create_folder(&config.data);
    let _directory = claim_directory(&mut config)?;
    let log = logging::start(&config)?;
    allow_open_files();
    let places = devices::places(&config)?;
    let worker = config.ephemeral.then(|| {
        let (mut setup, gpu) =
            (WorkerSetup::default(), places.iter().find_map(|it| it.card.clone()));
        (setup.token, setup.gpu) = (token, gpu.and_then(cards::name).unwrap_or_default());
        setup
    });
    let runtime = tokio::runtime::Runtime::new().context("cannot start threads")?;
    let ended = runtime.block_on(async {
        // Before anything that takes long: a signal must never find the default handler.
        let signals = Signals::install().context("cannot install signal handlers")?;
        let collector = traces::start(&config);
        let instruments = Instruments {
            traces: collector.as_ref().map(traces::Collector::traces),
            cards: Some(cards::start()),
        };
        let ended = match worker {
            Some(setup) => {
                let ended = run_worker(config, setup, signals, places, instruments).await;
                ended.map(|()| NodeEnd::Stopped)
            }
            None => run_node(config, signals, places, instruments).await,
        };
        if matches!(ended, Err(RunError::Impatient)) {
            return Ok(ExitCode::from(INTERRUPTED));
        }
        if let Some(collector) = collector {
            collector.end().await;
        }
        match ended {
            Ok(NodeEnd::Expelled(why)) if is_supervised => Ok(misused(&why)),
            Ok(NodeEnd::Expelled(why)) => Err(anyhow!(why)),
            Ok(_) => Ok(ExitCode::SUCCESS),
            Err(error) if is_supervised && error.is_expulsion() => Ok(misused(&error)),
            Err(error) => Err(error.into()),
        }
    });
    // Nothing is waited for: what must be on the disk is there.
    runtime.shutdown_background();
    drop(log);
    ended
}

fn print_config(sources: &Sources) -> ExitCode {
    match Config::load_for_printing(sources) {
        Ok((config, missing)) => {
            print!("{}", config.to_commented_toml());
            // Without a file, the output is a template in which these keys are yet to be set.
            for fault in missing.iter().filter(|_| sources.file.is_some()) {
                eprintln!("warning: {fault}");
            }
            ExitCode::SUCCESS
        }
        Err(faults) => misconfigured(&faults),
    }
}

/// Takes as many open files as the system allows. The usual 1,024 are for programs that use `select`; each client's
/// connection is one.
fn allow_open_files() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum
        && setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_err()
    {
        tracing::warn!(current, maximum, "cannot raise the limit on open files");
    }
}

fn misused(error: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("error: {}", worker_token::hidden(&format!("{error:#}")));
    ExitCode::from(USAGE)
}

/// Tells what is wrong with a configuration.
fn misconfigured(faults: &Faults) -> ExitCode {
    let faults = worker_token::hidden(&faults.to_string());
    eprintln!("error: {faults}\nhint: `atelierd start --print-config` explains every key");
    ExitCode::from(USAGE)
}

fn serve_engine(arguments: &Engine) -> Result<ExitCode> {
    // First, since it executes this program again.
    let search = if arguments.backend == BackendChoice::Cpu { None } else { cuda::enter() };

    let frames = frames::take_stdout().context("cannot redirect standard output")?;
    // The peer puts these lines into its own log, with its own times.
    let log = tracing_subscriber::fmt().with_env_filter(logging::filter(&arguments.log)?);
    log.with_writer(stderr).without_time().with_ansi(false).init();
    for line in search.map(ToString::to_string).unwrap_or_default().lines() {
        tracing::info!("CUDA: {}", line.trim_start());
    }

    if let Some(share) = arguments.host_share {
        share.apply_to_process();
    }
    let (backend, text_encoder) = (arguments.backend, arguments.text_encoder);
    let settings = LoadSettings { backend, text_encoder, ..LoadSettings::default() };
    engine::run(arguments, &settings, frames)?;
    Ok(ExitCode::SUCCESS)
}
