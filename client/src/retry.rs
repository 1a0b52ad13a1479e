//! The notification that a request is about to be retried.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::error::Tried;

/// A call was not served, waits, and is then tried again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repeat {
    /// Who was asked last, and what came of it; of a full queue its bound.
    pub last: Tried,
    /// Whether a bound is reached, so that the call waits for room. Else nobody could serve it yet,
    /// as during an election.
    pub full: bool,
    /// How long until the next attempt.
    pub pause: Duration,
    /// How long the call has taken so far.
    pub spent: Duration,
    /// How much longer it is tried; then it ends with its error.
    pub left: Duration,
}

/// Hears of each [`Repeat`] as its pause begins; the call waits for it, so it must not block.
#[derive(Clone)]
pub struct OnRepeat(Arc<dyn Fn(&Repeat) + Send + Sync>);

impl OnRepeat {
    /// Tells a function.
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
