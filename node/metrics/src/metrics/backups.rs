//! Metrics of backups.

use super::{Metrics, Scrape, lock};
use atelier_ports::backups::{BackupService, BucketBackupService, Notices, Standing};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};

/// The backup services, and what they have reported. They refer to the metrics, so these
/// references are weak.
#[derive(Clone, Default)]
pub(super) struct Backups {
    directory: Option<Weak<dyn BackupService>>,
    bucket: Option<Weak<dyn BucketBackupService>>,
    /// By directory; empty on a node that makes no backups.
    newest_s: BTreeMap<String, u64>,
    is_storage_failing: bool,
    missing_in_storage: usize,
}

impl Metrics {
    /// Sets the backups that scrapes report on.
    pub fn observe_backups(
        &self,
        directory: Option<&Arc<dyn BackupService>>,
        bucket: Option<&Arc<dyn BucketBackupService>>,
    ) {
        let mut backups = lock(&self.backups);
        backups.directory = backups.directory.take().or(directory.map(Arc::downgrade));
        backups.bucket = backups.bucket.take().or(bucket.map(Arc::downgrade));
    }

    /// Records the time of a directory's newest backup, by the wall clock; 0 for never.
    pub fn backed_up(&self, directory: &Path, newest_ms: u64) {
        lock(&self.backups).newest_s.insert(directory.display().to_string(), newest_ms / 1_000);
    }

    /// Records the status of the backups in object storage.
    pub fn backed_up_to_storage(&self, standing: &Standing) {
        let mut backups = lock(&self.backups);
        backups.is_storage_failing = standing.failed.is_some();
        backups.missing_in_storage = standing.missing + standing.missing_model_files;
    }

    pub(super) fn report_backups(&self, scrape: &mut Scrape) {
        // The services take this lock too, so it is released before they are called.
        let backups = lock(&self.backups).clone();
        scrape.gauge_by(
            "last_backup_timestamp_seconds",
            "Time of this node's newest backup; 0 before the first",
            "directory",
            backups.newest_s,
        );
        scrape.gauge(
            "storage_backup_failing",
            "1 while this node cannot list or write the backups in object storage",
            backups.is_storage_failing,
        );
        scrape.gauge(
            "storage_backup_missing",
            "Images and model files that the newest backup in object storage lacks",
            backups.missing_in_storage,
        );

        let directory = backups.directory.as_ref().and_then(Weak::upgrade).map(|it| it.notices());
        let bucket = backups.bucket.as_ref().and_then(Weak::upgrade).map(|it| it.notices());
        let notices: Vec<Notices> = directory.into_iter().chain(bucket).collect();
        scrape.gauge(
            "backup_prune_failing",
            "1 while this node cannot delete old backups",
            notices.iter().any(|it| it.prune_failed.is_some()),
        );
        scrape.gauge(
            "backup_other_clusters",
            "Other clusters that have backups under this cluster's name",
            notices.iter().map(|it| it.other_clusters.len()).max().unwrap_or(0),
        );
    }
}
