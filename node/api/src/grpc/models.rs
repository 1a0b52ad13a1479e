//! The gRPC services `Models` and `ControlNets`: translates each request to an operation.

use super::roster_of;
use super::rows::rpcs;
use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::control_nets_server::ControlNets;
use atelier_proto::client::v1::models_server::Models;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Models for Gateway {
    rpcs! { |self, context, request|
        adopt_model(AdoptModelRequest) -> ModelsReply =
            self.models.adopt_version(context, request);
        begin_upload(BeginUploadRequest) -> BeginUploadReply =
            self.models.begin_file_upload(context, request);
        put_piece(PutPieceRequest) -> PutPieceReply =
            self.models.store_piece(context, request);
        add_model(AddModelRequest) -> ModelsReply =
            self.models.add_version(context, request);
        remove_model(RemoveModelRequest) -> ModelsReply =
            self.models.remove_version(context, request);
        start_rollout(StartRolloutRequest) -> ModelsReply =
            self.models.start_rollout(context, request);
        promote_rollout(PromoteRolloutRequest) -> ModelsReply =
            self.models.promote_rollout(context, request);
        roll_back(RollBackRequest) -> ModelsReply =
            self.models.roll_back(context, request);
        list_loras(ListLorasRequest) -> ListLorasReply =
            self.adapters.read_loras(context, request.refresh);
        add_lora(AddLoraRequest) -> ListLorasReply =
            self.adapters.register_lora(context, request);
        remove_lora(RemoveLoraRequest) -> ListLorasReply =
            self.adapters.unregister_lora(context, request);
    }

    async fn get_models(
        &self,
        request: Request<wire::GetModelsRequest>,
    ) -> Result<Response<wire::ModelsReply>, Status> {
        self.models
            .read_models_of(&self.context_of(&request), roster_of(&request))
            .await
            .map(Response::new)
    }
}

impl ControlNets for Gateway {
    rpcs! { |self, context, request|
        list_control_nets(ListControlNetsRequest) -> ControlNetsReply =
            self.adapters.read_controlnets(context);
        add_control_net(AddControlNetRequest) -> ControlNetsReply =
            self.adapters.register_controlnet(context, request);
        remove_control_net(RemoveControlNetRequest) -> ControlNetsReply =
            self.adapters.unregister_controlnet(context, request);
    }
}
