//! Arguments of `atelier model`.

use std::path::PathBuf;

use atelier_client::{Author, check_version_name};
use clap::Subcommand;

use crate::cli::connection::args::StaleArgs;
use crate::cli::operator::who;
use crate::cli::output::format::OutputArgs;
use crate::cli::parse::{duration, whole};

/// Arguments of `model`.
#[derive(Debug, clap::Args)]
pub(crate) struct ModelArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: ModelCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ModelCommand {
    /// List the model versions
    List(StaleArgs),
    /// Show the active version, what each node has, and the current or last rollout
    Status(StaleArgs),
    /// Name and pin the version that the nodes have loaded, without a copy or a restart
    Adopt {
        /// Name for the version
        #[arg(value_parser = new_name)]
        name: String,
        #[command(flatten)]
        audit: AuditArgs,
    },
    /// Upload a model from this machine, and register it as a version
    Add(Box<AddArgs>),
    /// Remove a version that is not in use, and free its disk space
    Remove {
        /// The version's name, or at least 8 digits of its id
        name: String,
        #[command(flatten)]
        audit: AuditArgs,
    },
    /// Switch the cluster to a version: one canary node first, then the others one at a time
    Rollout(RolloutArgs),
    /// End the canary phase, and switch the other nodes
    Promote(StepArgs),
    /// Abort the rollout in progress, or revert the last one if it has succeeded
    Rollback(StepArgs),
}

/// Arguments of `model add`.
#[derive(Debug, clap::Args)]
pub(crate) struct AddArgs {
    /// Name for the version
    #[arg(value_parser = new_name)]
    pub(crate) name: String,
    /// A model directory, a single file, a Hugging Face id, or s3://BUCKET/PREFIX
    #[arg(required_unless_present = "transformer")]
    pub(crate) source: Option<PathBuf>,
    /// Transformer weights, instead of the model's
    #[arg(long, value_name = "PATH|ID")]
    pub(crate) transformer: Option<PathBuf>,
    /// Text encoder weights, instead of the model's
    #[arg(long, value_name = "PATH|ID")]
    pub(crate) text_encoder_file: Option<PathBuf>,
    /// VAE weights, instead of the model's
    #[arg(long, value_name = "PATH|ID")]
    pub(crate) vae: Option<PathBuf>,
    /// Tokenizer, instead of the model's
    #[arg(long, value_name = "PATH|ID")]
    pub(crate) tokenizer: Option<PathBuf>,
    /// Whether the model is Turbo or the base model; De-Turbo needs base [default: auto, which
    /// reads its schedule or its file's name]
    #[arg(long, value_name = "NAME", value_parser = ["auto", "turbo", "base"])]
    pub(crate) variant: Option<String>,
    /// A node's configuration file, for the endpoint and keys of s3:// sources [default: the AWS_* variables]
    #[arg(long, value_name = "FILE")]
    pub(crate) storage_config: Option<PathBuf>,
    /// Return once the version is registered, without waiting until two nodes store it
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Path of atelierd, which lists the model's files [default: next to this program, or on PATH]
    #[arg(long, value_name = "PATH")]
    pub(crate) atelierd: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
}

/// Arguments of `model rollout`.
#[derive(Debug, clap::Args)]
pub(crate) struct RolloutArgs {
    /// The version's name, or at least 8 digits of its id
    pub(crate) name: String,
    /// The canary's share of the jobs, 0 to 100 [default: 10]
    #[arg(long, value_name = "PERCENT", value_parser = percent, allow_negative_numbers = true)]
    pub(crate) share: Option<u32>,
    /// Length of the canary phase, such as 0, 90s or 10m [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = soak_s)]
    pub(crate) soak: Option<u32>,
    /// Stay in the canary phase until `atelier model promote`
    #[arg(long)]
    pub(crate) manual: bool,
    /// Show the plan, without starting the rollout
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) step: StepArgs,
}

/// Arguments of every command that starts or steers a rollout.
#[derive(Debug, clap::Args)]
pub(crate) struct StepArgs {
    /// Show progress until the nodes serve the final version; exit code 1 after a rollback that
    /// this command did not request
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
}

/// What the audit log records of a change.
#[derive(Debug, clap::Args)]
pub(crate) struct AuditArgs {
    /// Reason to record in the audit log
    #[arg(long, alias = "why", value_name = "WHY", default_value = "", hide_default_value = true)]
    reason: String,
}

impl AuditArgs {
    pub(crate) fn author(&self) -> Author {
        Author { who: who(), why: self.reason.clone(), at_ms: 0 }
    }
}

fn new_name(text: &str) -> Result<String, String> {
    check_version_name(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

fn percent(text: &str) -> Result<u32, String> {
    whole(text.strip_suffix('%').unwrap_or(text), 0, 100)
}

/// Reads a time that may be zero, and rounds it up to seconds.
fn soak_s(text: &str) -> Result<u32, String> {
    if matches!(text, "0" | "0s") {
        return Ok(0);
    }
    Ok(u32::try_from(duration(text)?.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::args::{Args, Command};

    fn parse(words: &str) -> Option<ModelCommand> {
        match Args::try_parse_from(format!("atelier model {words}").split(' ')).ok()?.command {
            Command::Model(args) => Some(args.command),
            _ => None,
        }
    }

    #[test]
    fn a_rollout_takes_a_percentage_and_a_time() {
        let plan = |flags: &str| match parse(&format!("rollout v2 {flags}"))? {
            ModelCommand::Rollout(args) => Some((args.share, args.soak)),
            _ => None,
        };
        assert_eq!(plan("--share 25% --soak 10m"), Some((Some(25), Some(600))));
        assert_eq!(plan("--share 0 --soak 0"), Some((Some(0), Some(0))));
        assert_eq!(plan("--soak 1500ms"), Some((None, Some(2))));
        for flags in ["--share 101", "--share -1", "--soak soon", "--wait --dry-run"] {
            assert_eq!(plan(flags), None, "{flags}");
        }
    }

    #[test]
    fn add_needs_a_valid_name_and_a_source_or_components() {
        assert!(parse("add v2 models/turbo").is_some());
        assert!(parse("add v2 --transformer turbo.gguf --vae ae.safetensors").is_some());
        assert!(parse("add v2").is_none());
        assert!(parse("add ../v2 models/turbo").is_none());
    }
}
