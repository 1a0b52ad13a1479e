//! The gRPC service `atelier.client.v1.Inventory`: translates each request to an operation.

use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::inventory_server::Inventory;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Inventory for Gateway {
    async fn get_inventory(
        &self,
        request: Request<wire::GetInventoryRequest>,
    ) -> Result<Response<wire::InventoryReport>, Status> {
        let context = self.context_of(&request);
        self.inventory.read_inventory(&context, request.into_inner()).await.map(Response::new)
    }
}
