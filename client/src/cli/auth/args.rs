//! Arguments of `atelier key` and `atelier auth`.

use std::path::PathBuf;
use std::time::Duration;

use atelier_client::{AnonymousAccess, KeyRole};
use clap::builder::{
    NonEmptyStringValueParser, PossibleValue, PossibleValuesParser, TypedValueParser,
};
use clap::{Subcommand, value_parser};

use super::limits::{IMAGES_PER_DAY_MAX, JOBS_PER_MINUTE_MAX};
use crate::cli::connection::args::StaleArgs;
use crate::cli::model::args::AuditArgs;
use crate::cli::output::format::OutputArgs;
use crate::cli::parse::duration;

#[derive(Debug, clap::Args)]
pub(crate) struct KeyArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: KeyCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create an API key and print it, once
    Create(CreateArgs),
    /// List the API keys and worker keys, without their secrets
    List(StaleArgs),
    /// Limit the jobs and images of an API key, or remove a limit
    #[command(mut_group("LimitArgs", |group| group.required(true)))]
    Limit {
        /// Key name; a limit also applies to a later key with this name
        name: String,
        #[command(flatten)]
        limits: LimitArgs,
        #[command(flatten)]
        audit: AuditArgs,
    },
    /// Revoke a key, and end its requests in progress or its workers
    Revoke {
        /// Key name
        name: String,
        #[command(flatten)]
        audit: AuditArgs,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// A unique name of letters, digits and .-_@
    pub(crate) name: String,
    /// What the key may do; for a worker, use `atelier worker token`
    #[arg(
        long,
        value_parser = PossibleValuesParser::new(roles()).try_map(|role| role.parse::<KeyRole>())
    )]
    pub(crate) role: KeyRole,
    /// Tenant of the key's jobs [default: NAME for the role generate, otherwise none]
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) tenant: Option<String>,
    /// How long the key is valid, such as 12h or 90d; at most 366d [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) expires: Option<Duration>,
    #[command(flatten)]
    pub(crate) limits: LimitArgs,
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
}

/// The role `worker` is parsed only to point to the right command.
fn roles() -> [PossibleValue; 5] {
    let roles = ["generate", "view", "operate", "admin", "worker"];
    roles.map(|role| PossibleValue::new(role).hide(role == "worker"))
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct LimitArgs {
    /// Jobs that the key may submit in each minute of the clock; 0 for no limit
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(..=JOBS_PER_MINUTE_MAX))]
    pub(crate) jobs_per_minute: Option<u64>,
    /// Images that the key may request in each day (UTC); 0 for no limit
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(..=IMAGES_PER_DAY_MAX))]
    pub(crate) images_per_day: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct AuthArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: AuthCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Show your key, role and tenant
    Whoami,
    /// Set what callers without an API key may do
    Anonymous(AnonymousArgs),
    /// Create an admin key with the cluster token, after every admin key was lost
    Recover(RecoverArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct AnonymousArgs {
    /// admin opens the cluster; generate and none close it
    #[arg(
        value_parser = PossibleValuesParser::new(["admin", "generate", "none"])
            .try_map(|level| level.parse::<AnonymousAccess>())
    )]
    pub(crate) level: AnonymousAccess,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Show who calls without a key and what prevents the change; change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RecoverArgs {
    /// A node's configuration, for its cluster_token; ATELIER_CLUSTER_TOKEN overrides it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Name of the new key [default: recovered-ID]
    #[arg(long)]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
}
