//! `atelierd download`, and the progress bar and log that it shares with `plan` and `files`.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use atelier_diffusion::ModelPaths;
use atelier_peer::config::HubId;
use indicatif::{DecimalBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::hub::{Hub, HubError, Part, Progress};
use crate::locate::locate;

const TEMPLATE: &str =
    "downloading {wide_bar} {decimal_bytes}/{decimal_total_bytes} {decimal_bytes_per_sec} {eta}";
/// Between two progress lines when standard error is not a terminal.
const LINE_PAUSE: Duration = Duration::from_secs(10);

/// Downloads or updates a model and prints its path.
///
/// # Errors
/// The download fails; the message gives the remedy.
pub(crate) fn run(id: &HubId) -> Result<ExitCode> {
    log_to_stderr();
    let path = with_progress_bar(|progress| update(id, progress));
    println!("{}", path.with_context(|| format!("cannot download {id}"))?.display());
    Ok(ExitCode::SUCCESS)
}

/// Downloads a named file, or else all that `--model` needs for a repository.
fn update(id: &HubId, progress: Progress) -> Result<PathBuf, HubError> {
    let mut hub = Hub::from_environment();
    hub.refresh(id, progress)?;
    let missing = if id.file.is_none() { download_model(&mut hub, id, progress)? } else { None };

    hub.download(progress)?;
    let found = hub.get(id, &Part::Model { except: Vec::new() }, progress)?;
    match missing {
        Some(error) if found.is_chosen => return Err(error),
        // The whole repository is here, and the user may have the other components already.
        Some(error) => {
            tracing::warn!(%error, "the model needs a component that could not be downloaded");
        }
        None => {}
    }
    Ok(found.path())
}

/// Returns why a component is unavailable, if one is.
fn download_model(
    hub: &mut Hub,
    id: &HubId,
    progress: Progress,
) -> Result<Option<HubError>, HubError> {
    let given = ModelPaths { model: Some(format!("hf://{id}").into()), ..ModelPaths::default() };
    let located = locate(hub, &given, None, &|_| Ok(()), progress);
    match located.map_err(anyhow::Error::downcast::<HubError>) {
        // The id may name something other than a model, such as a LoRA.
        Ok(_) | Err(Err(_)) => Ok(None),
        Err(Ok(error @ (HubError::Unavailable(_) | HubError::Offline { .. }))) => Ok(Some(error)),
        Err(Ok(error)) => Err(error),
    }
}

/// Shows warnings, such as a skipped file or a rate limit, and which files were chosen.
pub(crate) fn log_to_stderr() {
    let log = tracing_subscriber::fmt().with_env_filter("warn,atelierd::locate=info");
    log.with_ansi(false).without_time().with_target(false).with_writer(io::stderr).init();
}

/// Runs `work` and shows its downloads on standard error. Shows nothing if it downloads nothing.
pub(crate) fn with_progress_bar<T>(work: impl FnOnce(Progress) -> T) -> T {
    let shows_bar = !ProgressDrawTarget::stderr().is_hidden();
    let (mut bar, mut printed_at) = (None, Instant::now());
    let result = work(&mut |bytes, total| {
        if total > 0 && shows_bar {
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
