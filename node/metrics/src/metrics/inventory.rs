//! Metrics of the copies of stored files and images, from the leader's last report.

use super::Scrape;
use atelier_artifacts::inventory::{Condition, Report};
use atelier_state::{State, features};

/// The items that get their own series, worst first. The counts include the others.
const SERIES_MAX: usize = 50;

pub(super) fn report(scrape: &mut Scrape, report: Option<&Report>, state: &State) {
    // During an upgrade, the files on the nodes that cannot report them would seem missing.
    let may_be_upgrading = state.features() < features::KEPT_BY_INDEX;
    let report = report.filter(|report| report.silent.is_empty() || !may_be_upgrading);
    scrape.gauge(
        "inventory_short",
        "Stored items with too few copies or in one region only; 0 except on the leader",
        report.map_or(0, |report| report.short),
    );
    scrape.gauge(
        "inventory_missing",
        "Stored items that no responding member has; 0 except on the leader",
        report.map_or(0, |report| report.missing),
    );

    let items = report.into_iter().flat_map(|report| &report.items);
    let named = items.filter(|it| it.owner.is_registered() && it.condition != Condition::Safe);
    let at_risk = named.take(SERIES_MAX).map(|item| {
        let condition = match item.condition {
            Condition::Missing => "missing",
            Condition::OneRegion => "one_region",
            _ => "too_few",
        };
        vec![
            ("kind", item.owner.kind().to_owned()),
            ("name", item.owner.name()),
            ("condition", condition.to_owned()),
        ]
    });
    scrape.info_gauge(
        "inventory_at_risk",
        "1 for each model version, LoRA or ControlNet that lacks copies; on the leader",
        at_risk,
    );
}
