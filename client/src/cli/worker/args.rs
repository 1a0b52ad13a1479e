//! Arguments of `atelier worker`.

use std::time::Duration;

use clap::Subcommand;

use crate::cli::connection::args::StaleArgs;
use crate::cli::model::args::AuditArgs;
use crate::cli::output::format::OutputArgs;
use crate::cli::parse::duration;

#[derive(Debug, clap::Args)]
pub(crate) struct WorkerArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: WorkerCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum WorkerCommand {
    /// Create a token that starts any number of workers, and print it, once
    Token(TokenArgs),
    /// List the ephemeral workers with their engines, GPUs and faults
    List(StaleArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct TokenArgs {
    /// A unique name for its key, of letters, digits and .-_@
    pub(crate) name: String,
    /// How long the token is valid, such as 12h or 90d; at most 366d [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) expires: Option<Duration>,
    /// Where workers reach a node's gRPC port; may be repeated [default: the members' addresses]
    #[arg(long = "address", value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) addresses: Vec<String>,
    /// Let its workers serve only this pool [default: any queue]
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) pool: Option<String>,
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
}
