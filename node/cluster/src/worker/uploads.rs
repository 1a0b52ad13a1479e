//! Stores the files of a pool's worker, several at a time.
//!
//! A result has up to 65 files, most of them small, so round trips would dominate. All attempts of a
//! worker share one limit, which is within what a node accepts from it.

use super::{LeaseKey, Link};
use atelier_artifacts::{ARTIFACT_BYTES_MAX, KeepError, Kept};
use atelier_engine::port::Output;
use atelier_ports::Clock;
use atelier_ports::blob_store::ShelfError;
use atelier_state::ArtifactRef;
use atelier_state::mutants::FeatureBug;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Files that are transferred at a time; others wait. Uploads have [`ARTIFACT_BYTES_MAX`] together.
pub(super) const FILES_AT_ONCE: usize = 4;
/// The age at which a file must not be named any more. Nodes collect it at ten minutes.
const AGE_MAX: Duration = Duration::from_secs(480);
/// How often a result is stored before its link counts as too slow. One outage needs a second pass.
const PASSES_MAX: usize = 2;

/// The uploads of one worker.
pub(super) struct Uploads {
    link: Arc<dyn Link>,
    clock: Arc<dyn Clock>,
    turns: Semaphore,
}

impl Uploads {
    pub(super) fn new(link: Arc<dyn Link>, clock: Arc<dyn Clock>) -> Arc<Uploads> {
        Arc::new(Uploads { link, clock, turns: Semaphore::new(FILES_AT_ONCE) })
    }

    /// Stores a result, and returns its artifacts in their order.
    pub(super) async fn store_result(
        &self,
        lease: LeaseKey,
        mut files: Vec<Output>,
    ) -> Result<Vec<ArtifactRef>, KeepError> {
        if FeatureBug::WorkflowFilesReordered.is_on() && files.len() > 2 {
            files.swap(0, 1);
        }
        let store = |file: Output| async move {
            let artifact = self.store(Some(lease), file.media_type, file.data).await?;
            Ok::<_, KeepError>((artifact, self.clock.now()))
        };
        for _ in 0..PASSES_MAX {
            let stored = stream::iter(files.clone()).map(store).buffered(FILES_AT_ONCE);
            let stored: Vec<(ArtifactRef, Duration)> = stored.try_collect().await?;
            if stored.iter().all(|(_, at)| self.clock.now().saturating_sub(*at) < AGE_MAX) {
                return Ok(stored.into_iter().map(|(artifact, _)| artifact).collect());
            }
        }
        let (what, seconds) = ("cannot store the result".to_owned(), AGE_MAX.as_secs());
        let error =
            format!("it takes more than {seconds} s; save less, or give the worker a faster link");
        Err(ShelfError::Medium { what, error }.into())
    }

    /// Stores one file. Only a catalog has no lease.
    pub(super) async fn store(
        &self,
        lease: Option<LeaseKey>,
        media_type: String,
        data: Bytes,
    ) -> Result<ArtifactRef, KeepError> {
        let turns = data.len().div_ceil(ARTIFACT_BYTES_MAX / FILES_AT_ONCE).clamp(1, FILES_AT_ONCE);
        let _turns = self.turns.acquire_many(turns as u32).await.expect("it is never closed");
        let bytes = data.len() as u64;
        let Kept { digest, holders } = self.link.store_image(lease, data).await?;
        Ok(ArtifactRef { digest, bytes, media_type, holders })
    }
}
