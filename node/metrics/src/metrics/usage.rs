//! Metrics of the tenants' usage.

use super::{Observed, Scrape};
use atelier_state::usage::{DAY_MS, OTHER_TENANTS, Totals};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The tenants that have series of their own: those with the most engine time today.
const TENANTS_MAX: usize = 50;
/// The label of all other tenants together.
const OTHERS: &str = "(other)";

pub(super) fn report(scrape: &mut Scrape, &Observed { state, now_ms, .. }: &Observed<'_>) {
    let today = state.usage().days.get(&(now_ms / DAY_MS));
    let mut tenants = Vec::from_iter(today.into_iter().flatten());
    tenants.sort_by_key(|(_, totals)| Reverse(totals.consumed.engine_us));

    let mut gauge = |name, help, value: fn(&Totals) -> f64| {
        let mut sums = BTreeMap::<&str, f64>::new();
        for (rank, &(tenant, totals)) in tenants.iter().enumerate() {
            let is_named = rank < TENANTS_MAX && **tenant != *OTHER_TENANTS;
            let label: &str = if is_named { tenant } else { OTHERS };
            *sums.entry(label).or_default() += value(totals);
        }
        scrape.gauge_by(name, help, "tenant", sums);
    };

    gauge("usage_jobs", "Jobs that have succeeded today (UTC), by tenant", |it| it.jobs as f64);
    gauge("usage_images", "Images generated today (UTC), by tenant", |it| it.images as f64);
    gauge(
        "usage_megapixel_steps",
        "Megapixels times steps of today's (UTC) images, by tenant",
        |it| it.consumed.pixel_steps as f64 / 1e6,
    );
    gauge(
        "usage_engine_seconds",
        "Engine time of the jobs that have succeeded today (UTC), by tenant",
        |it| it.consumed.engine_us as f64 / 1e6,
    );
    gauge(
        "usage_tokens",
        "Prompt and completion tokens of served models today (UTC), by tenant",
        |it| it.consumed.tokens as f64,
    );
}
