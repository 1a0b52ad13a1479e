//! Arguments of `atelier job` and `atelier generate`.

use std::path::PathBuf;

use atelier_client::{JobId, Phase};
use clap::builder::{EnumValueParser, TypedValueParser};
use clap::{Subcommand, ValueEnum};
use encoding_rs::Encoding;

use super::filter::FilterArgs;
use super::options::JobOptions;
use super::submit::file::{FileFormat, encoding};
use crate::cli::connection::args::StaleArgs;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::files::STDOUT;
use crate::cli::output::format::{Format, HEADING};
use crate::cli::output::metadata::Metadata;
use crate::cli::parse::{prompt, whole};

#[derive(Debug, clap::Args)]
pub(crate) struct GenerateArgs {
    /// Text that describes the image
    #[arg(value_parser = prompt, required_unless_present = "from")]
    pub(crate) prompt: Option<String>,
    /// Take the prompt and the parameters from an image that Atelier, ComfyUI or another tool
    /// generated; a prompt and flags override them
    #[arg(long, value_name = "FILE")]
    pub(crate) from: Option<PathBuf>,
    /// Output file, overwritten if it exists; - for standard output. Several images are written as
    /// NAME-0.png, NAME-1.png … [default: JOB_ID.png]
    #[arg(short = 'o', long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) wanted: JobOptions,
    #[command(flatten)]
    pub(crate) metadata: Metadata,
    /// Write a small preview to this file, replacing it atomically as generation proceeds
    #[arg(long, value_name = "FILE")]
    pub(crate) preview: Option<PathBuf>,
    /// Print the job id once the job is accepted, without waiting for the image
    #[arg(long = "async", conflicts_with_all = ["output", "preview"])]
    pub(crate) no_wait: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct JobArgs {
    /// Same as --format
    #[arg(
        short = 'o',
        long,
        global = true,
        help_heading = HEADING,
        value_name = "FORMAT",
        value_parser = EnumValueParser::<Format>::new().map(OutputValue::Format)
    )]
    output: Option<OutputValue>,
    #[command(subcommand)]
    pub(crate) command: JobCommand,
}

impl JobArgs {
    /// The format that `-o` selects.
    pub(crate) const fn format(&self) -> Option<Format> {
        match self.output {
            Some(OutputValue::Format(format)) => Some(format),
            _ => None,
        }
    }
}

/// The value of `-o`. `job fetch` redefines the global flag, and clap needs one type for both.
#[derive(Clone, Debug)]
enum OutputValue {
    Format(Format),
    File(PathBuf),
}

/// Parses `-o` of `job fetch`. Any other bare word is more likely a mistyped format than a file.
fn format_or_file(text: &str) -> Result<OutputValue, String> {
    match Format::from_str(text, false) {
        Ok(format) => Ok(OutputValue::Format(format)),
        Err(_) if text == STDOUT || text.contains(['.', '/']) => Ok(OutputValue::File(text.into())),
        Err(_) => Err(format!(
            "expected text, json, yaml, name, or a file such as {text}.png or {text}/image.png"
        )),
    }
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
    /// Wait for a job and download its images, or a workflow's files
    Fetch(FetchArgs),
    /// Cancel jobs by id, or by filter after a confirmation
    Cancel(CancelArgs),
    /// Keep jobs, so that their results do not expire; with object storage, they are copied there
    #[command(alias = "star")]
    Keep {
        /// Job ids
        #[arg(required = true, value_name = "ID")]
        ids: Vec<JobId>,
        /// Stop keeping jobs that are not in object storage yet
        #[arg(long)]
        undo: bool,
    },
    /// Resubmit failed jobs as new jobs, and print the new ids
    Retry(RetryArgs),
    /// Delete your finished jobs, except kept ones; asks for confirmation unless --yes is given
    Delete(DeleteArgs),
    /// Delete finished jobs; asks for confirmation unless --yes is given
    Purge(PurgeArgs),
}

/// Arguments of `job fetch`.
#[derive(Debug, clap::Args)]
pub(crate) struct FetchArgs {
    /// Job id
    pub(crate) id: JobId,
    /// Output file, like -o of `atelier generate`; for a workflow, a directory [default: JOB_ID.png
    /// or JOB_ID/]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Same as --to; text, json, yaml and name are the same as --format
    #[arg(short = 'o', long, value_name = "FILE", value_parser = format_or_file)]
    output: Option<OutputValue>,
    #[command(flatten)]
    pub(crate) metadata: Metadata,
}

impl FetchArgs {
    /// The file that `--to` or `-o` names.
    pub(crate) fn file(self) -> Result<Option<PathBuf>, Failure> {
        match (self.to, self.output) {
            (Some(_), Some(OutputValue::File(_))) => {
                Err(Failure::new(Exit::Usage, "--to and -o both name a file; use only one"))
            }
            (None, Some(OutputValue::File(file))) => Ok(Some(file)),
            (to, _) => Ok(to),
        }
    }
}

/// Arguments of `job list`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// List the kept jobs that have succeeded, including those that are only in object storage
    #[arg(long, alias = "starred", conflicts_with_all = ["phase", "served", "pool"])]
    pub(crate) kept: bool,
    /// With --kept, list only the jobs that have been purged
    #[arg(long, requires = "kept", conflicts_with_all = ["phase", "served", "pool"])]
    pub(crate) purged: bool,
    /// Maximum number of jobs to list
    #[arg(
        long,
        default_value_t = 100,
        value_parser = |text: &str| whole::<u32>(text, 1, 1_000),
        allow_negative_numbers = true
    )]
    pub(crate) limit: u32,
    /// Continue from the page token that a list with the same filters printed
    #[arg(long, value_name = "TOKEN", default_value = "", hide_default_value = true)]
    pub(crate) after: String,
    /// List all jobs, without a limit
    #[arg(long, conflicts_with = "limit")]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) stale: StaleArgs,
}

/// Arguments of `job cancel`.
#[derive(Debug, clap::Args)]
pub(crate) struct CancelArgs {
    /// Job ids
    #[arg(
        value_name = "ID",
        required_unless_present_any = ["all", "phase", "tenant", "served", "pool", "search"],
        conflicts_with_all = ["all", "phase", "tenant", "served", "pool", "search"]
    )]
    pub(crate) ids: Vec<JobId>,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// Every queued or running job that the other flags select; without them, every image job
    #[arg(long)]
    pub(crate) all: bool,
    /// Cancel by filter without asking for confirmation
    #[arg(short = 'y', long)]
    pub(crate) yes: bool,
    /// Show which jobs would be cancelled, without cancelling them
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// A phase as an argument.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum PhaseArg {
    Queued,
    #[value(name = "running", alias = "leased")]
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
    /// Submit the jobs of a file: CSV with a header, JSON Lines, a JSON array, or one prompt per
    /// line; - for standard input. Fields: prompt, size, width, height, steps, seed, images, image,
    /// mask, strength, guidance, cfg_scale, negative_prompt, raw_prompt, loras, priority, tenant,
    /// idempotency_key, job_id, deadline_s, max_runtime_s, keep, webhook, filename, and the sampling,
    /// ControlNet and upscaling flags with _ for -. Flags supply the fields that a row omits.
    /// In text, "# " starts a comment and --prompt a line of options
    #[arg(long, value_name = "FILE", conflicts_with_all = ["job_id", "idempotency_key"])]
    pub(crate) file: Option<PathBuf>,
    /// Format of the file [default: detected]
    #[arg(long, value_enum, value_name = "FORMAT", conflicts_with = "prompt")]
    pub(crate) file_format: Option<FileFormat>,
    /// Encoding of the file, such as windows-1252 or gbk [default: UTF-8 or UTF-16, detected]
    #[arg(long, value_name = "NAME", value_parser = encoding, conflicts_with = "prompt")]
    pub(crate) file_encoding: Option<&'static Encoding>,
    /// Skip the jobs before this line of the file, or this item of a JSON array
    #[arg(
        long,
        value_name = "N",
        value_parser = |text: &str| whole::<u64>(text, 1, u64::MAX),
        conflicts_with = "prompt"
    )]
    pub(crate) start_at: Option<u64>,
    /// Wait for the jobs of the file and download their images; needs --to
    #[arg(long, requires = "to", conflicts_with = "prompt")]
    wait: bool,
    /// Directory for the images and index.csv; implies --wait
    #[arg(long, value_name = "DIR", conflicts_with = "prompt")]
    pub(crate) to: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) metadata: Metadata,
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

/// Arguments of `job delete`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// Ids of finished jobs
    #[arg(required = true, value_name = "ID")]
    pub(crate) ids: Vec<JobId>,
    /// Show which jobs would be deleted, without deleting them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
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
    #[arg(long, alias = "why", value_name = "WHY", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
}
