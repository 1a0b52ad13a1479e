//! Counts input images against their tenants, so that no tenant's uploads fill a node.
//!
//! Each node counts what is on its own disk, including the copies that other nodes send. An image
//! counts until it is collected, or until a job that uses it succeeds: it is then retained like
//! that job's result. The input of a failed or cancelled job still counts, because such a job
//! costs its tenant nothing. An upload with a name counts as long as one without; from then on it has
//! the limit of named files.
//!
//! The count is in memory. After a restart it is rebuilt from the jobs and the files' owners.

mod ledger;
#[cfg(test)]
mod tests;

use super::owners::{FileOwner, Holder, Transfer};
use super::{Artifacts, KeepError, Kept, name_of};
use atelier_engine::text_to_image::pictures_of;
use atelier_ports::blob_store::ShelfError;
use atelier_ports::tasks;
use atelier_state::job::Digest;
use atelier_state::{Phase, State, features};
use bytes::Bytes;
use ledger::{Ledger, Space, Upload};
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
pub(crate) struct Reservation<'a>(&'a Uploads, Upload);

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.0.ledger.lock().release(&self.1);
    }
}

impl Uploads {
    /// Returns the size of the archived results at the last recount.
    pub(crate) fn evictable_bytes(&self) -> u64 {
        self.evictable.load(Ordering::Relaxed)
    }

    /// Notes another node's reply to the copy of an upload, if that is a refusal at the limit.
    pub(crate) fn note_refusal(&self, transfer: &Transfer, status: &Status) {
        let figure = |name: &str| status.metadata().get(name)?.to_str().ok()?.parse().ok();
        if let [Some(used), Some(limit)] = UPLOAD_REFUSED.map(figure)
            && let Some(tenant) = transfer.uploader.clone()
        {
            self.ledger.lock().swap_refusal(&(transfer.digest, tenant), Some((used, limit)));
        }
    }
}

impl Artifacts {
    /// As [`Artifacts::keep`], within the limit of a tenant's uploads.
    ///
    /// # Errors
    /// As [`UploadError`] describes. An image that the tenant already has here is never over the limit.
    pub async fn keep_upload(&self, tenant: &str, bytes: Bytes) -> Result<Kept, UploadError> {
        self.keep_fitted(tenant, None, bytes).await
    }

    /// As [`Artifacts::keep_upload`], for an image that may have been fitted from an `original`. The
    /// erasure of its job then finds that too.
    ///
    /// # Errors
    /// As [`Artifacts::keep_upload`].
    pub async fn keep_fitted(
        &self,
        tenant: &str,
        original: Option<Digest>,
        bytes: Bytes,
    ) -> Result<Kept, UploadError> {
        let (digest, length) = (name_of(&bytes).await?, bytes.len() as u64);
        let upload: Upload = (digest, tenant.into());
        let fitted = original.filter(|original| *original != digest).map(Holder::FittedFrom);
        let fitted = fitted.map(|holder| FileOwner { tenant: tenant.into(), holder });
        let owners = Vec::from_iter(fitted.into_iter().chain([self.uploaded_by(tenant)]));
        let transfer =
            self.begin_transfer(digest, owners, Some(tenant.into())).map_err(KeepError::from)?;

        let (_reservation, refusal) = match self.reserve(tenant, digest, length, false).await {
            Ok(reservation) => (reservation, None),
            Err(refusal) if self.may_pass_on(&refusal, length).await => {
                self.uploads.ledger.lock().reserve(&upload, length, false);
                (Reservation(&self.uploads, upload.clone()), Some(refusal))
            }
            Err(refusal) => return Err(refusal),
        };
        let not_stored = refusal.as_ref().map(|refusal| self.not_stored(&refusal.to_string()));

        let wait = self.settings.copy_deadline.min(COPY_WAIT);
        let kept = self.replicate(&transfer, bytes, not_stored, wait).await;
        // A node that does not store it learns of the limit only from the others.
        let refused = self.uploads.ledger.lock().swap_refusal(&upload, None);
        kept.map_err(|error| match refused {
            Some((used, limit)) => UploadError::TenantFull { used, limit },
            None => refusal.unwrap_or(error.into()),
        })
    }

    /// Whether only this node's space has refused an upload, so that the others should decide.
    async fn may_pass_on(&self, refusal: &UploadError, bytes: u64) -> bool {
        let own = self.space().await;
        let is_full = *refusal == UploadError::NoSpace || own.full_store_bytes.is_some();
        match own.free_bytes.filter(|_| !own.is_bounded) {
            _ if is_full => self.has_space_elsewhere(bytes),
            Some(free_bytes) => self.has_space_elsewhere(2 * free_bytes + bytes),
            None => false,
        }
    }

    /// As [`Artifacts::put`], for an upload whose other copies are young enough.
    ///
    /// # Errors
    /// As [`KeepError`] tells.
    pub async fn renew_upload(&self, tenant: &str, bytes: Bytes) -> Result<Digest, KeepError> {
        self.put_owned(vec![self.uploaded_by(tenant)], bytes).await
    }

    pub(crate) fn uploaded_by(&self, tenant: &str) -> FileOwner {
        FileOwner { tenant: tenant.into(), holder: Holder::Upload(self.view.get().applied) }
    }

    /// Returns the size that a tenant's named files may have: half of the most that its uploads can.
    pub async fn named_bytes_max(&self, tenant: &str) -> u64 {
        self.upload_space(tenant).await.tenant_bytes_max() / 2
    }

    /// Returns the figures of this node's uploads without reading the disk.
    pub fn upload_usage(&self) -> UploadUsage {
        let refused = self.uploads.refused.load(Ordering::Relaxed);
        UploadUsage { bytes: self.uploads.ledger.lock().total(), refused }
    }

    pub(crate) async fn reserve(
        &self,
        tenant: &str,
        digest: Digest,
        bytes: u64,
        is_copy: bool,
    ) -> Result<Reservation<'_>, UploadError> {
        let is_new = !matches!(self.parts.shelf.length(digest).await, Ok(Some(_)));
        let owners = self.owners_here(digest).await.unwrap_or_default();
        let is_foreign = !owners.is_empty() && owners.iter().all(|it| *it.tenant != *tenant);

        let upload: Upload = (digest, tenant.into());
        let attempt = |space: Space| {
            let mut ledger = self.uploads.ledger.lock();
            if is_new || is_foreign {
                ledger.check(&upload, bytes, space, is_copy)?;
            }
            ledger.reserve(&upload, bytes, is_new);
            Ok(Reservation(&self.uploads, upload.clone()))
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
            let fixed = store.bytes.saturating_sub(self.uploads.evictable_bytes());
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
        if let Err(error) = self.recount(next.is_none()).await {
            tracing::warn!(%error, "cannot recount the uploads");
        }
        let now = self.parts.clock.now();
        *next = Some(now + RECOUNT_PAUSE_MIN.max(now.saturating_sub(begun) * RECOUNT_PAUSE_FACTOR));
    }

    async fn recount(&self, is_first: bool) -> Result<(), ShelfError> {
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
            let freed: Vec<_> = settled.into_iter().filter(|((it, _), _)| is_free(it)).collect();
            let is_unnamed =
                |it: &Digest| !owners.contains_key(it) && state.artifact_holders(it).is_none();
            let unnamed =
                Vec::from_iter(stored.iter().copied().filter(|it| is_first && is_unnamed(it)));
            (freed, owners, unnamed, evictable)
        };
        let (freed, mut owners, unnamed, evictable) =
            tasks::blocking(walk).await.expect("a walk does not panic");
        self.uploads.evictable.store(evictable, Ordering::Relaxed);
        self.uploads.ledger.lock().remove(&freed);
        for digest in unnamed {
            let uploader = self.owners_here(digest).await?.into_iter().find(FileOwner::is_upload);
            owners.insert(digest, uploader.map(|owner| owner.tenant));
        }
        for (digest, tenant) in owners {
            tokio::task::coop::consume_budget().await;
            let Some(tenant) = tenant else { continue };
            let is_counted = self.uploads.ledger.lock().has(digest);
            if !is_counted && let Some(bytes) = self.parts.shelf.length(digest).await? {
                self.uploads.ledger.lock().count(&(digest, tenant), bytes);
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
