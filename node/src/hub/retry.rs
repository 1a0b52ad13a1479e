//! Decides whether a failed request is retried, and waits as long as the hub asks.

use std::time::{Duration, Instant};

use super::{HubError, Progress};

/// Retries in a row without progress. The pause doubles each time.
const RETRIES_MAX: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Twice the window of the hub's rate limit. A request to wait longer fails the download.
const WAIT_S_MAX: u64 = 600;

/// Sends a request that is no part of a download's total, until it succeeds or fails for good.
pub(super) fn retried<T>(
    progress: Progress,
    attempt: impl Fn(Progress) -> Result<T, HubError>,
) -> Result<T, HubError> {
    let mut retries = Retries::default();
    loop {
        progress(0, 0);
        match attempt(progress) {
            Ok(value) => return Ok(value),
            Err(error) => retries.wait_or_fail(error, || {
                progress(0, 0);
                Ok(())
            })?,
        }
    }
}

/// Counts transient failures in a row.
#[derive(Default)]
pub(super) struct Retries(u32);

impl Retries {
    /// Sleeps before the next attempt, or returns the error if there is none.
    ///
    /// Calls `heartbeat` meanwhile, because a node kills an engine that reports nothing.
    pub(super) fn wait_or_fail(
        &mut self,
        error: HubError,
        mut heartbeat: impl FnMut() -> Result<(), HubError>,
    ) -> Result<(), HubError> {
        let (reason, wait_s) = match &error {
            HubError::Transient(reason) => (reason, 0),
            HubError::Busy { reason, wait_s } => (reason, *wait_s),
            _ => return Err(error),
        };
        if self.0 == RETRIES_MAX || wait_s > WAIT_S_MAX {
            return Err(error);
        }

        tracing::warn!(reason, "hub request failed; retrying");
        let end = Instant::now() + Duration::from_secs(wait_s) + RETRY_PAUSE * 2_u32.pow(self.0);
        self.0 += 1;
        while Instant::now() < end {
            heartbeat()?;
            std::thread::sleep(RETRY_PAUSE);
        }
        Ok(())
    }
}

/// Returns the seconds until the exhausted limits of a `RateLimit` header are reset.
///
/// Source: `huggingface_hub` `utils/_http.py`, which reads `"api";r=0;t=55`.
pub(super) fn reset_s(header: &str) -> Option<u64> {
    let number = |limit: &str, key: &str| {
        let mut parameters = limit.split(';').filter_map(|parameter| parameter.split_once('='));
        let (_, value) = parameters.find(|(name, _)| name.trim() == key)?;
        value.trim().parse::<u64>().ok()
    };
    let exhausted = header.split(',').filter(|limit| number(limit, "r") == Some(0));
    exhausted.filter_map(|limit| number(limit, "t")).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_exhausted_limit_is_waited_for() {
        assert_eq!(reset_s(r#""api";r=0;t=55"#), Some(55));
        assert_eq!(reset_s(r#""api";r=9;t=200, "resolvers"; r = 0; t = 25"#), Some(25));
        for header in [r#""api";r=1;t=55"#, r#""api";r=0;t=-1"#, ""] {
            assert_eq!(reset_s(header), None, "{header}");
        }
    }
}
