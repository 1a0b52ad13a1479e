//! Stores the files of a pool's worker, several at a time.
//!
//! A result has up to 65 files, mostly small, so round trips would dominate. All attempts of a
//! worker share one limit, which is within what a node accepts from it.

use super::{LeaseKey, Link};
use atelier_artifacts::{ARTIFACT_BYTES_MAX, KeepError, Kept, RUNNING_JOB_GRACE};
use atelier_engine::port::Output;
use atelier_ports::Clock;
use atelier_ports::blob_store::ShelfError;
use atelier_state::mutants::FeatureBug;
use atelier_state::{ArtifactRef, features};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Files that are transferred at a time; others wait. Uploads have [`ARTIFACT_BYTES_MAX`] together.
pub(super) const FILES_AT_ONCE: usize = 4;
/// The age at which a file must not be named any more. Below feature level 26, a node may collect
/// it at ten minutes, although its job is running.
const AGE_MAX: Duration = Duration::from_secs(480);
/// How often a result is stored before its link counts as too slow. One outage needs a second pass.
const PASSES_MAX: usize = 2;

/// A file, and when it was stored.
pub(super) type Stored = (ArtifactRef, Duration);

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

    /// Stores the files that follow the `early` ones of a result, and returns all its artifacts.
    pub(super) async fn store_result(
        &self,
        lease: LeaseKey,
        early: Vec<Stored>,
        mut files: Vec<Output>,
    ) -> Result<Vec<ArtifactRef>, KeepError> {
        if FeatureBug::WorkflowFilesReordered.is_on() && files.len() > 2 {
            files.swap(0, 1);
        }
        let store = |file| self.store_output(lease, file);
        let age_max = match self.link.part(&[]).features >= features::RESILIENCE {
            true => AGE_MAX + RUNNING_JOB_GRACE,
            false => AGE_MAX,
        };

        for _ in 0..PASSES_MAX {
            let stored = stream::iter(files.clone()).map(store).buffered(FILES_AT_ONCE);
            let stored = [early.clone(), stored.try_collect().await?].concat();
            if stored.iter().all(|(_, at)| self.clock.now().saturating_sub(*at) < age_max) {
                return Ok(stored.into_iter().map(|(artifact, _)| artifact).collect());
            }
        }
        let (what, seconds) = ("cannot store the result".to_owned(), age_max.as_secs());
        let error =
            format!("it takes more than {seconds} s; save less, or give the worker a faster link");
        Err(ShelfError::Medium { what, error }.into())
    }

    pub(super) async fn store_output(
        &self,
        lease: LeaseKey,
        file: Output,
    ) -> Result<Stored, KeepError> {
        let artifact = self.store(Some(lease), file.media_type, file.data).await?;
        Ok((artifact, self.clock.now()))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proposer::ProposeFailure;
    use atelier_ports::testing::TokioClock;
    use atelier_state::part::Part;
    use atelier_state::{Command, Digest, FencingToken, JobId, LogIndex, Reply};
    use futures_util::future::{BoxFuture, pending};
    use futures_util::stream::BoxStream;
    use tokio::time::{Instant, sleep};

    /// Takes so long to store any file, and does nothing else.
    struct SlowLink(Duration);

    impl Link for SlowLink {
        fn part(&self, _: &[JobId]) -> Arc<Part> {
            Arc::default()
        }

        fn changes(&self) -> BoxStream<'static, ()> {
            stream::pending().boxed()
        }

        fn is_member(&self) -> bool {
            true
        }

        fn is_current(&self) -> bool {
            true
        }

        fn propose(&self, _: Command) -> BoxFuture<'_, Result<(LogIndex, Reply), ProposeFailure>> {
            Box::pin(pending())
        }

        fn applied(&self, _: LogIndex) -> BoxFuture<'_, ()> {
            Box::pin(pending())
        }

        fn store_image(
            &self,
            _: Option<LeaseKey>,
            _: Bytes,
        ) -> BoxFuture<'_, Result<Kept, KeepError>> {
            Box::pin(async move {
                sleep(self.0).await;
                Ok(Kept { digest: Digest([1; 32]), holders: Vec::new() })
            })
        }
    }

    /// Returns the seconds that a result takes, on a paused clock; `None` if it is not stored.
    async fn seconds(files: usize, bytes: usize, each_s: u64) -> Option<u64> {
        let (link, begun) = (Arc::new(SlowLink(Duration::from_secs(each_s))), Instant::now());
        let (media_type, data) = (String::new(), Bytes::from(vec![0; bytes]));
        let files = vec![Output { image: 0, media_type, data, warnings: Vec::new() }; files];
        let uploads = Uploads::new(link, Arc::new(TokioClock(begun)));
        uploads.store_result((JobId(1), FencingToken(1)), Vec::new(), files).await.ok()?;
        Some(begun.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn small_files_go_four_at_a_time_and_the_largest_alone() {
        assert_eq!(seconds(64, 1, 1).await, Some(16));
        assert_eq!(seconds(4, ARTIFACT_BYTES_MAX, 1).await, Some(4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_result_whose_first_file_may_have_been_collected_is_not_named() {
        assert_eq!(seconds(4, 1, 1_000).await, Some(1_000));
        assert_eq!(seconds(5, 1, 1_000).await, None);
    }
}
