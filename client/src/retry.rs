//! The notification that a request is about to be retried.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::error::Tried;

/// A request that failed and is about to be retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repeat {
    /// The last endpoint tried and its error, which names the limit if the queue is full.
    pub last: Tried,
    /// Whether the request waits for capacity. If not, no node could serve it, as during an
    /// election.
    pub full: bool,
    /// How long until the next attempt.
    pub pause: Duration,
    /// How long the request has taken so far.
    pub spent: Duration,
    /// The time left until the request fails.
    pub left: Duration,
}

/// A callback for each [`Repeat`], run as the pause begins. It must not block.
#[derive(Clone)]
pub struct OnRepeat(Arc<dyn Fn(&Repeat) + Send + Sync>);

impl OnRepeat {
    /// Creates the callback from a function.
    pub fn from_fn(hear: impl Fn(&Repeat) + Send + Sync + 'static) -> Self {
        Self(Arc::new(hear))
    }

    pub(crate) fn tell(&self, repeat: &Repeat) {
        (self.0)(repeat);
    }
}

impl Default for OnRepeat {
    /// Tells nobody.
    fn default() -> Self {
        Self::from_fn(|_| ())
    }
}

impl fmt::Debug for OnRepeat {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("OnRepeat")
    }
}
