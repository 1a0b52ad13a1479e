//! The check of the object storage's marker.

use super::{Diagnostics, FILE_SYSTEM_MAX};
use atelier_health::{failure, text};
use atelier_proto::client::v1 as wire;

impl Diagnostics {
    /// Returns nothing unless the marker is missing. Other checks report a storage that fails.
    pub(super) async fn check_marker(&self) -> Option<wire::Finding> {
        let storage = self.artifacts.bucket()?;
        let url = self.clock.timeout(FILE_SYSTEM_MAX, storage.missing_marker()).await??;

        let fix = match url.strip_prefix("file://") {
            Some(path) => text::fix_marker_in_directory(path),
            None => text::fix_marker_in_bucket(&url),
        };
        Some(failure(text::check_storage(), text::marker_missing(storage.location()), fix))
    }
}
