//! The gRPC service `atelier.client.v1.Atelier`: translates each request to an operation.

mod auth;
mod backups;
mod erasures;
mod fleet;
mod imports;
mod inventory;
mod jobs;
mod models;
mod pools;
mod regions;
mod rows;

use crate::limits::guarded_body::kept;
use crate::members::Roster;
use crate::{Gateway, JobEvents, Listed, Principal, RequestContext, Trace, WatchUntil};
use atelier_auth::{Identity, Permission};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::atelier_server::Atelier;
use atelier_proto::metadata::{STALE, WITH_EVENTS, WITHOUT_DIGEST, WITHOUT_WORKERS};
use atelier_state::CancelCause;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryFutureExt};
use rows::rpcs;
use std::time::Duration;
use tonic::{Request, Response, Status, Streaming};

/// The only setting that the role `operate` may change.
const QUEUE_PAUSED: &str = "queue.paused";

#[tonic::async_trait]
impl Atelier for Gateway {
    type WatchStream = JobEvents;
    type AwaitStream = BoxStream<'static, Result<wire::AwaitReply, Status>>;
    type GetArtifactStream = BoxStream<'static, Result<wire::ArtifactChunk, Status>>;

    rpcs! { |self, context, request|
        get_job(GetJobRequest) -> Job =
            self.jobs.read_job(context, &request.job_id);
        list_jobs(ListJobsRequest) -> ListJobsReply =
            self.jobs.read_jobs(context, request);
        cancel_job(CancelJobRequest) -> Job =
            self.jobs.cancel(context, &request.job_id, CancelCause::Requested);
        add_member(AddMemberRequest) -> Member =
            self.members.add_member(context, request);
        promote_member(PromoteMemberRequest) -> Member =
            self.members.promote_member(context, request);
        remove_member(RemoveMemberRequest) -> RemoveMemberReply =
            self.members.remove_member(context, request).map_ok(|()| wire::RemoveMemberReply {});
        submit_batch(SubmitBatchRequest) -> SubmitBatchReply =
            self.submissions.submit_batch(context, request);
        retry_job(RetryJobRequest) -> SubmitReply =
            self.submissions.retry(context, &request.job_id);
        keep_job(KeepJobRequest) -> Job =
            self.archive.set_keep(context, &request);
        purge_jobs(PurgeJobsRequest) -> PurgeJobsReply =
            self.jobs.purge_jobs(context, request);
        queue_stats(QueueStatsRequest) -> QueueStatsReply =
            self.jobs.read_queue(context);
        get_settings(GetSettingsRequest) -> SettingsReply =
            self.settings.read_settings(context);
        settings_history(SettingsHistoryRequest) -> SettingsHistoryReply =
            self.settings.read_settings_history(context);
        demote_member(DemoteMemberRequest) -> Member =
            self.members.demote_member(context, request);
        replace_member(ReplaceMemberRequest) -> Member =
            self.members.replace_member(context, request);
        transfer_leader(TransferLeaderRequest) -> TransferLeaderReply =
            self.members.transfer_leadership(context, request.node, None);
        take_snapshot(TakeSnapshotRequest) -> TakeSnapshotReply =
            self.members.take_snapshot(context);
        back_up(BackUpRequest) -> BackUpReply =
            self.backups.back_up(context);
        place_mark(PlaceMarkRequest) -> PlaceMarkReply =
            self.members.place_mark(context);
        digest_at(DigestAtRequest) -> DigestAtReply =
            self.members.digest_at(context, request.log_index);
        trail(TrailRequest) -> TrailReply =
            self.settings.read_audit_log(context, request.limit);
        examine(ExamineRequest) -> ExamineReply =
            self.diagnostics.examine(context, request);
    }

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
        let context = self.context_of(&request);
        let wants_digest = !request.metadata().contains_key(WITHOUT_DIGEST);
        let mut status =
            self.members.read_status_of(&context, roster_of(&request), wants_digest).await?;
        if request.metadata().contains_key(WITH_EVENTS) {
            self.members.add_events(&mut status);
        }
        Ok(Response::new(status))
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
