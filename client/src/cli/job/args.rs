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
    /// Text that describes the image
    #[arg(value_parser = prompt)]
    pub(crate) prompt: String,
    /// Output file, overwritten if it exists; - for standard output. Several images are written as
    /// NAME-0.png, NAME-1.png … [default: JOB_ID.png]
    #[arg(short = 'o', long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) wanted: JobOptions,
    /// Write a small preview to this file, replacing it atomically as generation proceeds
    #[arg(long, value_name = "FILE")]
    pub(crate) preview: Option<PathBuf>,
    /// Print the job id once the job is accepted, without waiting for the image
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
    /// Submit one job, or one for each line of a file, and print the ids
    Submit(Box<SubmitArgs>),
    /// List jobs, newest first
    List(ListArgs),
    /// Show a job's details
    #[command(visible_alias = "get")]
    Show {
        /// Job id
        id: JobId,
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Follow a job until it finishes; JSON output is one event per line
    #[command(visible_alias = "wait")]
    Watch {
        /// Job id
        id: JobId,
    },
    /// Wait for a job and download its images
    Fetch {
        /// Job id
        id: JobId,
        /// Output file, like -o of `atelier generate` [default: JOB_ID.png]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
    },
    /// Cancel jobs
    Cancel {
        /// Job ids
        #[arg(required = true, value_name = "ID")]
        ids: Vec<JobId>,
        /// Show whether the jobs can be cancelled, without cancelling them
        #[arg(long)]
        dry_run: bool,
    },
    /// Resubmit failed jobs as new jobs, and print the new ids
    Retry(RetryArgs),
    /// Delete finished jobs; asks for confirmation unless --yes is given
    Purge(PurgeArgs),
}

/// Arguments of `job list`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// List only jobs in these phases, comma-separated
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) phase: Vec<PhaseArg>,
    /// Maximum number of jobs to list
    #[arg(
        long,
        default_value_t = 100,
        value_parser = |text: &str| whole::<u32>(text, 1, 1_000),
        allow_negative_numbers = true
    )]
    pub(crate) limit: u32,
    /// Continue from the page token that a list of the same phases printed
    #[arg(long, value_name = "TOKEN", default_value = "", hide_default_value = true)]
    pub(crate) after: String,
    /// List all jobs, without a limit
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
    /// Text that describes the image
    #[arg(required_unless_present = "file", conflicts_with = "file", value_parser = prompt)]
    pub(crate) prompt: Option<String>,
    /// Submit one job per line of a JSON Lines file; - for standard input. Keys: prompt, width,
    /// height, steps, seed, images, image, mask, strength, guidance, negative_prompt, loras,
    /// priority, tenant, idempotency_key, job_id, deadline_s, max_runtime_s. Flags supply the keys
    /// that a line omits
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
    /// Retry every retained failed job that has not been retried yet
    #[arg(long, conflicts_with = "ids")]
    pub(crate) all: bool,
    /// Print the ids of the jobs that would be retried, without retrying them
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Arguments of `job purge`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PurgeArgs {
    /// Ids of finished jobs
    #[arg(required_unless_present = "phase", value_name = "ID")]
    pub(crate) ids: Vec<JobId>,
    /// Delete every job in these phases, comma-separated: succeeded, failed, cancelled
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with = "ids")]
    pub(crate) phase: Vec<PhaseArg>,
    /// Count the jobs that would be deleted, without deleting them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
    /// Reason to record in the audit log
    #[arg(long, value_name = "WHY", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
}
