//! Arguments of `atelier queue`.

use clap::Subcommand;

use crate::cli::config::args::{Assignment, ChangeArgs, assignment};
use crate::cli::connection::args::StaleArgs;
use crate::cli::output::format::OutputArgs;
use crate::cli::parse::whole;

/// Arguments of `queue`.
#[derive(Debug, clap::Args)]
pub(crate) struct QueueArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: QueueCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// Show queue depth by priority and tenant
    Stats {
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Stop assigning jobs; running jobs continue and new jobs are still accepted
    Pause(ChangeArgs),
    /// Resume assigning jobs
    Resume(ChangeArgs),
    /// Show or set queue limits and tenant weights
    Limits {
        /// Maximum number of queued jobs
        #[arg(
            long,
            value_name = "N",
            value_parser = |text: &str| whole::<u64>(text, 0, u64::MAX),
            allow_negative_numbers = true
        )]
        jobs_max: Option<u64>,
        /// Maximum number of queued and running jobs per tenant; 0 for no limit
        #[arg(
            long,
            value_name = "N",
            value_parser = |text: &str| whole::<u64>(text, 0, u64::MAX),
            allow_negative_numbers = true
        )]
        tenant_jobs_max: Option<u64>,
        /// A tenant's fair-share weight, 1 to 100
        #[arg(long, value_name = "TENANT=N", value_parser = weight)]
        weight: Vec<(String, u64)>,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        stale: StaleArgs,
    },
}

fn weight(text: &str) -> Result<(String, u64), String> {
    let Assignment { key, value } = assignment(text).map_err(|_| "expected TENANT=N")?;
    let weight = value.parse().map_err(|_| format!("{value:?} is not a whole number"))?;
    Ok((key, weight))
}
