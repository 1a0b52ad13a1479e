//! The gRPC service `atelier.client.v1.Atelier`: translates each request to an operation.

mod auth;
mod backups;
mod fleet;
mod imports;
mod inventory;
mod jobs;
mod models;
mod pools;
mod regions;

use crate::limits::guarded_body::kept;
use crate::members::Roster;
use crate::{Gateway, JobEvents, Listed, Principal, RequestContext, Trace, WatchUntil};
use atelier_auth::{Identity, Permission};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::atelier_server::Atelier;
use atelier_proto::metadata::{STALE, WITHOUT_WORKERS};
use atelier_state::CancelCause;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use std::time::Duration;
use tonic::{Request, Response, Status, Streaming};

/// The only setting that the role `operate` may change.
const QUEUE_PAUSED: &str = "queue.paused";

#[tonic::async_trait]
impl Atelier for Gateway {
    type WatchStream = JobEvents;
    type AwaitStream = BoxStream<'static, Result<wire::AwaitReply, Status>>;
    type GetArtifactStream = BoxStream<'static, Result<wire::ArtifactChunk, Status>>;

    async fn submit(
        &self,
        request: Request<wire::SubmitRequest>,
    ) -> Result<Response<wire::SubmitReply>, Status> {
        let accepted =
            self.submissions.submit_job(&self.context_of(&request), request.into_inner()).await?;
        self.jobs.asked_alone(&accepted);
        Ok(Response::new(accepted))
    }

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<JobEvents>, Status> {
        let context = self.context_of(&request);
        self.jobs
            .watch_job(&context, request.get_ref(), WatchUntil::Leaving)
            .await
            .map(Response::new)
    }

    async fn r#await(
        &self,
        request: Request<Streaming<wire::AwaitRequest>>,
    ) -> Result<Response<Self::AwaitStream>, Status> {
        let context = self.context_of(&request);
        self.jobs.await_jobs(&context, request.into_inner().boxed()).await.map(Response::new)
    }

    async fn get_job(
        &self,
        request: Request<wire::GetJobRequest>,
    ) -> Result<Response<wire::Job>, Status> {
        self.jobs
            .read_job(&self.context_of(&request), &request.get_ref().job_id)
            .await
            .map(Response::new)
    }

    async fn list_jobs(
        &self,
        request: Request<wire::ListJobsRequest>,
    ) -> Result<Response<wire::ListJobsReply>, Status> {
        Ok(self
            .respond(self.jobs.read_jobs(&self.context_of(&request), request.into_inner()).await?))
    }

    async fn cancel_job(
        &self,
        request: Request<wire::CancelJobRequest>,
    ) -> Result<Response<wire::Job>, Status> {
        self.jobs
            .cancel(&self.context_of(&request), &request.get_ref().job_id, CancelCause::Requested)
            .await
            .map(Response::new)
    }

    async fn get_artifact(
        &self,
        request: Request<wire::GetArtifactRequest>,
    ) -> Result<Response<Self::GetArtifactStream>, Status> {
        self.results
            .get_artifact(&self.context_of(&request), &request.get_ref().digest)
            .await
            .map(Response::new)
    }

    async fn put_artifact(
        &self,
        request: Request<Streaming<wire::ArtifactChunk>>,
    ) -> Result<Response<wire::Artifact>, Status> {
        let context = self.context_of(&request);
        self.inputs.put_artifact(&context, request.into_inner()).await.map(Response::new)
    }

    async fn status(
        &self,
        request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::StatusReply>, Status> {
        self.members
            .read_status_of(&self.context_of(&request), roster_of(&request))
            .await
            .map(Response::new)
    }

    async fn list_members(
        &self,
        request: Request<wire::ListMembersRequest>,
    ) -> Result<Response<wire::ListMembersReply>, Status> {
        self.members
            .list_members(&self.context_of(&request), roster_of(&request))
            .await
            .map(Response::new)
    }

    async fn add_member(
        &self,
        request: Request<wire::AddMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        self.members
            .add_member(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn promote_member(
        &self,
        request: Request<wire::PromoteMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        self.members
            .promote_member(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn remove_member(
        &self,
        request: Request<wire::RemoveMemberRequest>,
    ) -> Result<Response<wire::RemoveMemberReply>, Status> {
        self.members.remove_member(&self.context_of(&request), request.into_inner()).await?;
        Ok(Response::new(wire::RemoveMemberReply {}))
    }

    async fn submit_batch(
        &self,
        request: Request<wire::SubmitBatchRequest>,
    ) -> Result<Response<wire::SubmitBatchReply>, Status> {
        self.submissions
            .submit_batch(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn retry_job(
        &self,
        request: Request<wire::RetryJobRequest>,
    ) -> Result<Response<wire::SubmitReply>, Status> {
        self.submissions
            .retry(&self.context_of(&request), &request.get_ref().job_id)
            .await
            .map(Response::new)
    }

    async fn keep_job(
        &self,
        request: Request<wire::KeepJobRequest>,
    ) -> Result<Response<wire::Job>, Status> {
        self.archive
            .set_keep(&self.context_of(&request), request.get_ref())
            .await
            .map(Response::new)
    }

    async fn purge_jobs(
        &self,
        request: Request<wire::PurgeJobsRequest>,
    ) -> Result<Response<wire::PurgeJobsReply>, Status> {
        self.jobs
            .purge_jobs(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn queue_stats(
        &self,
        request: Request<wire::QueueStatsRequest>,
    ) -> Result<Response<wire::QueueStatsReply>, Status> {
        self.jobs.read_queue(&self.context_of(&request)).await.map(Response::new)
    }

    async fn get_settings(
        &self,
        request: Request<wire::GetSettingsRequest>,
    ) -> Result<Response<wire::SettingsReply>, Status> {
        self.settings.read_settings(&self.context_of(&request)).await.map(Response::new)
    }

    async fn set_settings(
        &self,
        request: Request<wire::SetSettingsRequest>,
    ) -> Result<Response<wire::SettingsReply>, Status> {
        let context = self.context_of(&request);
        let wire::SetSettingsRequest { changes, lists, .. } = request.get_ref();
        if !lists.is_empty() || changes.iter().any(|change| change.key != QUEUE_PAUSED) {
            context.require(Permission::Admin)?;
        }
        self.settings.change_settings(&context, request.into_inner()).await.map(Response::new)
    }

    async fn settings_history(
        &self,
        request: Request<wire::SettingsHistoryRequest>,
    ) -> Result<Response<wire::SettingsHistoryReply>, Status> {
        Ok(self.respond(self.settings.read_settings_history(&self.context_of(&request)).await?))
    }

    async fn demote_member(
        &self,
        request: Request<wire::DemoteMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        self.members
            .demote_member(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn replace_member(
        &self,
        request: Request<wire::ReplaceMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        self.members
            .replace_member(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn set_member(
        &self,
        request: Request<wire::SetMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        let (context, request) = (self.context_of(&request), request.into_inner());
        if !request.labels_set.is_empty() || !request.labels_removed.is_empty() {
            context.require(Permission::Admin)?;
        }
        self.members.change_member(&context, request).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderReply>, Status> {
        self.members
            .transfer_leadership(&self.context_of(&request), request.get_ref().node, None)
            .await
            .map(Response::new)
    }

    async fn take_snapshot(
        &self,
        request: Request<wire::TakeSnapshotRequest>,
    ) -> Result<Response<wire::TakeSnapshotReply>, Status> {
        self.members.take_snapshot(&self.context_of(&request)).await.map(Response::new)
    }

    async fn back_up(
        &self,
        request: Request<wire::BackUpRequest>,
    ) -> Result<Response<wire::BackUpReply>, Status> {
        self.backups.back_up(&self.context_of(&request)).await.map(Response::new)
    }

    async fn place_mark(
        &self,
        request: Request<wire::PlaceMarkRequest>,
    ) -> Result<Response<wire::PlaceMarkReply>, Status> {
        self.members.place_mark(&self.context_of(&request)).await.map(Response::new)
    }

    async fn digest_at(
        &self,
        request: Request<wire::DigestAtRequest>,
    ) -> Result<Response<wire::DigestAtReply>, Status> {
        self.members
            .digest_at(&self.context_of(&request), request.get_ref().log_index)
            .await
            .map(Response::new)
    }

    async fn trail(
        &self,
        request: Request<wire::TrailRequest>,
    ) -> Result<Response<wire::TrailReply>, Status> {
        Ok(self.respond(
            self.settings
                .read_audit_log(&self.context_of(&request), request.get_ref().limit)
                .await?,
        ))
    }

    async fn examine(
        &self,
        request: Request<wire::ExamineRequest>,
    ) -> Result<Response<wire::ExamineReply>, Status> {
        self.diagnostics
            .examine(&self.context_of(&request), *request.get_ref())
            .await
            .map(Response::new)
    }
}

impl Gateway {
    /// Wraps a list so that it counts against the response budget until the client has read it.
    fn respond<T>(&self, listed: Listed<T>) -> Response<T> {
        kept(listed.list, listed.share, self.requests.reading.clone(), self.parts.clock.clone())
    }

    fn context_of<T>(&self, request: &Request<T>) -> RequestContext {
        let mut context = context_of(request);
        context.principal.identity =
            self.parts.authenticator.or_unchecked(request.extensions().get());
        context
    }
}

/// Builds the context from a request's connection and metadata, for a caller without access.
pub(crate) fn context_of<T>(request: &Request<T>) -> RequestContext {
    let metadata = request.metadata();
    // The access layer has refused an idempotency key that is not UTF-8.
    let text =
        |key: &str| metadata.get(key).and_then(|value| str::from_utf8(value.as_bytes()).ok());
    // A structured header puts strings in quotes.
    let unquoted = |key: &str| text(key).unwrap_or_default().trim_matches('"').to_owned();
    let address = request
        .remote_addr()
        .map(|it| std::net::SocketAddr::new(it.ip().to_canonical(), it.port()).to_string());
    let state = text("tracestate").filter(|it| it.is_ascii()).unwrap_or_default().to_owned();
    let context = RequestContext {
        trace: Trace { parent: unquoted("traceparent"), state },
        allows_stale: metadata.contains_key(STALE),
        idempotency_key: unquoted("idempotency-key"),
        ..RequestContext::new(Principal::current(address, Identity::default()))
    };
    match text("grpc-timeout").and_then(timeout_of) {
        Some(timeout) => context.with_timeout(timeout),
        None => context,
    }
}

fn roster_of<T>(request: &Request<T>) -> Roster {
    if request.metadata().contains_key(WITHOUT_WORKERS) { Roster::Permanent } else { Roster::All }
}

/// Reads a `grpc-timeout`: up to eight digits and a unit.
pub(crate) fn timeout_of(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3_600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}
