//! The clock port.

use futures_util::future::BoxFuture;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

/// Tells time and waits.
///
/// Guarantees that [`Clock::now`] never goes back. Wall time may jump in either direction; it is for display and
/// for stamps that ride along, and decides nothing.
pub trait Clock: Send + Sync + 'static {
    /// Returns the time since an origin of the clock's own choice; only differences mean anything.
    fn now(&self) -> Duration;

    /// Returns the milliseconds since the Unix epoch, for display.
    fn wall_ms(&self) -> u64;

    /// Returns what this machine's own clock says, where [`Clock::wall_ms`] is the cluster's.
    fn own_wall_ms(&self) -> u64 {
        self.wall_ms()
    }

    /// Waits, for seconds at most, until [`Clock::wall_ms`] may be stamped on what others will read: where it is the
    /// cluster's time, that must have been told first.
    ///
    /// # Cancel safety
    /// Dropping the future stops the wait and has no other effect.
    fn settled(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Waits for at least a duration.
    ///
    /// # Cancel safety
    /// Dropping the future stops the wait and has no other effect.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
}

impl dyn Clock {
    /// Runs a future for at most a duration from now, and returns `None` if it has not finished.
    ///
    /// A future that is ready when the time ends counts as finished.
    pub fn timeout<F: Future>(
        &self,
        limit: Duration,
        future: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        Timeout { future, expiry: self.sleep(limit) }
    }
}

pin_project_lite::pin_project! {
    // An `async fn` would store the future twice, and timeouts nest.
    struct Timeout<F> {
        #[pin]
        future: F,
        expiry: BoxFuture<'static, ()>,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(context) {
            return Poll::Ready(Some(output));
        }

        // A future that is always busy uses up tokio's budget, which would hide the expiry.
        let expiry = pin!(tokio::task::unconstrained(this.expiry));
        expiry.poll(context).map(|()| None)
    }
}
