//! An ephemeral worker's implementation of the worker loop's ports.

use super::connection::{Client, within};
use super::remote::{Call, Remote, until};
use super::session::LIST_MAX;
use atelier_artifacts::checkpoints::Checkpoint;
use atelier_artifacts::{KeepError, Kept};
use atelier_cluster::proposer::ProposeFailure;
use atelier_cluster::worker::{LeaseKey, LeaseLink, Link, Progress, Signs};
use atelier_codec::{command_to_proto, reply_from_proto};
use atelier_ports::Purpose;
use atelier_proto::peer::v1 as pb;
use atelier_state::part::Part;
use atelier_state::pools::PoolChange;
use atelier_state::registry::{RegistryChange, RolloutStep};
use atelier_state::{Command, Digest, JobId, LogIndex, NodeId, Reply};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryFutureExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;
use tonic::Code;

/// A little longer than a node holds a command while there is no leader. The callers repeat it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
const REPORT: Call = Call { purpose: Purpose::Control, timeout: REPORT_TIMEOUT, tries: u32::MAX };

impl Remote {
    async fn report(&self, command: Command) -> Result<(LogIndex, Reply), ProposeFailure> {
        let unstored = || ProposeFailure::Refused("its images have no receipts".to_owned());
        let receipts = self.receipts_for(&command).ok_or_else(unstored)?;
        let request = pb::ReportRequest { command: Some(command_to_proto(&command)), receipts };
        let report = |mut client: Client| {
            let request = request.clone();
            async move { client.report(request).await }
        };
        let reported = within(&*self.clock, 2 * REPORT_TIMEOUT, self.call(REPORT, report)).await;
        let reply = reported.map_err(|status| match status.code() {
            Code::InvalidArgument | Code::PermissionDenied => {
                ProposeFailure::Refused(status.message().to_owned())
            }
            _ => ProposeFailure::Unknown(status.message().to_owned()),
        })?;
        let pb::ReportReply { log_index, reply, part } = reply.into_inner();
        if let Some(Err(end)) = part.map(|part| self.receive(part)) {
            self.end_with(end);
        }
        let reply = reply_from_proto(reply.unwrap_or_default());
        Ok((LogIndex(log_index), reply.map_err(|it| ProposeFailure::Unknown(it.to_string()))?))
    }

    fn receipts_for(&self, command: &Command) -> Option<Vec<Bytes>> {
        match command {
            Command::Metered(_, command) => self.receipts_for(command),
            Command::Complete(it) => self.receipts_of(Some((it.job, it.token)), &it.artifacts),
            Command::ChangePools(change) => match &**change {
                PoolChange::ReportCatalog(_, catalog) => self.receipts_of(None, [catalog]),
                _ => Some(Vec::new()),
            },
            Command::ChangeRegistry(it) => match &it.change {
                RegistryChange::Advance(_, RolloutStep::Probed(_, _, run)) => {
                    self.receipts_of(None, run.images.iter().map(|(image, _)| image))
                }
                _ => Some(Vec::new()),
            },
            _ => Some(Vec::new()),
        }
    }
}

impl Link for Remote {
    fn part(&self, _asked: &[JobId]) -> Arc<Part> {
        self.part.borrow().clone()
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        WatchStream::from_changes(self.part.subscribe()).map(drop).boxed()
    }

    fn is_member(&self) -> bool {
        self.part.borrow().node.is_some()
    }

    fn is_current(&self) -> bool {
        self.attached.borrow().is_some()
    }

    fn propose(
        &self,
        command: Command,
    ) -> BoxFuture<'_, Result<(LogIndex, Reply), ProposeFailure>> {
        Box::pin(self.report(command))
    }

    fn applied(&self, index: LogIndex) -> BoxFuture<'_, ()> {
        Box::pin(until(&self.part, move |part| (part.applied >= index).then_some(())))
    }

    fn store_image(
        &self,
        lease: Option<LeaseKey>,
        data: Bytes,
    ) -> BoxFuture<'_, Result<Kept, KeepError>> {
        Box::pin(self.put_image(lease, data))
    }
}

impl LeaseLink for Remote {
    /// The session sends them, also after `end`: the worker must stay attached to leave.
    fn heartbeats(
        &self,
        signs: watch::Receiver<Signs>,
        _end: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        self.signs.send_replace(Some(signs));
        Box::pin(std::future::ready(()))
    }

    fn progress(&self, lease: LeaseKey) -> Progress {
        let steps = self.steps.clone();
        Box::new(move |step| {
            steps.newest.lock().insert(lease, step);
            steps.added.notify_one();
        })
    }

    fn fetch_image(&self, lease: LeaseKey, digest: Digest) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(self.get_image(lease, digest).map_err(|status| status.message().to_owned()))
    }

    fn is_lost(&self, lease: LeaseKey, digest: Digest) -> BoxFuture<'_, bool> {
        let image = self.get_image(lease, digest);
        Box::pin(async { image.await.is_err_and(|status| status.code() == Code::NotFound) })
    }

    fn send_checkpoint<'a>(&'a self, checkpoint: &'a Checkpoint) -> BoxFuture<'a, Option<NodeId>> {
        Box::pin(self.save_checkpoint(checkpoint))
    }

    fn find_checkpoint<'a>(
        &'a self,
        lease: LeaseKey,
        class: &'a str,
        order: Digest,
    ) -> BoxFuture<'a, Option<Checkpoint>> {
        Box::pin(self.load_checkpoint(lease, class, order))
    }

    fn follow(&self, jobs: &BTreeSet<JobId>) {
        self.followed.lock().clone_from(jobs);
    }

    fn record_times(&self, times: pb::AttemptTimes) {
        let mut finished = self.finished.lock();
        if finished.len() < LIST_MAX {
            finished.push(times);
        }
    }
}
