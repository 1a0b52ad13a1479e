//! Metrics of what needs attention although backups succeed.

use atelier_ports::backups::{BackupService, BucketBackupService, Notices};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::{Arc, OnceLock, Weak};

/// What is set at each scrape. The services report to the metrics, so the references are weak.
#[derive(Default)]
pub(super) struct BackupNotices {
    directory: OnceLock<Weak<dyn BackupService>>,
    bucket: OnceLock<Weak<dyn BucketBackupService>>,
    prune_failing: Gauge,
    other_clusters: Gauge,
}

impl BackupNotices {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "1 while this node cannot delete old backups";
        registry.register("backup_prune_failing", help, self.prune_failing.clone());
        let help = "Other clusters that have backups under this cluster's name";
        registry.register("backup_other_clusters", help, self.other_clusters.clone());
    }

    pub(super) fn scrape(&self) {
        let directory = self.directory.get().and_then(Weak::upgrade).map(|it| it.notices());
        let bucket = self.bucket.get().and_then(Weak::upgrade).map(|it| it.notices());
        let all: Vec<Notices> = directory.into_iter().chain(bucket).collect();
        self.prune_failing.set(all.iter().any(|it| it.prune_failed.is_some()).into());
        self.other_clusters
            .set(all.iter().map(|it| it.other_clusters.len() as i64).max().unwrap_or(0));
    }
}

impl super::Metrics {
    /// Sets the backups that scrapes report on.
    pub fn observe_backups(
        &self,
        directory: Option<&Arc<dyn BackupService>>,
        bucket: Option<&Arc<dyn BucketBackupService>>,
    ) {
        if let Some(directory) = directory {
            self.scraped.backups.directory.get_or_init(|| Arc::downgrade(directory));
        }
        if let Some(bucket) = bucket {
            self.scraped.backups.bucket.get_or_init(|| Arc::downgrade(bucket));
        }
    }
}
