//! Lists the ids of archived jobs.
//!
//! S3 lists names only in ascending order, so finding the newest takes the whole index. A listing is
//! therefore reused until the next purge.

use super::{Archiver, layout};
use atelier_ports::archive::ArchiveError;
use atelier_state::JobId;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a client waits for a listing. The generated proxies resend a request after 20 s.
const LIST_MAX: Duration = Duration::from_secs(15);
const REUSE_MAX: Duration = Duration::from_secs(60);
/// Beyond this, the oldest listing is dropped.
const LISTINGS_MAX: usize = 16;

/// The latest listing of each index, oldest first.
#[derive(Default)]
pub(super) struct Listings(Mutex<Vec<Listing>>);

struct Listing {
    directory: String,
    begun: Duration,
    /// The number of jobs that the cluster had purged when it began.
    purged: u64,
    ids: Arc<[JobId]>,
}

impl Listings {
    fn lock(&self) -> MutexGuard<'_, Vec<Listing>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Archiver {
    pub(super) async fn list_ids(
        &self,
        tenant: Option<&str>,
    ) -> Result<Arc<[JobId]>, ArchiveError> {
        let directory = format!("{}/jobs", layout::index(tenant));
        let begun = self.parts.clock.now();
        let purged = self.parts.view.borrow().state.forgotten_count();
        let is_usable = |it: &&Listing| {
            let is_recent = begun.saturating_sub(it.begun) < REUSE_MAX;
            it.directory == directory && is_recent && it.purged == purged
        };
        if let Some(listing) = self.listings.lock().iter().find(is_usable) {
            return Ok(listing.ids.clone());
        }
        let objects = self.read(self.parts.blobs.list(&directory), LIST_MAX).await?;
        let mut ids: Vec<JobId> =
            objects.iter().filter_map(|it| it.name.rsplit('/').next()?.parse().ok()).collect();
        ids.sort_unstable();
        let ids: Arc<[JobId]> = ids.into();
        let mut listings = self.listings.lock();
        listings.retain(|it| it.directory != directory);
        if listings.len() == LISTINGS_MAX {
            listings.remove(0);
        }
        listings.push(Listing { directory, begun, purged, ids: ids.clone() });
        Ok(ids)
    }
}
