//! Metrics of regions, worker health and drills.

use super::Observed;
use atelier_cluster::status::standby;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use std::sync::atomic::AtomicU64;

/// What is set at each scrape.
#[derive(Default)]
pub(super) struct Regions {
    /// Has no sample while no region is primary.
    active: Family<[(&'static str, String); 2], Gauge>,
    /// Has no sample while the primary has no ready slot.
    standby_capacity: Family<[(&'static str, String); 1], Gauge<f64, AtomicU64>>,
    standby_model_mismatch: Gauge,
    relapses: Gauge,
    in_rotation: Gauge,
    breaker_open: Gauge,
    slow: Gauge,
    last_drill: Gauge,
}

impl Regions {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "1 for the active region, whose role is primary or standby";
        registry.register("region_active", help, self.active.clone());
        let help = "Times in a row that the primary region failed again soon after a failback";
        registry.register("region_relapses", help, self.relapses.clone());
        let help = "Ready slots outside the primary region, divided by those in it";
        registry.register("standby_capacity_ratio", help, self.standby_capacity.clone());
        let help = "1 while a standby node has a model version that the primary region has not";
        registry.register("standby_model_mismatch", help, self.standby_model_mismatch.clone());
        let help = "0 while a health rule takes this node out of rotation";
        registry.register("worker_in_rotation", help, self.in_rotation.clone());
        let help = "1 while this node's circuit breaker is open";
        registry.register("worker_breaker_open", help, self.breaker_open.clone());
        let help = "1 while this node is several times slower than the others of its class";
        registry.register("worker_slow", help, self.slow.clone());
        let (help, time) = ("Time of the last drill; 0 before the first", self.last_drill.clone());
        registry.register_with_unit("last_drill_timestamp", help, Unit::Seconds, time);
    }

    pub(super) fn scrape(&self, &Observed { state, raft, .. }: &Observed<'_>) {
        let regions = state.regions();
        self.active.clear();
        if !regions.active.is_empty() {
            let role = if regions.active == regions.primary { "primary" } else { "standby" };
            let labels = [("region", regions.active.to_string()), ("role", role.to_owned())];
            self.active.get_or_create(&labels).set(1);
        }
        self.standby_capacity.clear();
        // A node that is down has no ready slots, because it is out of rotation.
        if let Some(ratio) = standby::capacity_ratio(state, state.nodes().map(|(node, _)| node)) {
            self.standby_capacity
                .get_or_create(&[("primary", regions.primary.to_string())])
                .set(ratio);
        }
        self.standby_model_mismatch.set(standby::has_other_model(state).into());
        self.relapses.set(regions.relapses.into());
        self.in_rotation.set(regions.is_in_rotation(raft.node).into());
        self.breaker_open.set(regions.worker(raft.node).breaker_open.into());
        self.slow.set(state.is_slow_worker(raft.node).into());
        self.last_drill.set(regions.last_drill.as_ref().map_or(0, |it| it.at_ms / 1_000) as i64);
    }
}
