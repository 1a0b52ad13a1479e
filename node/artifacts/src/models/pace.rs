//! Limits the rate at which a node fetches.

use atelier_ports::Clock;
use std::time::Duration;
use tokio::sync::Mutex;

/// How much lost time is made up, so that timers that fire late do not lower the rate.
const BURST: Duration = Duration::from_millis(100);

/// The time at which the next piece may be requested.
#[derive(Default)]
pub(super) struct Pace(Mutex<Duration>);

impl Pace {
    /// Waits until `bytes` may be requested; 0 MB/s is no limit. Callers are served in order, and
    /// one that is dropped uses none of the rate.
    pub(super) async fn admit(&self, clock: &dyn Clock, bytes: u64, mb_per_s: u64) {
        let Some(cost_us) = bytes.checked_div(mb_per_s) else { return };
        let mut next = self.0.lock().await;
        if let Some(wait) = next.checked_sub(clock.now()) {
            clock.sleep(wait).await;
        }
        *next = (*next).max(clock.now().saturating_sub(BURST)) + Duration::from_micros(cost_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::BoxFuture;

    /// Advances only while somebody sleeps.
    #[derive(Default)]
    struct SteppedClock(std::sync::Mutex<Duration>);

    impl Clock for SteppedClock {
        fn now(&self) -> Duration {
            *self.0.lock().expect("not poisoned")
        }

        fn wall_ms(&self) -> u64 {
            0
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            *self.0.lock().expect("not poisoned") += duration;
            Box::pin(async {})
        }
    }

    #[tokio::test]
    async fn pieces_are_admitted_at_the_configured_rate() {
        for (mb_per_s, elapsed_ms) in [(0, 0), (100, 400), (4, 10_000)] {
            let (pace, clock) = (Pace::default(), SteppedClock::default());
            for _ in 0..11 {
                pace.admit(&clock, 4_000_000, mb_per_s).await;
            }
            assert_eq!(clock.now(), Duration::from_millis(elapsed_ms));
        }
    }
}
