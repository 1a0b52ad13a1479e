//! Metrics of scaling, ephemeral workers and the tenants' usage.

use super::Observed;
use super::optional::OptionalGauge;
use atelier_cluster::status::scaling;
use atelier_state::usage::{DAY_MS, OTHER_TENANTS, Totals};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use std::cmp::Reverse;
use std::sync::atomic::AtomicU64;

/// The tenants that have series of their own: those with the most engine time today.
const TENANTS_MAX: usize = 50;
/// The label of all other tenants together.
const OTHERS: &str = "(other)";

type ByTenant = Family<[(&'static str, String); 1], Gauge<f64, AtomicU64>>;

const USAGE: [(&str, &str); 5] = [
    ("usage_jobs", "Jobs that have succeeded today (UTC), by tenant"),
    ("usage_images", "Images generated today (UTC), by tenant"),
    ("usage_megapixel_steps", "Megapixels times steps of today's (UTC) images, by tenant"),
    ("usage_engine_seconds", "Engine time of the jobs that have succeeded today (UTC), by tenant"),
    ("usage_tokens", "Prompt and completion tokens of served models today (UTC), by tenant"),
];

/// What is set at each scrape.
#[derive(Default)]
pub(super) struct Fleet {
    slots_needed: OptionalGauge,
    ephemeral_slots_needed: OptionalGauge,
    slots_ready: OptionalGauge,
    ephemeral_workers: OptionalGauge,
    unusable_workers: OptionalGauge,
    drain: OptionalGauge,
    usage: [ByTenant; USAGE.len()],
}

impl Fleet {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Slots that would finish the image queue's backlog within scaling.drain_s";
        registry.register("slots_needed", help, self.slots_needed.clone());
        let help = "Needed slots that the permanent workers do not provide";
        registry.register("ephemeral_slots_needed", help, self.ephemeral_slots_needed.clone());
        let help = "Slots of the cluster that can be given image jobs";
        registry.register("slots_ready", help, self.slots_ready.clone());
        let help = "Ephemeral workers of the image queue, attached or not";
        registry.register("ephemeral_workers", help, self.ephemeral_workers.clone());
        let help = "Ephemeral workers that are drained or out of rotation";
        registry.register("unusable_workers", help, self.unusable_workers.clone());
        let help = "The setting scaling.drain_s, once an ephemeral worker has joined";
        registry.register_with_unit("scaling_drain", help, Unit::Seconds, self.drain.clone());
        for ((name, help), family) in USAGE.into_iter().zip(&self.usage) {
            registry.register(name, help, family.clone());
        }
    }

    pub(super) fn scrape(&self, &Observed { state, now_ms, .. }: &Observed<'_>, is_stale: bool) {
        let scaling = scaling::at(state, now_ms);
        // Rules and autoscalers take the maximum over the nodes, which a stale value could set.
        for (gauge, value) in [
            (&self.slots_needed, scaling.slots_needed),
            (&self.ephemeral_slots_needed, scaling.ephemeral_slots_needed),
            (&self.slots_ready, scaling.slots),
            (&self.ephemeral_workers, scaling.ephemeral_workers),
            (&self.unusable_workers, scaling.unusable_workers),
        ] {
            gauge.set((!is_stale).then_some(value as i64));
        }
        self.drain.set(state.fleet().is_used.then_some(scaling.drain_s as i64));
        self.usage.iter().for_each(Family::clear);
        let mut tenants =
            Vec::from_iter(state.usage().days.get(&(now_ms / DAY_MS)).into_iter().flatten());
        tenants.sort_by_key(|(_, totals)| Reverse(totals.consumed.engine_us));
        for (rank, (tenant, Totals { jobs, images, consumed, .. })) in
            tenants.into_iter().enumerate()
        {
            let is_named = rank < TENANTS_MAX && **tenant != *OTHER_TENANTS;
            let label = [("tenant", if is_named { tenant.to_string() } else { OTHERS.to_owned() })];
            let (pixel_steps, engine_us) = (consumed.pixel_steps as f64, consumed.engine_us as f64);
            let values = [
                *jobs as f64,
                *images as f64,
                pixel_steps / 1e6,
                engine_us / 1e6,
                consumed.tokens as f64,
            ];
            for (family, value) in self.usage.iter().zip(values) {
                family.get_or_create(&label).inc_by(value);
            }
        }
    }
}
