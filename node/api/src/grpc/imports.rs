//! The gRPC service `atelier.client.v1.Imports`: translates each request to an operation.

use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::imports_server::Imports;
use tonic::{Request, Response, Status, Streaming};

#[tonic::async_trait]
impl Imports for Gateway {
    async fn import_parameters(
        &self,
        request: Request<Streaming<wire::ArtifactChunk>>,
    ) -> Result<Response<wire::ImportedParameters>, Status> {
        let context = self.context_of(&request);
        self.imports.import_chunks(&context, request.into_inner()).await.map(Response::new)
    }
}
