//! Operations on jobs and artifacts.

use super::{JobEvents, Listed, WatchUntil, beside};
use crate::limits::response_budget;
use crate::{Gateway, RequestContext, convert};
use atelier_proto::client::v1 as wire;
use atelier_state::CancelCause;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use tonic::Status;

impl Gateway {
    /// Accepts one job.
    pub async fn submit_job(
        &self,
        context: &RequestContext,
        request: wire::SubmitRequest,
    ) -> Result<wire::SubmitReply, Status> {
        let result = self.measured(context, "Submit", self.do_submit(context, request)).await;
        self.count_submitted(result.as_ref().map(|reply| reply.duplicate));
        result
    }

    /// Accepts several jobs, each with its own outcome.
    pub(crate) async fn submit_jobs(
        &self,
        context: &RequestContext,
        request: wire::SubmitBatchRequest,
    ) -> Result<wire::SubmitBatchReply, Status> {
        self.measured(context, "SubmitBatch", self.do_submit_batch(context, request)).await
    }

    /// Streams a job's events.
    pub async fn watch_job(
        &self,
        context: &RequestContext,
        request: &wire::WatchRequest,
        until: WatchUntil,
    ) -> Result<JobEvents, Status> {
        self.measured(context, "Watch", self.do_watch(context, request, until)).await
    }

    /// Streams the outcomes of the jobs that a stream names.
    pub(crate) async fn await_jobs(
        &self,
        context: &RequestContext,
        requests: BoxStream<'static, Result<wire::AwaitRequest, Status>>,
    ) -> Result<BoxStream<'static, Result<wire::AwaitReply, Status>>, Status> {
        self.measured(context, "Await", async {
            Ok(self.waits(context, requests).answers().boxed())
        })
        .await
    }

    /// Reads a job.
    pub async fn read_job(&self, context: &RequestContext, id: &str) -> Result<wire::Job, Status> {
        self.measured(context, "GetJob", async {
            self.freshen(context).await?;
            self.job(context, id).await
        })
        .await
    }

    /// Reads a job from this node's state as a step of another request; it is not counted in the metrics.
    pub async fn read_job_locally(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::Job, Status> {
        context.run(self.job(context, id)).await
    }

    /// Lists the jobs that the caller may see, newest first.
    pub async fn read_jobs(
        &self,
        context: &RequestContext,
        request: wire::ListJobsRequest,
    ) -> Result<Listed<wire::ListJobsReply>, Status> {
        let list = async {
            let (state, identity) = (self.view().state, context.principal.identity.clone());
            beside(move || convert::list_jobs(&state, &identity, &request))
                .await?
                .map_err(Status::from)
        };
        self.listed(context, "ListJobs", list).await
    }

    /// Cancels a job.
    pub async fn cancel(
        &self,
        context: &RequestContext,
        id: &str,
        cause: CancelCause,
    ) -> Result<wire::Job, Status> {
        self.measured(context, "CancelJob", self.do_cancel(context, id, cause)).await
    }

    /// Submits a failed job again.
    pub async fn retry(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<wire::SubmitReply, Status> {
        self.measured(context, "RetryJob", self.do_retry_job(context, id)).await
    }

    /// Deletes finished jobs.
    pub(crate) async fn purge(
        &self,
        context: &RequestContext,
        request: wire::PurgeJobsRequest,
    ) -> Result<wire::PurgeJobsReply, Status> {
        self.measured(context, "PurgeJobs", self.do_purge_jobs(context, request)).await
    }

    /// Reads the queue's statistics.
    pub async fn read_queue(
        &self,
        context: &RequestContext,
    ) -> Result<wire::QueueStatsReply, Status> {
        self.measured(context, "QueueStats", async {
            self.freshen(context).await?;
            Ok(self.do_queue_stats(context).await)
        })
        .await
    }

    /// Streams an artifact in chunks, within the response budget.
    pub(crate) async fn download_artifact(
        &self,
        context: &RequestContext,
        digest: &str,
    ) -> Result<BoxStream<'static, Result<wire::ArtifactChunk, Status>>, Status> {
        self.measured(context, "GetArtifact", async {
            let length = self.artifact_bytes(digest).await;
            let mut share = self.room_for(length).await?;
            let bytes = self.artifact(context, digest).await?;
            response_budget::fit(&mut share, bytes.len() as u64);
            Ok(self.chunks(bytes, share).boxed())
        })
        .await
    }

    /// Reads a whole artifact. The transport reserves the response budget and records the metrics.
    pub async fn read_artifact(
        &self,
        context: &RequestContext,
        digest: &str,
    ) -> Result<Bytes, Status> {
        context.run(self.artifact(context, digest)).await
    }

    /// Stores an input image that arrives in chunks.
    pub(crate) async fn upload_artifact(
        &self,
        context: &RequestContext,
        chunks: impl Stream<Item = Result<wire::ArtifactChunk, Status>> + Unpin,
    ) -> Result<wire::Artifact, Status> {
        self.measured(context, "PutArtifact", self.do_put_artifact(context, chunks)).await
    }

    /// Stores an input image, and returns it with its width and height. The transport records the
    /// metrics.
    pub async fn store_image(
        &self,
        context: &RequestContext,
        bytes: Bytes,
    ) -> Result<(wire::Artifact, (u32, u32)), Status> {
        context.run(self.put_picture(context, bytes)).await
    }
}
