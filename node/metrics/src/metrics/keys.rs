//! The metric of the keys that expire.

use super::{Observed, Scrape};
use std::collections::BTreeSet;

pub(super) fn report(scrape: &mut Scrape, observed: &Observed) {
    let (auth, fleet) = (observed.state.auth(), observed.state.fleet());
    // A worker key is often meant to expire with a rental.
    let in_use = BTreeSet::from_iter(fleet.admissions.values().filter_map(|worker| worker.key));
    let of_workers = in_use.iter().filter_map(|id| fleet.keys.get(id));

    let keys = auth.keys.values().map(|key| (&key.name, key.expires_ms));
    let keys = keys.chain(of_workers.map(|key| (&key.name, key.expires_ms)));
    scrape.gauge_by(
        "key_expiry_timestamp_seconds",
        "When an API key, or the key of a current worker, expires",
        "key",
        keys.filter(|(_, ms)| *ms > 0).map(|(name, ms)| (name.as_str(), (ms / 1_000) as i64)),
    );
}
