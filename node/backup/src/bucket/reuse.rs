//! Lets a full backup reuse the unchanged objects of the previous week, without transferring them.
//!
//! Each backup records a *fingerprint* of the objects that it stored: a hash of the name and of the
//! storage's tag. An object is reused only while it has a recorded fingerprint. So a missing or
//! damaged record costs an upload, and never an image. A verification that finds damage deletes the
//! records.

use super::BucketError;
use super::layout::{Catalog, IN_FLIGHT, Week};
use atelier_ports::blobs::BlobStore;
use atelier_state::Digest;
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// The directory of the model files, which all weeks share.
pub(super) const MODELS: &str = "models";
/// Damage on the storage's disks may leave a tag unchanged. So each week uploads one image in this
/// many again, and one week in this many reads the model files back.
const RENEWAL: u64 = 64;
/// After so many failed copies in a row, the remaining images are uploaded.
const COPY_FAILURES_MAX: usize = 8;

/// The week before a full backup.
pub(super) struct Previous<'a> {
    store: &'a dyn BlobStore,
    week: &'a Week,
    /// The fingerprints that its backups have recorded.
    recorded: BTreeSet<[u8; 32]>,
}

impl<'a> Previous<'a> {
    /// Reads the records of the newest week; `None` if there is no backup.
    pub(super) async fn read(store: &'a dyn BlobStore, catalog: &'a Catalog) -> Option<Self> {
        let week = &catalog.newest()?.0.week;
        let mut recorded = BTreeSet::new();
        for name in catalog.finished.keys() {
            if name.week == *week
                && let Ok(Some(record)) = store.get(&name.fingerprints()).await
            {
                recorded.extend(record.as_chunks().0);
            }
        }
        Some(Previous { store, week, recorded })
    }

    /// Copies those of the `lacking` images that are unchanged to a new week, and removes them from
    /// the set.
    pub(super) async fn copy_images(&self, to: &Week, lacking: &mut BTreeSet<Digest>) {
        if to.encryption != self.week.encryption {
            return;
        }

        // An unreadable week must not prevent the next one.
        let stored = fingerprints(self.store, &self.week.images()).await.unwrap_or_default();
        let mut reusable = Vec::new();
        for (turn, image) in (to.number..).zip(lacking.iter()) {
            let found = stored.get(&self.week.image(*image));
            if turn % RENEWAL != 0 && found.is_some_and(|it| self.recorded.contains(it)) {
                reusable.push(*image);
            }
        }

        let copies = stream::iter(reusable).map(|image| async move {
            (image, self.store.copy(&self.week.image(image), &to.image(image)).await)
        });
        let mut copies = copies.buffer_unordered(IN_FLIGHT);
        let mut failures = 0;
        while failures < COPY_FAILURES_MAX
            && let Some((image, copied)) = copies.next().await
        {
            if let Err(error) = copied {
                tracing::warn!(%error, "cannot copy an image within the storage; uploading it");
                failures += 1;
            } else {
                lacking.remove(&image);
                failures = 0;
            }
        }
    }

    /// Whether the model files are unchanged, and not due to be read back.
    pub(super) async fn vouches_for_models(&self) -> Result<bool, BucketError> {
        let stored = fingerprints(self.store, MODELS).await?;
        let is_due = self.week.number.is_multiple_of(RENEWAL);
        Ok(!is_due && stored.values().all(|it| self.recorded.contains(it)))
    }
}

/// Deletes the records of the newest week. Damage in an earlier week may have been copied to it.
pub(super) async fn forget(store: &dyn BlobStore, catalog: &Catalog) -> Result<(), BucketError> {
    let Some((newest, _)) = catalog.newest() else { return Ok(()) };
    for name in catalog.finished.keys().filter(|name| name.week == newest.week) {
        store.delete(&name.fingerprints()).await?;
    }
    Ok(())
}

/// Returns the fingerprints of the objects below a directory, by name.
pub(super) async fn fingerprints(
    store: &dyn BlobStore,
    directory: &str,
) -> Result<BTreeMap<String, [u8; 32]>, BucketError> {
    let tags = store.list_tags(directory).await?;
    let with_fingerprint = |(name, tag)| {
        let fingerprint = blake3::hash(format!("{name}\n{tag}").as_bytes());
        (name, fingerprint.into())
    };
    Ok(tags.into_iter().map(with_fingerprint).collect())
}
