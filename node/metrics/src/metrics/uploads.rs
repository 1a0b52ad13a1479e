//! Metrics of the input images that count against their tenants.

use atelier_artifacts::Artifacts;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::Ordering;

/// What is set at each scrape.
#[derive(Default)]
pub(super) struct Uploads {
    bytes: Gauge,
    refused: Counter,
}

impl Uploads {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Size of the input images on this node that count against a tenant's limit";
        registry.register("uploads_bytes", help, self.bytes.clone());
        let help = "Input images and their copies that this node refused at the upload limit";
        registry.register("uploads_refused", help, self.refused.clone());
    }

    pub(super) fn scrape(&self, artifacts: Option<&Artifacts>) {
        let usage = artifacts.map(Artifacts::upload_usage).unwrap_or_default();
        self.bytes.set(usage.bytes as i64);
        self.refused.inner().fetch_max(usage.refused, Ordering::Relaxed);
    }
}
