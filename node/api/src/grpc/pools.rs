//! The gRPC service `atelier.client.v1.Pools`: translates each request to an operation.

use super::rows::rpcs;
use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::pools_server::Pools;
use atelier_proto::rpc;
use futures_util::TryFutureExt;
use tonic::{Request, Response, Status, Streaming};

#[tonic::async_trait]
impl Pools for Gateway {
    rpcs! { |self, context, request|
        list_pools(ListPoolsRequest) -> ListPoolsReply =
            self.pools.read_pools(context);
        add_pool(AddPoolRequest) -> Pool =
            self.pools.create_pool(context, request);
        remove_pool(RemovePoolRequest) -> RemovePoolReply =
            self.pools.delete_pool(context, request).map_ok(|_| wire::RemovePoolReply {});
    }

    async fn get_pool_scaling(
        &self,
        request: Request<wire::GetPoolScalingRequest>,
    ) -> Result<Response<wire::Scaling>, Status> {
        let context = self.context_of(&request);
        let signal = self.usage.pool_scaling(&request.get_ref().pool);
        self.requests.measured(&context, rpc::GET_POOL_SCALING, signal).await.map(Response::new)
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
