//! The gRPC service `atelier.client.v1.Regions`: translates each request to an operation.

use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::regions_server::Regions;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Regions for Gateway {
    async fn get_regions(
        &self,
        request: Request<wire::GetRegionsRequest>,
    ) -> Result<Response<wire::RegionsReply>, Status> {
        self.regions.read_regions(&self.context_of(&request)).await.map(Response::new)
    }

    async fn set_primary_region(
        &self,
        request: Request<wire::SetPrimaryRegionRequest>,
    ) -> Result<Response<wire::RegionsReply>, Status> {
        self.regions
            .set_primary(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn switch_region(
        &self,
        request: Request<wire::SwitchRegionRequest>,
    ) -> Result<Response<wire::RegionsReply>, Status> {
        let context = self.context_of(&request);
        self.regions.switch_active_region(&context, request.into_inner()).await.map(Response::new)
    }

    async fn mute(
        &self,
        request: Request<wire::MuteRequest>,
    ) -> Result<Response<wire::MuteReply>, Status> {
        self.muting.mute(&self.context_of(&request), request.into_inner()).await?;
        Ok(Response::new(wire::MuteReply {}))
    }

    async fn unmute(
        &self,
        request: Request<wire::UnmuteRequest>,
    ) -> Result<Response<wire::UnmuteReply>, Status> {
        self.muting.unmute(&self.context_of(&request)).await?;
        Ok(Response::new(wire::UnmuteReply {}))
    }

    async fn record_drill(
        &self,
        request: Request<wire::RecordDrillRequest>,
    ) -> Result<Response<wire::RegionsReply>, Status> {
        let context = self.context_of(&request);
        self.regions.record_drill_result(&context, request.into_inner()).await.map(Response::new)
    }
}
