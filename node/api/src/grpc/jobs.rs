//! The gRPC service `atelier.client.v1.Jobs`: translates each request to an operation.

use super::rows::rpcs;
use crate::{Gateway, JobFilter, Listed};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::jobs_server::Jobs;
use atelier_state::JobId;
use prost::Message;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Jobs for Gateway {
    rpcs! { |self, context, request|
        get_webhook_secret(GetWebhookSecretRequest) -> WebhookSecret =
            self.webhooks.webhook_secret(context, &request.tenant);
        redeliver_webhook(RedeliverWebhookRequest) -> Job =
            self.webhooks.redeliver(context, &request.job_id);
    }

    async fn search_jobs(
        &self,
        request: Request<wire::SearchJobsRequest>,
    ) -> Result<Response<wire::ListJobsReply>, Status> {
        let (context, request) = (self.context_of(&request), request.into_inner());
        let filter = JobFilter::new(filled(&request.tenant), None, filled(&request.search));
        let list = request.list.unwrap_or_default();
        Ok(self.respond(self.jobs.search_jobs(&context, list, filter).await?))
    }

    async fn list_kept_jobs(
        &self,
        request: Request<wire::ListKeptJobsRequest>,
    ) -> Result<Response<wire::ListKeptJobsReply>, Status> {
        let (context, request) = (self.context_of(&request), request.into_inner());
        let (limit, after) = ((request.limit > 0).then_some(request.limit), filled(&request.after));
        let search = filled(&request.search);
        let page =
            self.archive.search_kept_jobs(&context, limit, after, request.purged, search).await?;
        let list = wire::ListKeptJobsReply {
            jobs: page.jobs,
            damaged: texts(&page.damaged),
            next: page.next.map(|id| id.to_string()).unwrap_or_default(),
        };
        let share = context.run(self.requests.room_for(list.encoded_len() as u64)).await?;
        Ok(self.respond(Listed { list, share }))
    }

    async fn delete_jobs(
        &self,
        request: Request<wire::DeleteJobsRequest>,
    ) -> Result<Response<wire::DeleteJobsReply>, Status> {
        let context = self.context_of(&request);
        let outcome = self.jobs.delete_jobs(&context, &request.get_ref().job_ids).await?;
        Ok(Response::new(wire::DeleteJobsReply {
            deleted: texts(&outcome.deleted),
            kept: texts(&outcome.kept),
            unfinished: texts(&outcome.unfinished),
            missing: texts(&outcome.missing),
        }))
    }
}

fn filled(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

fn texts(ids: &[JobId]) -> Vec<String> {
    ids.iter().map(JobId::to_string).collect()
}
