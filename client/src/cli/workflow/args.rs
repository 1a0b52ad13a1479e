//! Arguments of `atelier workflow`.

use std::path::{Path, PathBuf};

use atelier_client::JobId;
use atelier_prompt::options::PRIORITY_MAX;
use clap::builder::NonEmptyStringValueParser;
use clap::{Subcommand, ValueEnum};

use crate::cli::job::options::whole_seconds;
use crate::cli::output::format::{Format, OutputArgs};
use crate::cli::parse::whole;

#[derive(Debug, clap::Args)]
pub(crate) struct WorkflowArgs {
    #[command(subcommand)]
    pub(crate) command: WorkflowCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum WorkflowCommand {
    /// Submit a workflow, wait for it, download its files and print its texts
    Run {
        #[command(flatten)]
        workflow: WorkflowOptions,
        /// Directory for the files, in which nothing is overwritten; - for standard output; text,
        /// json, yaml and name are the same as --format [default: JOB_ID/]
        #[arg(short = 'o', long, value_name = "DIR")]
        output: Option<PathBuf>,
    },
    /// Submit a workflow and print its job id
    Submit {
        #[command(flatten)]
        workflow: WorkflowOptions,
        #[command(flatten)]
        output: OutputArgs,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct WorkflowOptions {
    /// A workflow in ComfyUI's API format, or a PNG that ComfyUI saved; - for standard input
    pub(super) file: PathBuf,
    /// The pool that runs it [default: setting comfy.pool, or the only ComfyUI pool]
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(super) pool: Option<String>,
    /// Upload a file for every input whose value is NAME, by default the file's name; NAME may also
    /// be NODE.INPUT; repeatable
    #[arg(long = "input", value_name = "[NAME=]PATH")]
    pub(super) inputs: Vec<String>,
    /// Replace an input's value with one of the same type; NODE is an id or a unique title;
    /// repeatable
    #[arg(long = "set", value_name = "NODE.INPUT=VALUE", value_parser = assignment)]
    pub(super) values: Vec<(String, String)>,
    /// Keep the job, so that its results do not expire; with object storage, they are copied there
    #[arg(long)]
    pub(super) keep: bool,
    /// Send a signed POST to this URL when the job ends; the setting webhooks.allow must cover it
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    pub(super) webhook: Option<String>,
    /// Priority, 0 to 9; higher runs first [default: 5]
    #[arg(
        long,
        value_parser = |text: &str| whole::<u8>(text, 0, PRIORITY_MAX.into()),
        allow_negative_numbers = true
    )]
    pub(super) priority: Option<u8>,
    /// Tenant that owns the job, for fair queueing and limits
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) tenant: String,
    /// Deduplication key: a repeated submission with this key returns the first job
    #[arg(long, default_value = "", value_name = "KEY", hide_default_value = true)]
    pub(super) idempotency_key: String,
    /// Use this job id, to retry a submission whose outcome is unknown [default: a new id]
    #[arg(long, value_name = "ID")]
    pub(super) job_id: Option<JobId>,
    /// Fail the job if it has not finished this long after acceptance [default: setting
    /// jobs.deadline_s]
    #[arg(long, value_name = "TIME", value_parser = whole_seconds)]
    pub(super) deadline: Option<u32>,
    /// Fail an attempt that runs longer than this [default: setting jobs.max_runtime_s]
    #[arg(long, value_name = "TIME", value_parser = whole_seconds)]
    pub(super) max_runtime: Option<u32>,
}

impl WorkflowArgs {
    /// The format that `-o` selects.
    pub(crate) fn format(&self) -> Option<Format> {
        match &self.command {
            WorkflowCommand::Run { output, .. } => format_of(output.as_ref()?),
            WorkflowCommand::Submit { output, .. } => output.output,
        }
    }
}

/// Returns the format that a value of `-o` names instead of a directory.
pub(super) fn format_of(output: &Path) -> Option<Format> {
    Format::from_str(output.to_str()?, false).ok()
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').ok_or("expected NODE.INPUT=VALUE, such as 3.seed=7")?;
    Ok((parts.0.to_owned(), parts.1.to_owned()))
}
