//! Waits for a job as long as it makes progress: a large model on a CPU may need hours.

use std::cell::Cell;
use std::time::Duration;

use atelier_client::{Client, Error, Event, GenerateError, JobId, JobInfo, Phase, Tried};
use tokio::time::{Instant, sleep_until};

use crate::cli::connection::context::{Context, PATIENCE_DRAW};

/// Like [`Client::follow`]. Without `--timeout`, it gives up only on a job that has
/// not changed for [`PATIENCE_DRAW`] and is not running. The worker's watchdog ends a running
/// job that hangs.
pub(crate) async fn finish(
    context: &Context,
    client: &Client,
    job: JobId,
    mut on_event: impl FnMut(&JobInfo, &Event),
) -> Result<JobInfo, GenerateError> {
    let changed = Cell::new(Instant::now());
    let finished = client.follow(job, |job, event| {
        changed.set(Instant::now());
        on_event(job, event);
    });
    let is_running =
        async || client.job_info(job).await.is_ok_and(|job| job.phase == Phase::Leased);
    tokio::select! {
        biased;
        result = finished => result,
        () = stalled(&changed, PATIENCE_DRAW, is_running), if context.connection.timeout.is_none() => {
            let why = format!("the job made no progress for {} s", PATIENCE_DRAW.as_secs());
            let tried = vec![Tried { address: "the cluster".to_owned(), why }];
            Err(GenerateError::Watch { job, source: Error::Deadline { tried } })
        }
    }
}

/// Returns once `changed` is older than `limit` and `is_running` is false.
pub(crate) async fn stalled(
    changed: &Cell<Instant>,
    limit: Duration,
    is_running: impl AsyncFn() -> bool,
) {
    loop {
        let seen = changed.get();
        sleep_until(seen + limit).await;
        if changed.get() == seen && is_running().await {
            changed.set(Instant::now());
        }
        if changed.get() == seen {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(5);

    #[tokio::test]
    async fn a_running_job_has_not_stalled() {
        let checks = Cell::new(0);
        let is_running = async || checks.replace(checks.get() + 1) < 3;
        stalled(&Cell::new(Instant::now()), LIMIT, is_running).await;
        assert_eq!(checks.get(), 4);
    }

    #[tokio::test]
    async fn each_change_restarts_the_limit() {
        let changed = Cell::new(Instant::now());
        let later = Instant::now() + 20 * LIMIT;
        let wait = async {
            stalled(&changed, LIMIT, async || false).await;
            Instant::now()
        };
        let (ended, ()) = tokio::join!(biased; wait, async { changed.set(later) });
        assert!(ended >= later + LIMIT);
    }
}
