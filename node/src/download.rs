//! `atelierd download`, and the progress bar that it shares with `plan` and `files`.

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use atelier_peer::config::HubId;
use indicatif::{DecimalBytes, ProgressBar, ProgressStyle};

use crate::hub::{Hub, Part, Progress};

const TEMPLATE: &str =
    "downloading {wide_bar} {decimal_bytes}/{decimal_total_bytes} {decimal_bytes_per_sec} {eta}";
/// Between two progress lines when standard error is not a terminal.
const LINE_PAUSE: Duration = Duration::from_secs(10);

/// Downloads or updates a model and prints its path.
///
/// # Errors
/// The download fails; the message gives the remedy.
pub(crate) fn run(id: &HubId) -> Result<ExitCode> {
    let (hub, part) = (Hub::from_environment(), Part::Model { except: Vec::new() });
    let path = with_progress_bar(|progress| hub.update(id, &part, progress));
    println!("{}", path.with_context(|| format!("cannot download {id}"))?.display());
    Ok(ExitCode::SUCCESS)
}

/// Runs `work` and shows its downloads on standard error. Shows nothing if it downloads nothing.
pub(crate) fn with_progress_bar<T>(work: impl FnOnce(Progress) -> T) -> T {
    let is_terminal = io::stderr().is_terminal();
    let (mut bar, mut printed_at) = (None, Instant::now());
    let result = work(&mut |bytes, total| {
        if total > 0 && is_terminal {
            let bar = bar.get_or_insert_with(|| new_bar(bytes, total));
            bar.set_length(total);
            bar.set_position(bytes);
        } else if total > 0 && printed_at.elapsed() >= LINE_PAUSE {
            printed_at = Instant::now();
            eprintln!("downloading: {} of {}", DecimalBytes(bytes), DecimalBytes(total));
        }
    });
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    result
}

fn new_bar(bytes: u64, total: u64) -> ProgressBar {
    let style = ProgressStyle::with_template(TEMPLATE).expect("a valid template");
    ProgressBar::new(total).with_style(style).with_position(bytes)
}
