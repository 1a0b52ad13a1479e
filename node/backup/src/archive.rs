//! Archives kept results in object storage, and reads them after their purge.
//!
//! ```text
//!   backlog ──► files ──► job.json ──► index objects ──► SetArchiveOf(Archived)
//! ```
//!
//! Every name has one content and is read back, so repeating a step, on any node, is harmless. The leader
//! archives at once. Other nodes take over jobs that have waited, which covers a leader that has no
//! storage or cannot reach it. Nothing here runs on the path of a submission.
//!
//! Below feature level 19 it only reads, because older nodes would not find what it writes.

mod document;
mod erase;
mod layout;
mod page;
mod pool;
mod read;
mod schedule;
#[cfg(test)]
mod tests;
mod write;

use crate::{BucketError, agreement};
use atelier_artifacts::{Artifacts, FetchError, OldIndex};
use atelier_ports::blobs::{BlobError, BlobStore};
use atelier_ports::view::{View, ViewHandle};
use atelier_ports::{Clock, RaftStatus};
use atelier_state::erasure::Scope;
use atelier_state::{Archive, Command, Job, LogIndex, SetArchive, State};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use schedule::Schedule;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Between two searches for a job that is due.
const IDLE: Duration = Duration::from_millis(250);

/// Commits a command, or returns why it may not have been committed.
pub type Propose = Arc<dyn Fn(Command) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// What an [`Archiver`] is built from.
pub struct ArchiverParts {
    /// The object storage.
    pub blobs: Arc<dyn BlobStore>,
    /// The artifact store.
    pub artifacts: Arc<Artifacts>,
    /// Raft's status.
    pub status: watch::Receiver<RaftStatus>,
    /// The applied state.
    pub view: watch::Receiver<View>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Marks jobs as archived.
    pub propose: Propose,
}

/// One node's access to the archive of kept results.
pub struct Archiver {
    parts: ArchiverParts,
    view: ViewHandle,
    schedule: Mutex<Schedule>,
    /// Held from the choice of jobs to the end of their uploads.
    uploading: tokio::sync::Mutex<()>,
    /// The erasures in progress that this node has swept for, each with its `changed` at that time.
    erased: Mutex<BTreeMap<Scope, LogIndex>>,
    old: OldIndex,
    /// The cluster's name with its lineage.
    cluster: String,
}

/// Why a job was not archived, or not erased.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Storage(#[from] BucketError),
    #[error(transparent)]
    Image(#[from] FetchError),
    #[error("cannot mark it as archived: {0}")]
    Mark(String),
    #[error("cannot record its files: {0}")]
    Erase(String),
    #[error("the archiver panicked; see the log")]
    Panic,
}

impl From<BlobError> for Failure {
    fn from(error: BlobError) -> Failure {
        Failure::Storage(error.into())
    }
}

impl Archiver {
    /// Creates the archiver of a node that has object storage.
    pub fn new(parts: ArchiverParts) -> Archiver {
        let old = OldIndex::new(parts.blobs.clone(), String::new());
        Archiver {
            view: parts.view.clone().into(),
            parts,
            schedule: Mutex::default(),
            uploading: Default::default(),
            erased: Mutex::default(),
            old,
            cluster: String::new(),
        }
    }

    /// Sets the cluster's name with its lineage, which tells its results from a restored copy's.
    #[must_use]
    pub fn of_cluster(self, cluster: String) -> Archiver {
        Archiver { old: OldIndex::new(self.parts.blobs.clone(), cluster.clone()), cluster, ..self }
    }

    /// Archives the backlog, and deletes erased results, until `shutdown`.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            never = self.archive_forever() => match never {},
            never = self.erase_forever() => match never {},
        }
    }

    async fn archive_forever(&self) -> Infallible {
        loop {
            if !self.archive_due().await {
                self.parts.clock.sleep(IDLE).await;
            }
        }
    }

    /// Tries to archive a few jobs, and returns whether any was due.
    async fn archive_due(&self) -> bool {
        let _uploading = self.uploading.lock().await;
        let (status, clock) = (self.parts.status.borrow().clone(), &self.parts.clock);
        let jobs = self.schedule.lock().due(&self.state(), &status, clock.now());
        let outcomes = join_all(jobs.iter().map(|job| self.archive(&status, job))).await;
        let mut schedule = self.schedule.lock();
        for (job, outcome) in jobs.iter().zip(&outcomes) {
            schedule.record(job, outcome.as_ref().err().map(Failure::to_string), clock.now());
            let job = job.id();
            match outcome {
                Ok(()) => tracing::debug!(%job, "job archived"),
                Err(error) => tracing::warn!(%job, %error, "cannot archive a job; will retry"),
            }
        }
        if outcomes.iter().any(Result::is_ok) {
            schedule.storage_works();
        } else if outcomes.iter().any(|outcome| matches!(outcome, Err(Failure::Storage(_)))) {
            schedule.storage_fails(clock.now());
        }
        !jobs.is_empty()
    }

    async fn archive(&self, raft: &RaftStatus, job: &Job) -> Result<(), Failure> {
        agreement::check_location(&self.state(), raft.node, &*self.parts.blobs)
            .map_err(BucketError::Settings)?;
        let is_repeat = !raft.is_leader || self.schedule.lock().was_tried(job);

        // The job is replicated, so its panic would end one node after another.
        let written = AssertUnwindSafe(self.write(job, is_repeat)).catch_unwind().await;
        written.map_err(|_| Failure::Panic)??;

        let mark = SetArchive { job: job.id(), archive: Archive::Archived };
        (self.parts.propose)(Command::SetArchiveOf(mark, job.accepted)).await.map_err(Failure::Mark)
    }

    fn state(&self) -> State {
        self.view.state()
    }
}
