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
    /// Show the settings; of one key, its value alone
    Get {
        /// All keys when none is named
        keys: Vec<String>,
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Change settings, all or none; they hold on every peer without a restart
    Set {
        /// KEY=VALUE, where VALUE is a number, true, false, or default
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = assignment)]
        assignments: Vec<Assignment>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Show what differs from the defaults, or between two versions
    Diff {
        /// A version of the settings, as history lists them
        from: Option<u64>,
        /// A later one [default: the present]
        to: Option<u64>,
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// List the last changes, newest first
    History {
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Take the last change back, if it still is the last; undone twice, it holds again
    Undo(ChangeArgs),
    /// List the administrative acts that the cluster remembers, newest first
    Trail {
        /// How many at most; 0 for all
        #[arg(long, default_value_t = 50)]
        limit: u32,
        #[command(flatten)]
        stale: StaleArgs,
    },
}

/// How a change of settings is meant.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ChangeArgs {
    /// Why, for whoever reads the history
    #[arg(long, value_name = "WHY", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
    /// Change nothing unless the settings still have this version
    #[arg(long, value_name = "VERSION")]
    pub(crate) expect_version: Option<u64>,
    /// Show what would change, and change nothing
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
        return Err("expected KEY=VALUE; `default` is the value of one never set".to_owned());
    }
    Ok(Assignment { key: key.to_owned(), value: value.to_owned() })
}
