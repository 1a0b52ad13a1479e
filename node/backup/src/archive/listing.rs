//! Lists the ids of archived jobs.
//!
//! S3 lists names only in ascending order, so finding the newest takes the whole index. Requests
//! therefore share one listing for a while, and add the jobs that were purged since it began.

use super::{Archiver, layout};
use atelier_ports::archive::ArchiveError;
use atelier_state::{JobId, State};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::OnceCell;

/// How long a client waits for a listing. The generated proxies resend a request after 20 s.
const LIST_MAX: Duration = Duration::from_secs(15);
const REUSE_MAX: Duration = Duration::from_secs(60);
/// Beyond this, the oldest listing is dropped.
const LISTINGS_MAX: usize = 16;

type Ids = Result<Arc<[JobId]>, ArchiveError>;

/// The latest listing of each index, oldest first.
#[derive(Default)]
pub(super) struct Listings(Mutex<Vec<Arc<Listing>>>);

struct Listing {
    directory: String,
    begun: Duration,
    /// The number of jobs that the cluster had purged when it began.
    purged: u64,
    /// If the request that fills it is dropped, the next one takes over.
    ids: OnceCell<Ids>,
}

impl Listings {
    /// Returns a usable listing of a directory, which may still have to be filled.
    fn of(&self, directory: String, now: Duration, state: &State) -> Arc<Listing> {
        let mut listings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_usable = |it: &&Arc<Listing>| {
            it.directory == directory
                && now.saturating_sub(it.begun) < REUSE_MAX
                && it.ids.get().is_none_or(Result::is_ok)
                && state.archived_purged_since(it.purged).is_some()
        };
        if let Some(listing) = listings.iter().find(is_usable) {
            return listing.clone();
        }
        listings.retain(|it| it.directory != directory);
        if listings.len() == LISTINGS_MAX {
            listings.remove(0);
        }
        let (purged, ids) = (state.forgotten_count(), OnceCell::new());
        let listing = Arc::new(Listing { directory, begun: now, purged, ids });
        listings.push(listing.clone());
        listing
    }
}

impl Archiver {
    pub(super) async fn list_ids(&self, tenant: Option<&str>) -> Ids {
        let directory = format!("{}/jobs", layout::index(tenant));
        let state = self.parts.view.borrow().state.clone();
        let listing = self.listings.of(directory, self.parts.clock.now(), &state);
        let purged = state.archived_purged_since(listing.purged).into_iter().flatten();
        let own = purged.filter(|(_, of)| tenant.is_none_or(|tenant| tenant == *of));
        let mut ids: Vec<JobId> = own.map(|(job, _)| job).collect();
        drop(state);
        let listed = listing.ids.get_or_init(|| self.list_directory(&listing.directory));
        let listed = listed.await.clone()?;
        ids.retain(|id| listed.binary_search(id).is_err());
        if ids.is_empty() {
            return Ok(listed);
        }
        ids.extend_from_slice(&listed);
        ids.sort();
        ids.dedup();
        Ok(ids.into())
    }

    pub(super) async fn list_directory(&self, directory: &str) -> Ids {
        let objects = self.read(self.parts.blobs.list(directory), LIST_MAX).await?;
        let mut ids: Vec<JobId> =
            objects.iter().filter_map(|it| it.name.rsplit('/').next()?.parse().ok()).collect();
        ids.sort_unstable();
        Ok(ids.into())
    }
}
