//! Arguments of `atelier top`.

use std::time::Duration;

use crate::cli::output::format::OutputArgs;
use crate::cli::parse::duration;

/// Reading the whole cluster more often than this costs it more than it tells.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    /// Refresh interval, over which rates are computed
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = interval)]
    pub(crate) interval: Duration,
    /// Print one frame and exit with the code of `atelier status`; implied by a pipe or by --format
    #[arg(long)]
    pub(crate) once: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text)?;
    if interval < INTERVAL_MIN {
        return Err(format!("expected {} ms or more", INTERVAL_MIN.as_millis()));
    }
    Ok(interval)
}
