//! Deletes files that the cluster no longer needs.
//!
//! A file's last use is the modification time of its record, so it survives a restart.

use super::store::{BLOBS, PARTIAL, RECORDS, Store};
use atelier_state::job::Digest;
use atelier_state::registry::Blob;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long a file is kept after its last use.
const UNUSED_KEPT: Duration = Duration::from_secs(24 * 3600);
/// How often a use is written to the disk.
const USE_PRECISION: Duration = Duration::from_secs(600);

impl Store {
    /// Without `released`, every unwanted file is released.
    pub(super) async fn collect(
        self: &Arc<Self>,
        wanted: BTreeSet<Blob>,
        released: Option<BTreeSet<Blob>>,
    ) {
        let digests = |blobs: BTreeSet<Blob>| blobs.iter().map(|blob| blob.digest).collect();
        let (wanted, released): (BTreeSet<_>, _) = (digests(wanted), released.map(digests));
        self.uploading().retain(|digest| !wanted.contains(digest));
        let found = self.run(move |store| {
            wanted.iter().for_each(|digest| store.mark_used(*digest));
            let all = [BLOBS, RECORDS, PARTIAL].into_iter().flat_map(|it| store.digests_in(it));
            let unwanted: BTreeSet<_> = all.filter(|digest| !wanted.contains(digest)).collect();
            (wanted, unwanted)
        });
        let (wanted, unwanted) = found.await;
        for digest in unwanted {
            let is_released = released.as_ref().is_none_or(|it| it.contains(&digest));
            let deleted = self.locked(digest, move |store| store.delete(digest, is_released));
            if let Err(error) = deleted.await {
                tracing::warn!(%digest, %error, "cannot delete an unused model file");
            }
        }
        if let Err(error) = self.run(move |store| store.collect_versions(&wanted)).await {
            tracing::warn!(%error, "cannot delete an unused version's directory");
        }
    }

    /// Frees `bytes` by deleting the least recently used files outside `wanted`. It deletes nothing
    /// if they are too few.
    pub(super) async fn evict(self: &Arc<Self>, bytes: u64, wanted: &BTreeSet<Blob>) {
        if bytes == 0 {
            return;
        }

        let describe = |store: &Store, digest| {
            let size = store.blob_path(digest).symlink_metadata().map_or(0, |it| it.len());
            (store.age(&store.record_path(digest)), size, digest)
        };
        let list = move |store: &Store| {
            Vec::from_iter(store.digests_in(BLOBS).into_iter().map(|it| describe(store, it)))
        };
        let mut files = self.run(list).await;
        files.retain(|(.., digest)| wanted.iter().all(|blob| blob.digest != *digest));
        if files.iter().map(|(_, size, _)| size).sum::<u64>() < bytes {
            return;
        }

        files.sort_unstable();
        let mut freed = 0;
        while freed < bytes
            && let Some((_, size, digest)) = files.pop()
        {
            if let Err(error) = self.locked(digest, move |store| store.delete(digest, true)).await {
                tracing::warn!(%digest, %error, "cannot delete an unused model file");
            }
            freed += size;
        }
    }

    fn delete(&self, digest: Digest, is_released: bool) -> io::Result<()> {
        let is_released = is_released && !self.uploading().contains(&digest);
        let is_due = |age: Duration| is_released || age >= UNUSED_KEPT;
        if self.age(&self.partial_path(digest)).is_some_and(is_due) {
            self.abandon(digest)?;
        }
        let path = self.blob_path(digest);
        // A link takes no space, and its model may become active later.
        let is_borrowed = path.is_symlink() && !self.is_absent(digest);
        let age = self.age(&self.record_path(digest)).or_else(|| self.age(&path));
        if !is_borrowed && age.is_some_and(is_due) {
            self.discard(digest)?;
            tracing::info!(%digest, "deleted an unused model file");
        }
        Ok(())
    }

    pub(super) fn mark_used(&self, digest: Digest) {
        let path = self.record_path(digest);
        if self.age(&path).is_some_and(|age| age >= USE_PRECISION) {
            // A failure only lets an unregistered file expire early.
            let _ = File::open(path).and_then(|record| record.set_modified(self.now()));
        }
    }

    fn age(&self, path: &Path) -> Option<Duration> {
        let modified = path.symlink_metadata().ok()?.modified().ok()?;
        Some(self.now().duration_since(modified).unwrap_or_default())
    }

    /// Lists the entries of a folder of the store that are named by a digest.
    pub(super) fn digests_in(&self, folder: &str) -> Vec<Digest> {
        let entries = fs::read_dir(self.directory.join(folder)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }
}
