//! The ports through which the worker loop reaches its cluster.
//!
//! A member implements them with its own log and stores, and an ephemeral worker with requests to a
//! permanent node. The model loops need only [`Link`]; the supervisor needs [`LeaseLink`] as well.

use super::AcceptTimes;
use crate::proposer::ProposeFailure;
use atelier_artifacts::checkpoints::Checkpoint;
use atelier_artifacts::{KeepError, Kept};
use atelier_engine::port::{EngineStep, WorkError};
use atelier_proto::peer::v1::AttemptTimes;
use atelier_state::blame::Cause;
use atelier_state::ending::Ending;
use atelier_state::features;
use atelier_state::part::Part;
use atelier_state::{Command, Digest, Fail, FencingToken, JobId, LogIndex, NodeId, Reply, Submit};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A lease by its job and its token.
pub type LeaseKey = (JobId, FencingToken);

/// Takes the steps of one attempt, until it is dropped. It never waits.
pub type Progress = Box<dyn Fn(EngineStep) + Send + Sync>;

/// What a heartbeat says about the worker's attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Signs {
    /// Identifies the process.
    pub incarnation: u64,
    /// The leases whose attempts are running.
    pub running: Vec<LeaseKey>,
}

/// Reads a worker's part of the state, and proposes its commands.
pub trait Link: Send + Sync + 'static {
    /// Returns the newest part. A job in `asked` that has no outcome in it is not answered yet.
    fn part(&self, asked: &[JobId]) -> Arc<Part>;

    /// Yields after the part's level, node, leases, active version, defaults or `allows_mixed` have
    /// changed. Its other fields must be polled. Ends when the part can no longer change.
    fn changes(&self) -> BoxStream<'static, ()>;

    /// Whether the worker belongs to the cluster. One that was removed must not register again.
    fn is_member(&self) -> bool;

    /// Whether the part is recent enough to act on.
    fn is_current(&self) -> bool;

    /// Proposes a command, and returns the index of its entry and its reply within seconds.
    ///
    /// # Errors
    /// As [`crate::proposer::Proposer::propose_within`].
    fn propose(&self, command: Command)
    -> BoxFuture<'_, Result<(LogIndex, Reply), ProposeFailure>>;

    /// Returns when the part shows an entry, or can no longer change.
    fn applied(&self, index: LogIndex) -> BoxFuture<'_, ()>;

    /// Stores an image on permanent nodes. Only a rollout's probe image and a pool's catalog have
    /// no lease.
    ///
    /// # Errors
    /// It is too large, or no node has stored it.
    fn store_image(
        &self,
        lease: Option<LeaseKey>,
        data: Bytes,
    ) -> BoxFuture<'_, Result<Kept, KeepError>>;
}

/// What a worker needs to run the jobs that are leased to it.
pub trait LeaseLink: Send + Sync + 'static {
    /// Sends heartbeats with the newest `signs` until `end`.
    fn heartbeats(
        &self,
        signs: watch::Receiver<Signs>,
        end: CancellationToken,
    ) -> BoxFuture<'static, ()>;

    /// Returns the command for a failed attempt. A worker no longer calls it.
    #[doc(hidden)]
    fn failure(&self, fail: Fail, error: &WorkError) -> Command {
        let ending = match error.cause {
            Cause::Capacity => Ending::TooLarge(fail, error.missing_bytes),
            cause => Ending::Failed(fail, cause),
        };
        ending.command_at(features::CAUSES, false)
    }

    /// Opens an attempt for those who watch its job.
    fn progress(&self, lease: LeaseKey) -> Progress;

    /// Fetches an input of the job, or an image that its checkpoint names.
    ///
    /// # Errors
    /// The cause, if no reachable node provides it.
    fn fetch_image(&self, lease: LeaseKey, digest: Digest) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Whether every node confirms that it does not have an input, so that waiting would not help.
    fn is_lost(&self, _lease: LeaseKey, _digest: Digest) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Sends a checkpoint to another node, and returns which; `None` if it is lost.
    fn send_checkpoint<'a>(&'a self, checkpoint: &'a Checkpoint) -> BoxFuture<'a, Option<NodeId>>;

    /// Finds the job's newest checkpoint from which an engine of `class` can continue `order`.
    fn find_checkpoint<'a>(
        &'a self,
        lease: LeaseKey,
        class: &'a str,
        order: Digest,
    ) -> BoxFuture<'a, Option<Checkpoint>>;

    /// Holds a checkpoint on this node, if other nodes can fetch it from here.
    fn hold_checkpoint(&self, _checkpoint: Checkpoint) {}

    /// Returns the first `limit` queued image jobs, if this worker may get them and can see them.
    fn queued(&self, _limit: usize) -> Vec<Submit> {
        Vec::new()
    }

    /// Names the jobs that have left this worker, and whose outcomes it will ask for.
    fn follow(&self, _jobs: &BTreeSet<JobId>) {}

    /// Takes the times of an attempt that produced images, if the worker's metrics are elsewhere.
    fn record_times(&self, _times: AttemptTimes) {}

    /// Returns the times that this node took to accept requests, if it accepts any.
    fn accept_times(&self) -> Option<&AcceptTimes> {
        None
    }
}
