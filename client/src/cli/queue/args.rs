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
    /// Show how full the queue is, and who fills it
    Stats {
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Give out no more jobs; what runs goes on, and jobs are still accepted
    Pause(ChangeArgs),
    /// Give out jobs again
    Resume(ChangeArgs),
    /// Show the bounds and weights of the queue, or set them
    Limits {
        /// How many jobs may wait
        #[arg(
            long,
            value_name = "N",
            value_parser = |text: &str| whole::<u64>(text, 0, u64::MAX),
            allow_negative_numbers = true
        )]
        jobs_max: Option<u64>,
        /// How many jobs of one tenant may wait and run; 0 for no bound of its own
        #[arg(
            long,
            value_name = "N",
            value_parser = |text: &str| whole::<u64>(text, 0, u64::MAX),
            allow_negative_numbers = true
        )]
        tenant_jobs_max: Option<u64>,
        /// A tenant's share compared with others, 1 to 100, as TENANT=N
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
