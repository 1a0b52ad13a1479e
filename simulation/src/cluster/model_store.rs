//! A machine's model files, in memory. They outlive its processes.
//!
//! A fetch takes time and sometimes finds no source, but sends nothing over the network: the real
//! transfer has its own tests.

use super::engine::MADE;
use super::versions::Defect;
use crate::world::Rng;
use atelier_peer::ports::model_store::{LocalModel, ModelStore, ModelStoreError};
use atelier_state::registry::{Blob, Manifest, StorageFaultKind};
use futures_util::future::{BoxFuture, ready};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::sleep;

/// The simulated store. Clones share its files.
#[derive(Clone)]
pub(crate) struct MemoryModels(Arc<Mutex<Files>>);

struct Files {
    /// Those of the machine's configuration, which are never deleted.
    configured: BTreeSet<Blob>,
    stored: BTreeSet<Blob>,
    rng: Rng,
}

impl MemoryModels {
    pub(crate) fn new(rng: Rng, configured: Option<&Manifest>) -> MemoryModels {
        let configured = configured.map(Manifest::blobs).unwrap_or_default();
        MemoryModels(Arc::new(Mutex::new(Files { configured, stored: BTreeSet::new(), rng })))
    }

    /// Whether every file is here.
    pub(crate) fn has(&self, blobs: &BTreeSet<Blob>) -> bool {
        blobs.is_subset(&self.files().stored)
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ModelStore for MemoryModels {
    fn borrow(&self, _model: LocalModel) -> BoxFuture<'_, ()> {
        let files = &mut *self.files();
        files.stored.extend(&files.configured);
        Box::pin(ready(()))
    }

    fn holds(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, bool> {
        Box::pin(ready(self.has(&blobs)))
    }

    fn verify(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, bool> {
        self.holds(blobs)
    }

    fn fetch(&self, blobs: BTreeSet<Blob>) -> BoxFuture<'_, Result<(), ModelStoreError>> {
        Box::pin(async move {
            let error = |kind, what| ModelStoreError { kind, detail: format!("{MADE}: {what}") };
            if self.has(&blobs) {
                return Ok(());
            }
            if Defect::of(blobs.iter().copied()) == Some(Defect::TooLarge) {
                return Err(error(StorageFaultKind::Disk, "too little disk space"));
            }
            let transfer_ms = self.files().rng.between(100..=3_000);
            sleep(Duration::from_millis(transfer_ms)).await;
            let mut files = self.files();
            if files.rng.chance(10) {
                return Err(error(StorageFaultKind::Unavailable, "no node responds"));
            }
            files.stored.extend(blobs);
            Ok(())
        })
    }

    fn path(&self, blob: Blob) -> PathBuf {
        format!("/simulated/blobs/{}", blob.digest).into()
    }

    fn directory(&self, manifest: Manifest) -> BoxFuture<'_, Result<PathBuf, ModelStoreError>> {
        Box::pin(ready(Ok(format!("/simulated/versions/{}", manifest.id()).into())))
    }

    fn collect(&self, wanted: BTreeSet<Blob>, released: BTreeSet<Blob>) -> BoxFuture<'_, ()> {
        self.files().stored.retain(|blob| wanted.contains(blob) || !released.contains(blob));
        Box::pin(ready(()))
    }
}
