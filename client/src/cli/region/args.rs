//! Arguments of `atelier region`.

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;

use crate::cli::connection::args::StaleArgs;
use crate::cli::model::args::AuditArgs;
use crate::cli::output::format::OutputArgs;

/// Arguments of `region`.
#[derive(Debug, clap::Args)]
pub(crate) struct RegionArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: RegionCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RegionCommand {
    /// Show the regions, the health of the workers and the last drill
    Status(StaleArgs),
    /// Make a region the primary and the active one
    SetPrimary {
        /// The value of its members' label `region`
        #[arg(required_unless_present = "none", value_parser = NonEmptyStringValueParser::new())]
        name: Option<String>,
        /// Prefer no region
        #[arg(long, conflicts_with = "name")]
        none: bool,
        #[command(flatten)]
        audit: AuditArgs,
    },
    /// Make a region the active one; it does not fail back until you ask
    Switch {
        /// The value of its members' label `region`
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Switch even if the region is not healthy
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        audit: AuditArgs,
    },
    /// Make the primary region the active one now
    Failback {
        /// Fail back even if the primary is not healthy
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        audit: AuditArgs,
    },
}
