//! The gRPC service `atelier.client.v1.Pools`: translates each request to an operation.

use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::pools_server::Pools;
use tonic::{Request, Response, Status, Streaming};

#[tonic::async_trait]
impl Pools for Gateway {
    async fn list_pools(
        &self,
        request: Request<wire::ListPoolsRequest>,
    ) -> Result<Response<wire::ListPoolsReply>, Status> {
        Ok(self.respond(self.pools.read_pools(&self.context_of(&request)).await?))
    }

    async fn add_pool(
        &self,
        request: Request<wire::AddPoolRequest>,
    ) -> Result<Response<wire::Pool>, Status> {
        self.pools
            .create_pool(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn remove_pool(
        &self,
        request: Request<wire::RemovePoolRequest>,
    ) -> Result<Response<wire::RemovePoolReply>, Status> {
        self.pools.delete_pool(&self.context_of(&request), request.into_inner()).await?;
        Ok(Response::new(wire::RemovePoolReply {}))
    }

    async fn get_pool_scaling(
        &self,
        request: Request<wire::GetPoolScalingRequest>,
    ) -> Result<Response<wire::Scaling>, Status> {
        let context = self.context_of(&request);
        let signal = self.usage.pool_scaling(&request.get_ref().pool);
        self.requests.measured(&context, "GetPoolScaling", signal).await.map(Response::new)
    }

    async fn put_input(
        &self,
        request: Request<Streaming<wire::InputChunk>>,
    ) -> Result<Response<wire::Input>, Status> {
        let context = self.context_of(&request);
        self.inputs.put_input_chunks(&context, request.into_inner()).await.map(Response::new)
    }

    async fn submit_workflow(
        &self,
        request: Request<wire::SubmitWorkflowRequest>,
    ) -> Result<Response<wire::SubmitReply>, Status> {
        let context = self.context_of(&request);
        let wire::SubmitWorkflowRequest { job, pool, workflow } = request.into_inner();
        let accepted = self
            .pools
            .submit_workflow_json(&context, job.unwrap_or_default(), &pool, workflow)
            .await?;
        self.jobs.asked_alone(&accepted);
        Ok(Response::new(accepted))
    }
}
