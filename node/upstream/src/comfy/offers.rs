//! Remembers the models that the server has, or has had within the last hour.
//!
//! A model that has vanished is probably on a network disk that is down. Its workflows wait for it,
//! as they do for a worker that has left.

use atelier_workflow::catalog::Offer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How long a model that has vanished is expected back.
const WAIT_MAX: Duration = Duration::from_secs(60 * 60);

/// Each offer, with the time at which it was first missed.
#[derive(Default)]
pub(super) struct Offers(Mutex<BTreeMap<Offer, Option<Instant>>>);

impl Offers {
    /// Takes the offers of a new catalog.
    pub(super) fn update(&self, current: BTreeSet<Offer>) {
        let mut known = self.lock();
        known.retain(|_, missed| missed.get_or_insert_with(Instant::now).elapsed() < WAIT_MAX);
        known.extend(current.into_iter().map(|offer| (offer, None)));
    }

    /// Whether the server has had all of these recently, and there is one.
    pub(super) fn expects(&self, offers: &[Offer]) -> bool {
        let known = self.lock();
        let is_recent = |missed: &Option<Instant>| missed.is_none_or(|at| at.elapsed() < WAIT_MAX);
        !offers.is_empty() && offers.iter().all(|offer| known.get(offer).is_some_and(is_recent))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Offer, Option<Instant>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
