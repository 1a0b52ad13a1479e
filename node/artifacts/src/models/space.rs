//! Checks the free disk space before files are written.

use super::disk_error;
use super::store::Store;
use atelier_ports::model_store::ModelStoreError;
use atelier_state::registry::Blob;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// Left free for the log and images; a tenth of the disk if that is less.
const RESERVE_BYTES_MAX: u64 = 1 << 30;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The bytes of a disk that has too little space.
struct Shortage {
    needed: u64,
    reserve: u64,
    free: u64,
}

impl Store {
    /// Marks files as used, and returns the missing ones if the disk has the space for them.
    pub(super) async fn prepare(
        self: &Arc<Self>,
        blobs: BTreeSet<Blob>,
    ) -> Result<BTreeSet<Blob>, ModelStoreError> {
        let missing = self.missing(blobs.clone()).await;
        self.run(move |store| {
            blobs.iter().for_each(|blob| store.mark_used(blob.digest));
            store.check_space(&missing).map(|()| missing)
        })
        .await
    }

    /// Returns how much more free space the missing ones of some files need.
    pub(super) async fn lacking_bytes(self: &Arc<Self>, blobs: BTreeSet<Blob>) -> u64 {
        let missing = self.missing(blobs).await;
        let shortage = self.run(move |store| store.shortage(&missing)).await.ok().flatten();
        shortage.map_or(0, |it| it.needed.saturating_add(it.reserve) - it.free)
    }

    fn shortage(&self, missing: &BTreeSet<Blob>) -> Result<Option<Shortage>, ModelStoreError> {
        let remaining = |blob: &Blob| {
            let partial = self.partial_path(blob.digest).metadata();
            blob.bytes.saturating_sub(partial.map_or(0, |it| it.blocks() * BLOCK_BYTES))
        };
        let needed = missing.iter().map(remaining).fold(0, u64::saturating_add);
        if needed == 0 {
            return Ok(None);
        }
        self.create_folders().map_err(|error| self.write_error(&error))?;

        // Some network file systems report no size.
        let Some(disk) = rustix::fs::statvfs(&self.directory).ok().filter(|it| it.f_blocks > 0)
        else {
            return Ok(None);
        };
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let reserve = RESERVE_BYTES_MAX.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 10);
        Ok((needed.saturating_add(reserve) > free).then_some(Shortage { needed, reserve, free }))
    }

    fn check_space(&self, missing: &BTreeSet<Blob>) -> Result<(), ModelStoreError> {
        let Some(Shortage { needed, reserve, free }) = self.shortage(missing)? else {
            return Ok(());
        };
        Err(disk_error(format!(
            "not enough disk space in {}: {} MB are needed plus a reserve of {} MB, and {} MB are \
             free; free some space, or remove a version with `atelier model remove`",
            self.directory.display(),
            needed.div_ceil(1_000_000),
            reserve.div_ceil(1_000_000),
            free / 1_000_000,
        )))
    }
}
