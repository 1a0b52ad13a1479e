//! Counts input images against their tenants, so that no tenant's uploads fill a node.
//!
//! Each node counts what is on its own disk, including the copies that other nodes send. An image
//! counts until it is collected, or until a job that uses it succeeds: it is then retained like
//! that job's result. The input of a failed or cancelled job still counts, because such a job
//! costs its tenant nothing. An upload with a name counts as long as one without; from then on it has
//! the limit of named files.
//!
//! The count is in memory. After a restart it is rebuilt from the jobs. Uploads that no job names
//! yet then belong to nobody, but they reduce the free space until they are collected.

mod ledger;
#[cfg(test)]
mod tests;

use super::{Artifacts, KeepError, Kept, name_of};
use atelier_engine::text_to_image::pictures_of;
use atelier_ports::blob_store::ShelfError;
use atelier_ports::tasks;
use atelier_state::job::Digest;
use atelier_state::{Phase, State, features};
use bytes::Bytes;
use ledger::{Ledger, Space};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tonic::Status;

/// For the copies of an upload, whose client waits 10 s by default. Repair makes slower ones.
const COPY_WAIT: Duration = Duration::from_secs(6);
/// The gRPC metadata in which the copy of an upload names its tenant. Older nodes ignore it.
pub const UPLOAD_TENANT: &str = "atelier-upload-tenant-bin";
/// The gRPC metadata in which a node that refuses such a copy gives the tenant's bytes and its limit.
const UPLOAD_REFUSED: [&str; 2] = ["atelier-upload-used", "atelier-upload-limit"];
/// The shortest time between two recounts that refused uploads cause.
const RECOUNT_PAUSE_MIN: Duration = Duration::from_secs(2);
/// That time is at least this many times as long as the recount, which walks all jobs.
const RECOUNT_PAUSE_FACTOR: u32 = 10;

/// Why an upload was not stored. Sizes are in bytes, as stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UploadError {
    /// The image alone exceeds what a tenant can ever have on this node.
    #[error("the image has {bytes} bytes, and a tenant's uploads may have {limit}")]
    TooLarge {
        /// The image's size.
        bytes: u64,
        /// The highest limit that a tenant can have here.
        limit: u64,
    },
    /// The tenant's other uploads leave no space for it; retry later.
    #[error("the tenant's uploads have {used} bytes, and may have {limit}")]
    TenantFull {
        /// The size of the tenant's other uploads.
        used: u64,
        /// Its present limit.
        limit: u64,
    },
    /// The node has too little free space, whatever the tenant deletes; retry later.
    #[error("this node has no space for the upload")]
    NoSpace,
    /// It is within the limit, but could not be stored.
    #[error(transparent)]
    Keep(#[from] KeepError),
}

impl UploadError {
    /// Returns the reply to the node that sent a copy.
    pub fn to_status(&self) -> Status {
        let mut status = Status::unavailable(self.to_string());
        if let UploadError::TenantFull { used, limit } = *self {
            for (name, bytes) in UPLOAD_REFUSED.into_iter().zip([used, limit]) {
                status.metadata_mut().insert(name, bytes.into());
            }
        }
        status
    }
}

/// The uploads on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UploadUsage {
    /// The size of all that count against a tenant.
    pub bytes: u64,
    /// Uploads and copies that were refused for lack of space since the node started.
    pub refused: u64,
}

#[derive(Default)]
pub(crate) struct Uploads {
    ledger: Mutex<Ledger>,
    /// When the next recount may begin; `None` before the first. Locked during a recount.
    next_recount: tokio::sync::Mutex<Option<Duration>>,
    /// The size of the archived images at the last recount, which the store can evict.
    evictable: AtomicU64,
    refused: AtomicU64,
}

/// Keeps an upload counted while it is being stored.
struct Reservation<'a>(&'a Uploads, Digest);

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.0.ledger.lock().release(self.1);
    }
}

impl Uploads {
    /// Notes another node's reply to the copy of an upload, if that is a refusal at the limit.
    pub(crate) fn note_refusal(&self, digest: Digest, status: &Status) {
        let figure = |name: &str| status.metadata().get(name)?.to_str().ok()?.parse().ok();
        if let [Some(used), Some(limit)] = UPLOAD_REFUSED.map(figure) {
            self.ledger.lock().swap_refusal(digest, Some((used, limit)));
        }
    }

    /// Returns the tenant of an upload that is being stored.
    pub(crate) fn arriving_for(&self, digest: Digest) -> Option<Arc<str>> {
        self.ledger.lock().arriving_for(digest)
    }
}

impl Artifacts {
    /// As [`Artifacts::keep`], within the limit of a tenant's uploads.
    ///
    /// # Errors
    /// As [`UploadError`] describes. An image that this node already has is never over the limit.
    pub async fn keep_upload(&self, tenant: &str, bytes: Bytes) -> Result<Kept, UploadError> {
        let digest = name_of(&bytes).await?;
        let _reservation = self.reserve(tenant, digest, bytes.len() as u64, false).await?;
        let kept = self.keep_as(digest, bytes, self.settings.copy_deadline.min(COPY_WAIT)).await;
        // A node that stores no images learns of the limit only from the others.
        let refused = self.uploads.ledger.lock().swap_refusal(digest, None);
        kept.map_err(|error| match refused {
            Some((used, limit)) => UploadError::TenantFull { used, limit },
            None => error.into(),
        })
    }

    /// As [`Artifacts::put_as`], for the copy of an upload that another node has accepted.
    ///
    /// # Errors
    /// As [`UploadError`] describes; the sender then tries another node.
    pub async fn put_upload_as(
        &self,
        tenant: &str,
        expected: Digest,
        bytes: Bytes,
    ) -> Result<(), UploadError> {
        let _reservation = self.reserve(tenant, expected, bytes.len() as u64, true).await?;
        Ok(self.put_as(expected, bytes).await?)
    }

    /// Returns the size that a tenant's named files may have: half of the most that its uploads can.
    pub async fn named_bytes_max(&self, tenant: &str) -> u64 {
        self.upload_space(tenant).await.tenant_bytes_max() / 2
    }

    /// Lists the uploads on this node that count against a tenant, and have at least this age.
    ///
    /// # Errors
    /// When the local store fails.
    pub async fn uploads_of(
        &self,
        tenant: &str,
        age_min: Duration,
    ) -> Result<BTreeSet<Digest>, ShelfError> {
        let counted = self.uploads.ledger.lock().digests_of(tenant);
        Ok(&counted & &self.old_images(age_min).await?)
    }

    /// Returns the figures of this node's uploads without reading the disk.
    pub fn upload_usage(&self) -> UploadUsage {
        let refused = self.uploads.refused.load(Ordering::Relaxed);
        UploadUsage { bytes: self.uploads.ledger.lock().total(), refused }
    }

    async fn reserve(
        &self,
        tenant: &str,
        digest: Digest,
        bytes: u64,
        is_copy: bool,
    ) -> Result<Reservation<'_>, UploadError> {
        let is_new = !matches!(self.parts.shelf.length(digest).await, Ok(Some(_)));
        let attempt = |space: Space| {
            let mut ledger = self.uploads.ledger.lock();
            if is_new {
                ledger.check(tenant, digest, bytes, space, is_copy)?;
            }
            ledger.reserve(tenant, digest, bytes, is_new);
            Ok(Reservation(&self.uploads, digest))
        };
        if self.uploads.next_recount.try_lock().is_ok_and(|next| next.is_none()) {
            self.recount_uploads().await;
        }
        let reserved: Result<_, UploadError> = attempt(self.upload_space(tenant).await);
        if reserved.is_ok() {
            return reserved;
        }
        self.recount_uploads().await;
        attempt(self.upload_space(tenant).await).inspect_err(|_| {
            self.uploads.refused.fetch_add(1, Ordering::Relaxed);
        })
    }

    async fn upload_space(&self, tenant: &str) -> Space {
        let state = self.state();
        let setting = match state.settings().uploads_tenant_bytes_max() {
            // Below its level, nobody could raise the default.
            bytes if bytes > 0 && state.features() >= features::CAUSES => bytes,
            _ => u64::MAX,
        };
        let mut space = Space { setting, size: u64::MAX, free: u64::MAX };
        if self.stores_none() {
            return space;
        }
        if let Some((_, size)) = self.parts.shelf.space().await {
            (space.size, space.free) = (size, self.spare_bytes().await.unwrap_or(u64::MAX));
        }
        if let Some(store) = self.usage() {
            let fixed = store.bytes.saturating_sub(self.uploads.evictable.load(Ordering::Relaxed));
            space.size = space.size.min(store.bytes_max);

            // A store that others have filled still admits this tenant's jobs, which need inputs.
            let margin = if state.free_space().is_minor(tenant) { store.bytes_max / 4 } else { 0 };
            space.free = space.free.min(store.bytes_max.saturating_sub(fixed).max(margin));
        }
        space
    }

    /// Brings the count up to date with the store and the jobs, unless that was just done.
    pub(crate) async fn recount_uploads(&self) {
        let mut next = self.uploads.next_recount.lock().await;
        let begun = self.parts.clock.now();
        if next.is_some_and(|next| begun < next) {
            return;
        }
        if let Err(error) = self.recount().await {
            tracing::warn!(%error, "cannot recount the uploads");
        }
        let now = self.parts.clock.now();
        *next = Some(now + RECOUNT_PAUSE_MIN.max(now.saturating_sub(begun) * RECOUNT_PAUSE_FACTOR));
    }

    async fn recount(&self) -> Result<(), ShelfError> {
        // Read before the listing, so that an upload which is stored meanwhile stays counted.
        let settled = self.uploads.ledger.lock().settled();
        let stored = self.parts.shelf.list().await?;
        let state = self.state();
        let evicts = self.cache.is_some() && self.bucket.is_some();
        let unnamed_kept = self.settings.unnamed_kept;
        let walk = move || {
            let old = stored.iter().filter(|(_, age)| *age >= unnamed_kept);
            let old = BTreeSet::from_iter(old.map(|(digest, _)| *digest));
            let stored = BTreeSet::from_iter(stored.into_iter().map(|(digest, _)| digest));
            let mut owners = owners_of_inputs(&state, &stored);
            owners.extend(state.named_digests().filter(|it| old.contains(it)).map(|it| (it, None)));

            let is_evictable =
                |it: &&Digest| evicts && state.is_archived(it) && !owners.contains_key(*it);
            let archived = stored.iter().filter(is_evictable);
            let evictable: u64 =
                archived.filter_map(|it| state.artifact_holders(it)).map(|it| it.bytes).sum();
            let is_free = |it: &Digest| !stored.contains(it) || owners.get(it) == Some(&None);
            let freed: Vec<_> = settled.into_iter().filter(|(it, _)| is_free(it)).collect();
            (freed, owners, evictable)
        };
        let (freed, owners, evictable) =
            tasks::blocking(walk).await.expect("a walk does not panic");
        self.uploads.evictable.store(evictable, Ordering::Relaxed);
        self.uploads.ledger.lock().remove(&freed);
        for (digest, tenant) in owners {
            tokio::task::coop::consume_budget().await;
            let Some(tenant) = tenant else { continue };
            let is_counted = self.uploads.ledger.lock().has(digest);
            if !is_counted && let Some(bytes) = self.parts.shelf.length(digest).await? {
                self.uploads.ledger.lock().count(&tenant, digest, bytes);
            }
        }
        Ok(())
    }

    /// Recounts after a collection, so that the metric follows it.
    pub(crate) async fn recount_collected_uploads(&self) {
        if self.upload_usage().bytes > 0 {
            self.recount_uploads().await;
        }
    }
}

/// Returns the tenant that each stored input image counts against; `None` if its job has succeeded.
fn owners_of_inputs(
    state: &State,
    stored: &BTreeSet<Digest>,
) -> BTreeMap<Digest, Option<Arc<str>>> {
    let mut owners = BTreeMap::new();
    for (_, job) in state.jobs() {
        let inputs = pictures_of(&job.submit.kind, &job.submit.parameters);
        for digest in inputs.into_iter().filter(|digest| stored.contains(digest)) {
            let owner = owners.entry(digest).or_insert_with(|| Some(job.submit.tenant.clone()));
            if job.phase == Phase::Succeeded {
                *owner = None;
            }
        }
    }
    owners
}
