//! Arguments of `atelier config`.

use clap::Subcommand;

use crate::cli::connection::args::StaleArgs;
use crate::cli::output::format::OutputArgs;

/// Arguments of `config`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show settings; with one key, print only its value
    #[command(alias = "list")]
    Get {
        /// Keys to show [default: all]
        keys: Vec<String>,
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Change settings atomically; they apply to every node without a restart
    Set {
        /// KEY=VALUE, where VALUE is a number, a time such as 30d, true, false, text, a comma-separated list, or default
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = assignment)]
        assignments: Vec<Assignment>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Compare settings with their defaults, or two versions with each other
    Diff {
        /// First version, as listed by `atelier config history`
        from: Option<u64>,
        /// Second version [default: the current one]
        to: Option<u64>,
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// List recent changes, newest first
    History {
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Revert the latest change. The revert is itself a change, so a second undo reapplies it
    Undo(ChangeArgs),
    /// Show the audit log of admin actions, newest first
    Trail {
        /// Maximum number of entries; 0 for all
        #[arg(long, default_value_t = 50)]
        limit: u32,
        #[command(flatten)]
        stale: StaleArgs,
    },
}

/// How a change of settings is meant.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ChangeArgs {
    /// Reason to record in the settings history
    #[arg(long, alias = "why", value_name = "WHY", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
    /// Apply the change only if the settings are still at this version
    #[arg(long, value_name = "VERSION")]
    pub(crate) expect_version: Option<u64>,
    /// Show what would change, without changing it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// A setting and the text of its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) key: String,
    pub(crate) value: String,
}

pub(crate) fn assignment(text: &str) -> Result<Assignment, String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    if key.is_empty() || value.is_empty() {
        return Err("expected KEY=VALUE; use KEY=default to restore the default".to_owned());
    }
    Ok(Assignment { key: key.to_owned(), value: value.to_owned() })
}
