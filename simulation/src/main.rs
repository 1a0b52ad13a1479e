//! The command line of the simulation: many seeds, or one of them looked at closely.
//!
//! It alone looks at a watch; a run never does. It ends with 0 where nothing is broken, 1 where a property is, 2 where it
//! could not do what was asked.

#![forbid(unsafe_code)]

mod verbs;

use anyhow::bail;
use atelier_simulation::process;
use clap::{Parser, Subcommand};
use std::path::PathBuf;
use std::process::{self as own, ExitCode};
use std::{io, panic};
use verbs::history::Format;
use verbs::{Batch, Rig, Which};

/// A run is half a million small allocations a second.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Random worlds for Atelier: the product's own code in a world that is made of a seed.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Run many seeds; stop at the first violation.
    #[command(alias = "simulate")]
    Run {
        #[command(flatten)]
        batch: Batch,
        /// End after so long, or with the last of `--seeds`.
        #[arg(long, value_parser = verbs::minutes, allow_negative_numbers = true)]
        minutes: Option<f64>,
    },
    /// Run one seed and print what happened.
    Reproduce {
        #[command(flatten)]
        which: Which,
        /// Write the plan, and of the core rig the history, into this directory.
        #[arg(long)]
        out: Option<PathBuf>,
        /// Print what the peers log besides, such as `info` or `info,atelier_peer=debug`, on standard error, with the time of
        /// their world.
        #[arg(long, value_name = "FILTER")]
        log: Option<String>,
    },
    /// Make the plan of a seed that fails smaller, and write it where `reproduce --plan` takes it.
    Shrink {
        #[command(flatten)]
        which: Which,
        /// Where to; a name after the seed otherwise.
        #[arg(long)]
        out: Option<PathBuf>,
        /// Stop after so long with what there is.
        #[arg(long, default_value_t = 5.0, value_parser = verbs::minutes, allow_negative_numbers = true)]
        minutes: f64,
    },
    /// Draw a run as a page: processes, leaders, faults and operations over time.
    Timeline {
        #[command(flatten)]
        which: Which,
        /// The page; without a name it is called after rig and seed.
        #[arg(long, value_name = "FILE")]
        html: Option<Option<PathBuf>>,
    },
    /// Step through a run of the core or the cluster rig, and tell what each step changed.
    Replay {
        #[command(flatten)]
        which: Which,
        /// The last step to be told.
        #[arg(long, default_value_t = usize::MAX)]
        until: usize,
    },
    /// Tell which faults and which paths seeds reach, and fail where one is missing.
    Coverage {
        #[command(flatten)]
        batch: Batch,
    },
    /// Print the digest of everything that happens in each seed.
    Hash {
        #[command(flatten)]
        batch: Batch,
    },
    /// Plant bugs in the product, one after another, and see that each is found.
    Mutants {
        /// This one alone; may be given several times.
        #[arg(long)]
        only: Vec<String>,
        /// How many seeds of the cluster rig each may take; of the core rig ten times as many.
        #[arg(long, default_value_t = 500)]
        seeds: u64,
        #[command(flatten)]
        hints: verbs::hints::Hints,
    },
    /// Run one seed and write what clients asked and were told, for other checkers.
    History {
        #[command(flatten)]
        which: Which,
        /// In which form.
        #[arg(long, value_enum, default_value_t = Format::Jsonl)]
        format: Format,
    },
}

impl Verb {
    /// The rig that it is about.
    fn rig(&self) -> Option<Rig> {
        match self {
            Verb::Run { batch, .. } | Verb::Coverage { batch } | Verb::Hash { batch } => {
                Some(batch.rig)
            }
            _ => self.which().and_then(|which| which.rig),
        }
    }

    /// The one run that it is about.
    fn which(&self) -> Option<&Which> {
        match self {
            Verb::Reproduce { which, .. }
            | Verb::Shrink { which, .. }
            | Verb::Timeline { which, .. }
            | Verb::Replay { which, .. }
            | Verb::History { which, .. } => Some(which),
            Verb::Run { .. } | Verb::Coverage { .. } | Verb::Hash { .. } | Verb::Mutants { .. } => {
                None
            }
        }
    }
}

/// How a shell tells that a program wrote to nobody.
const NOBODY_READS: i32 = 141;
const CANNOT: u8 = 2;

fn main() -> ExitCode {
    end_with_the_reader();
    obey(Arguments::parse().command).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(CANNOT)
    })
}

/// Ends the program where nobody reads any more what it prints, as under `head`; `println` would panic.
fn end_with_the_reader() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let text = panic.payload_as_str().unwrap_or_default();
        let pipe = io::Error::from_raw_os_error(rustix::io::Errno::PIPE.raw_os_error());
        match text.strip_prefix("failed printing to stdout: ") {
            Some(why) if why == pipe.to_string() => own::exit(NOBODY_READS),
            Some(why) => {
                eprintln!("error: writing to the standard output: {why}");
                own::exit(CANNOT.into())
            }
            None => before(panic),
        }
    }));
}

fn obey(command: Verb) -> anyhow::Result<ExitCode> {
    if command.rig() == Some(Rig::Process) {
        if let Some(bug) = command.which().and_then(Which::bug) {
            bail!(
                "the process rig runs the released program, which has no {bug}; take --rig cluster"
            );
        }
        process::daemon().map_err(anyhow::Error::msg)?;
        match process::enter() {
            // Inside: the run is here.
            Ok(None) => process::lacks().iter().for_each(|told| eprintln!("{told}")),
            Ok(Some(code)) => return Ok(ExitCode::from(code)),
            Err(why) => {
                println!("skipped: {why}");
                return Ok(ExitCode::SUCCESS);
            }
        }
    }
    match command {
        Verb::Run { batch, minutes } => verbs::run::run(&batch, minutes),
        Verb::Reproduce { which, out, log } => {
            verbs::reproduce::run(&which, out.as_deref(), log.as_deref())
        }
        Verb::Shrink { which, out, minutes } => verbs::shrink::run(&which, out, minutes),
        Verb::Timeline { which, html } => verbs::timeline::run(&which, html.flatten()),
        Verb::Replay { which, until } => verbs::replay::run(&which, until),
        Verb::Coverage { batch } => verbs::coverage::run(&batch),
        Verb::Hash { batch } => verbs::hash::run(&batch),
        Verb::Mutants { only, seeds, hints } => verbs::mutants::run(&only, seeds, &hints),
        Verb::History { which, format } => verbs::history::write(&which, format),
    }
}
