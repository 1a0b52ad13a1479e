//! Waits in an asynchronous test. Other tests use [`crate::eventually`].

use std::time::Duration;
use tokio::time::{sleep, timeout};

const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of one attempt.
pub trait Attempt {
    /// What a successful attempt has found.
    type Found;

    /// Returns what was found, or why the wait goes on.
    fn into_result(self) -> Result<Self::Found, String>;
}

impl Attempt for bool {
    type Found = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Attempt for Option<T> {
    type Found = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "the condition does not hold".to_owned())
    }
}

impl<T> Attempt for Result<T, String> {
    type Found = T;

    fn into_result(self) -> Self {
        self
    }
}

/// Repeats `attempt` until it succeeds, and returns what it has found.
///
/// # Panics
/// After two minutes, with the last attempt's error.
pub async fn until<A: Attempt>(what: &str, mut attempt: impl AsyncFnMut() -> A) -> A::Found {
    let mut last_error = "the first attempt has not ended".to_owned();
    let polling = async {
        loop {
            match attempt().await.into_result() {
                Ok(found) => return found,
                Err(error) => last_error = error,
            }
            sleep(POLL_INTERVAL).await;
        }
    };

    let found = timeout(WAIT_MAX, polling).await;
    found.unwrap_or_else(|_| panic!("timed out until {what}: {last_error}"))
}
