//! Waits for a member to catch up, with a progress bar.

use std::time::Duration;

use atelier_client::{Client, NodeId, Role};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::{Instant, sleep};

use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// Between two looks.
const PAUSE: Duration = Duration::from_millis(200);
/// The most entries that a learner lags when it is promoted; the leader asks for no less.
const BEHIND_MAX: u64 = 1_000;
/// How long a command waits without saying what for.
const SILENT_MAX: Duration = Duration::from_secs(5);

/// A bar on a terminal. Without one, the message is printed once if the wait becomes long.
pub(crate) fn bar(total: u64, message: String) -> ProgressBar {
    let bar = ProgressBar::new(total);
    if bar.is_hidden() {
        let (waiting, message) = (bar.downgrade(), message.clone());
        tokio::spawn(async move {
            sleep(SILENT_MAX).await;
            if waiting.upgrade().is_some() {
                note(&message);
            }
        });
    }
    if let Ok(style) = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} {elapsed}") {
        bar.set_style(style);
    }
    bar.set_message(message);
    bar
}

/// The last moment to wait until.
pub(crate) fn deadline(context: &Context) -> Instant {
    Instant::now() + context.connection.timeout.unwrap_or(PATIENCE_WAIT)
}

pub(crate) fn late(what: String) -> Failure {
    Failure::new(Exit::Timeout, what).hint("increase --timeout and retry")
}

/// Waits until a learner may be promoted.
pub(crate) async fn caught_up(
    context: &Context,
    client: &Client,
    node: NodeId,
) -> Result<(), Failure> {
    let deadline = deadline(context);
    let bar = bar(0, format!("waiting for member {node} to catch up"));
    loop {
        let status = client.status().await?;
        let Some(member) = status.members.iter().find(|member| member.node == node) else {
            return Err(Failure::new(Exit::NotFound, format!("there is no member {node}")));
        };
        let matched = member.matched_index.unwrap_or(0);
        bar.set_length(status.last_log_index.max(matched));
        bar.set_position(matched);
        let lag = status.last_log_index.saturating_sub(matched);
        if member.role == Role::Voter || (member.alive && matched > 0 && lag <= BEHIND_MAX) {
            bar.finish_and_clear();
            return Ok(());
        }
        if Instant::now() >= deadline {
            let state = if member.alive { "is lagging" } else { "does not respond" };
            return Err(late(format!("member {node} {state}: it is {lag} log entries behind"))
                .hint(format!("check that its process is running at {}", member.address))
                .hint(format!("to remove it: atelier member remove {node}")));
        }
        sleep(PAUSE).await;
    }
}

/// How long to wait for a state to be reached where no timeout was asked for.
pub(crate) const PATIENCE_WAIT: Duration = Duration::from_secs(600);
