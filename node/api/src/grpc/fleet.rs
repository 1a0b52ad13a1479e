//! The gRPC services `Fleet` and `WorkerTokens`: translates each request to an operation.

use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::fleet_server::Fleet;
use atelier_proto::client::v1::worker_tokens_server::WorkerTokens;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Fleet for Gateway {
    async fn get_scaling(
        &self,
        request: Request<wire::GetScalingRequest>,
    ) -> Result<Response<wire::Scaling>, Status> {
        self.usage.read_scaling(&self.context_of(&request)).await.map(Response::new)
    }

    async fn get_usage(
        &self,
        request: Request<wire::GetUsageRequest>,
    ) -> Result<Response<wire::GetUsageReply>, Status> {
        let listed =
            self.usage.read_usage(&self.context_of(&request), request.into_inner()).await?;
        Ok(self.respond(listed))
    }
}

#[tonic::async_trait]
impl WorkerTokens for Gateway {
    async fn get_worker_access(
        &self,
        request: Request<wire::GetWorkerAccessRequest>,
    ) -> Result<Response<wire::WorkerAccess>, Status> {
        self.access.read_worker_access(&self.context_of(&request)).await.map(Response::new)
    }
}
