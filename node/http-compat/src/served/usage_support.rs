//! Remembers which upstreams refuse to be asked for token counts, which saves attempts.

use atelier_openai::UsageLevel;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a refusal is remembered. The server may be upgraded.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(10 * 60);

/// The level that was accepted and when that expires, by the label of a worker's model.
type Levels = BTreeMap<String, (UsageLevel, Duration)>;

/// What the upstreams support. Clones share it. Filled by workers, and bounded by the expiry.
#[derive(Clone, Default)]
pub(super) struct UsageSupport(Arc<Mutex<Levels>>);

impl UsageSupport {
    /// Returns the highest level that is worth asking for.
    pub(super) fn level(&self, label: &str, now: Duration) -> UsageLevel {
        let known = self.lock().get(label).copied().filter(|(_, expiry)| now < *expiry);
        known.map_or(UsageLevel::Continuous, |(level, _)| level)
    }

    /// Records the level at which an upstream accepted a request that it had refused before.
    pub(super) fn record(&self, label: String, level: UsageLevel, now: Duration) {
        let mut levels = self.lock();
        levels.retain(|_, (_, expiry)| now < *expiry);
        levels.insert(label, (level, now + REFUSAL_AGE_MAX));
    }

    fn lock(&self) -> MutexGuard<'_, Levels> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The level that the attempts of one stream ask for.
pub(super) struct UsageNegotiation {
    support: UsageSupport,
    /// The current attempt's model.
    label: String,
    /// The level that follows this request's last refusal, and the model that refused.
    fallback: Option<(UsageLevel, String)>,
}

impl UsageNegotiation {
    pub(super) fn new(support: UsageSupport) -> UsageNegotiation {
        UsageNegotiation { support, label: String::new(), fallback: None }
    }

    /// Returns the level for an attempt. It only falls, so a request is refused at most twice.
    pub(super) fn begin(&mut self, label: &str, now: Duration) -> UsageLevel {
        label.clone_into(&mut self.label);
        let known = self.support.level(label, now);
        self.fallback.as_ref().map_or(known, |(level, _)| known.min(*level))
    }

    pub(super) fn refused(&mut self, next: UsageLevel) {
        self.fallback = Some((next, self.label.clone()));
    }

    /// Only output proves that the options caused a refusal: an error may just quote the request.
    pub(super) fn delivered(&mut self, now: Duration) {
        let Some((level, label)) = self.fallback.as_mut() else { return };
        if !label.is_empty() && *label == self.label {
            self.support.record(std::mem::take(label), *level, now);
        }
    }
}
