//! Metrics of the result images and input images that this node stores.

use super::{Metrics, Observed, Scrape, inventory};
use atelier_artifacts::Artifacts;
use prometheus_client::metrics::counter::ConstCounter;
use std::sync::{Arc, Weak};

impl Metrics {
    /// Sets the artifacts that scrapes report on.
    pub fn observe_artifacts(&self, artifacts: &Arc<Artifacts>) {
        self.artifacts.get_or_init(|| Arc::downgrade(artifacts));
    }

    pub(super) fn report_artifacts(
        &self,
        scrape: &mut Scrape,
        &Observed { state, raft, .. }: &Observed<'_>,
    ) {
        let holding = state.holding_of(raft.node);
        scrape.gauge(
            "artifacts",
            "Result images whose jobs list this node as a holder; excludes copies from a restore or a later fetch",
            holding.files,
        );
        scrape.gauge(
            "artifact_bytes",
            "Size of the result images whose jobs list this node as a holder",
            holding.bytes,
        );
        scrape.add(
            "artifacts_corrupt",
            "Artifacts found corrupt when read from this node's disk",
            self.corrupt.clone(),
        );

        let artifacts = self.artifacts.get().and_then(Weak::upgrade);
        let artifacts = artifacts.as_deref();
        scrape.gauge(
            "artifacts_in_one_region",
            "Images that lack a copy in a second region, and that this node will copy there",
            artifacts.map_or(0, Artifacts::in_one_region),
        );
        inventory::report(scrape, artifacts.and_then(Artifacts::last_report).as_deref(), state);

        let store = artifacts.and_then(Artifacts::usage);
        scrape.gauge(
            "image_store_used_bytes",
            "Size of this node's image store; 0 if it has no limit",
            store.map_or(0, |store| store.bytes),
        );
        scrape.gauge(
            "image_store_limit_bytes",
            "Size limit of this node's image store; 0 if it has none",
            store.map_or(0, |store| store.bytes_max),
        );

        let uploads = artifacts.map(Artifacts::upload_usage).unwrap_or_default();
        scrape.gauge(
            "uploads_bytes",
            "Size of the input images on this node that count against a tenant's limit",
            uploads.bytes,
        );
        scrape.add(
            "uploads_refused",
            "Input images and their copies that this node refused at the upload limit",
            ConstCounter::new(uploads.refused),
        );
    }
}
