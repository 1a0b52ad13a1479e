//! Arguments of `atelier job` and `atelier generate`.

use std::path::PathBuf;

use atelier_client::{JobId, Phase};
use clap::{Subcommand, ValueEnum};

use super::options::JobOptions;
use crate::cli::connection::args::StaleArgs;
use crate::cli::output::format::OutputArgs;
use crate::cli::parse::{prompt, whole};

#[derive(Debug, clap::Args)]
pub(crate) struct GenerateArgs {
    /// What to draw
    #[arg(value_parser = prompt)]
    pub(crate) prompt: String,
    /// File to write, replaced when it exists; several images become NAME-0.png, NAME-1.png …;
    /// - is standard output [default: the job's id with .png]
    #[arg(short = 'o', long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) wanted: JobOptions,
    /// File that shows what the picture will be while it is drawn: small, rewritten as the drawing
    /// goes on, whole at any moment
    #[arg(long, value_name = "FILE")]
    pub(crate) preview: Option<PathBuf>,
    /// Do not wait: print the job's id as soon as the cluster holds it
    #[arg(long = "async", conflicts_with_all = ["output", "preview"])]
    pub(crate) no_wait: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct JobArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: JobCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Submit a job, or one for each line of a file, and print the ids
    Submit(Box<SubmitArgs>),
    /// List jobs, newest first
    List(ListArgs),
    /// Show one job
    #[command(visible_alias = "get")]
    Show {
        /// Its id
        id: JobId,
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Follow a job until it is over; JSON comes line by line
    #[command(visible_alias = "wait")]
    Watch {
        /// Its id
        id: JobId,
    },
    /// Wait for a job and fetch its pictures
    Fetch {
        /// Its id
        id: JobId,
        /// File to write, as generate's -o [default: the job's id with .png]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
    },
    /// Cancel jobs
    Cancel {
        /// Their ids
        #[arg(required = true, value_name = "ID")]
        ids: Vec<JobId>,
        /// Show the jobs and whether they can be cancelled, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Submit failed jobs again as new ones, and print the new ids
    Retry(RetryArgs),
    /// Forget jobs that are over; asks to type how many, or wants --yes where there is no terminal
    Purge(PurgeArgs),
}

/// Arguments of `job list`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Only jobs in these phases, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) phase: Vec<PhaseArg>,
    /// How many at most
    #[arg(
        long,
        default_value_t = 100,
        value_parser = |text: &str| whole::<u32>(text, 1, 1_000),
        allow_negative_numbers = true
    )]
    pub(crate) limit: u32,
    /// Go on where a list of the same phases ended: it names this
    #[arg(long, value_name = "TOKEN", default_value = "", hide_default_value = true)]
    pub(crate) after: String,
    /// All of them, however many there are
    #[arg(long, conflicts_with = "limit")]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) stale: StaleArgs,
}

/// A phase as an argument.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum PhaseArg {
    Queued,
    Leased,
    Succeeded,
    Failed,
    Cancelled,
}

impl From<PhaseArg> for Phase {
    fn from(phase: PhaseArg) -> Self {
        match phase {
            PhaseArg::Queued => Self::Queued,
            PhaseArg::Leased => Self::Leased,
            PhaseArg::Succeeded => Self::Succeeded,
            PhaseArg::Failed => Self::Failed,
            PhaseArg::Cancelled => Self::Cancelled,
        }
    }
}

/// Arguments of `job submit`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SubmitArgs {
    /// What to draw
    #[arg(required_unless_present = "file", conflicts_with = "file", value_parser = prompt)]
    pub(crate) prompt: Option<String>,
    /// Submit a job for each line of a file, - for standard input: objects of JSON with the keys
    /// prompt, width, height, steps, seed, images, image, mask, strength, guidance, negative_prompt,
    /// loras, priority, tenant, idempotency_key, job_id, deadline_s, max_runtime_s; what a line leaves out is taken from the flags
    #[arg(long, value_name = "FILE", conflicts_with_all = ["job_id", "idempotency_key"])]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) wanted: JobOptions,
}

/// Arguments of `job retry`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RetryArgs {
    /// Ids of failed jobs
    #[arg(required_unless_present = "all", value_name = "ID")]
    pub(crate) ids: Vec<JobId>,
    /// Every failed job that is remembered and was not retried yet
    #[arg(long, conflicts_with = "ids")]
    pub(crate) all: bool,
    /// Print the ids of the jobs that it would submit again, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Arguments of `job purge`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PurgeArgs {
    /// Ids of jobs that are over
    #[arg(required_unless_present = "phase", value_name = "ID")]
    pub(crate) ids: Vec<JobId>,
    /// Every job in these phases, separated by commas: succeeded, failed, cancelled
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with = "ids")]
    pub(crate) phase: Vec<PhaseArg>,
    /// Say how many jobs it would forget, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
    /// Why, for whoever reads the trail of the cluster later
    #[arg(long, value_name = "WHY", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
}
