//! Metrics of the copies of stored files and images, from the leader's last report.

use atelier_artifacts::inventory::{Condition, Report};
use atelier_state::{State, features};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The items that get their own series, worst first. The counts include the others.
const SERIES_MAX: usize = 50;

/// What is set at each scrape.
#[derive(Default)]
pub(super) struct Inventory {
    short: Gauge,
    missing: Gauge,
    at_risk: Family<[(&'static str, String); 3], Gauge>,
}

impl Inventory {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Stored items with too few copies or in one region only; 0 except on the leader";
        registry.register("inventory_short", help, self.short.clone());
        let help = "Stored items that no responding member has; 0 except on the leader";
        registry.register("inventory_missing", help, self.missing.clone());
        let help = "1 for each model version, LoRA or ControlNet that lacks copies; on the leader";
        registry.register("inventory_at_risk", help, self.at_risk.clone());
    }

    pub(super) fn scrape(&self, report: Option<&Report>, state: &State) {
        // During an upgrade, the files on the nodes that cannot report them would seem missing.
        let may_be_upgrading = state.features() < features::KEPT_BY_INDEX;
        let report = report.filter(|report| report.silent.is_empty() || !may_be_upgrading);
        self.short.set(report.map_or(0, |report| report.short) as i64);
        self.missing.set(report.map_or(0, |report| report.missing) as i64);
        self.at_risk.clear();
        let items = report.into_iter().flat_map(|report| &report.items);
        let named = items.filter(|it| it.owner.is_registered() && it.condition != Condition::Safe);
        for item in named.take(SERIES_MAX) {
            let condition = match item.condition {
                Condition::Missing => "missing",
                Condition::OneRegion => "one_region",
                _ => "too_few",
            };
            let labels = [
                ("kind", item.owner.kind().to_owned()),
                ("name", item.owner.name()),
                ("condition", condition.to_owned()),
            ];
            self.at_risk.get_or_create(&labels).set(1);
        }
    }
}
