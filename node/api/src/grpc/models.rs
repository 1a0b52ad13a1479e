//! The gRPC services `Models` and `ControlNets`: translates each request to an operation.

use super::roster_of;
use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::control_nets_server::ControlNets;
use atelier_proto::client::v1::models_server::Models;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Models for Gateway {
    async fn get_models(
        &self,
        request: Request<wire::GetModelsRequest>,
    ) -> Result<Response<wire::ModelsReply>, Status> {
        self.models
            .read_models_of(&self.context_of(&request), roster_of(&request))
            .await
            .map(Response::new)
    }

    async fn adopt_model(
        &self,
        request: Request<wire::AdoptModelRequest>,
    ) -> Result<Response<wire::ModelsReply>, Status> {
        self.models
            .adopt_version(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn begin_upload(
        &self,
        request: Request<wire::BeginUploadRequest>,
    ) -> Result<Response<wire::BeginUploadReply>, Status> {
        self.models
            .begin_file_upload(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn put_piece(
        &self,
        request: Request<wire::PutPieceRequest>,
    ) -> Result<Response<wire::PutPieceReply>, Status> {
        self.models
            .store_piece(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn add_model(
        &self,
        request: Request<wire::AddModelRequest>,
    ) -> Result<Response<wire::ModelsReply>, Status> {
        self.models
            .add_version(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn remove_model(
        &self,
        request: Request<wire::RemoveModelRequest>,
    ) -> Result<Response<wire::ModelsReply>, Status> {
        self.models
            .remove_version(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn start_rollout(
        &self,
        request: Request<wire::StartRolloutRequest>,
    ) -> Result<Response<wire::ModelsReply>, Status> {
        self.models
            .start_rollout(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn promote_rollout(
        &self,
        request: Request<wire::PromoteRolloutRequest>,
    ) -> Result<Response<wire::ModelsReply>, Status> {
        self.models
            .promote_rollout(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn roll_back(
        &self,
        request: Request<wire::RollBackRequest>,
    ) -> Result<Response<wire::ModelsReply>, Status> {
        self.models
            .roll_back(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn list_loras(
        &self,
        request: Request<wire::ListLorasRequest>,
    ) -> Result<Response<wire::ListLorasReply>, Status> {
        self.adapters
            .read_loras(&self.context_of(&request), request.get_ref().refresh)
            .await
            .map(Response::new)
    }

    async fn add_lora(
        &self,
        request: Request<wire::AddLoraRequest>,
    ) -> Result<Response<wire::ListLorasReply>, Status> {
        self.adapters
            .register_lora(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn remove_lora(
        &self,
        request: Request<wire::RemoveLoraRequest>,
    ) -> Result<Response<wire::ListLorasReply>, Status> {
        self.adapters
            .unregister_lora(&self.context_of(&request), request.into_inner())
            .await
            .map(Response::new)
    }
}

#[tonic::async_trait]
impl ControlNets for Gateway {
    async fn list_control_nets(
        &self,
        request: Request<wire::ListControlNetsRequest>,
    ) -> Result<Response<wire::ControlNetsReply>, Status> {
        self.adapters.read_controlnets(&self.context_of(&request)).await.map(Response::new)
    }

    async fn add_control_net(
        &self,
        request: Request<wire::AddControlNetRequest>,
    ) -> Result<Response<wire::ControlNetsReply>, Status> {
        let context = self.context_of(&request);
        self.adapters.register_controlnet(&context, request.into_inner()).await.map(Response::new)
    }

    async fn remove_control_net(
        &self,
        request: Request<wire::RemoveControlNetRequest>,
    ) -> Result<Response<wire::ControlNetsReply>, Status> {
        let context = self.context_of(&request);
        self.adapters.unregister_controlnet(&context, request.into_inner()).await.map(Response::new)
    }
}
