//! Operations on ControlNets. Their files are stored as those of LoRAs are.

mod capacity;

use super::{Adapters, Added, refusal};
use crate::error::refused;
use crate::messages::errors;
use crate::models::{excerpt, malformed, not_stored};
use crate::replica::level_needed;
use crate::{RequestContext, beside};
use atelier_adapters::controlnet::ControlNet;
use atelier_adapters::{Model, check_controlnet};
use atelier_engine::model_files::loras::resolve;
use atelier_engine::text_to_image::{blob_from_wire, blob_to_wire};
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::registry::{Blob, LoraFiles, RegistryChange};
use atelier_state::{Command, State, features, validate};
use tonic::{Code, Status};

/// The largest file that can be registered. The largest published one has 13.4 GB in F32.
const FILE_BYTES_MAX: u64 = 16 << 30;

impl Adapters {
    /// Lists the ControlNets; needs no leader.
    pub async fn read_controlnets(
        &self,
        context: &RequestContext,
    ) -> Result<wire::ControlNetsReply, Status> {
        let operation = async {
            self.replica.catch_up_briefly().await;
            Ok(self.controlnets())
        };
        self.requests.measured(context, rpc::LIST_CONTROL_NETS, operation).await
    }

    /// Lists the ControlNets of this node's view.
    pub fn controlnets(&self) -> wire::ControlNetsReply {
        let entry = |(name, file): (&str, Blob)| wire::ControlNetEntry {
            name: name.to_owned(),
            file: Some(blob_to_wire(file)),
        };
        let controlnets = self.replica.state().registry().controlnets().map(entry).collect();
        wire::ControlNetsReply { controlnets }
    }

    /// Registers or replaces a ControlNet whose file was uploaded to this node.
    pub(crate) async fn register_controlnet(
        &self,
        context: &RequestContext,
        request: wire::AddControlNetRequest,
    ) -> Result<wire::ControlNetsReply, Status> {
        let operation = async {
            let author = self.replica.author(context, request.author)?;
            let file = blob_from_wire(request.file).map_err(malformed)?;
            let change = RegistryChange::set_controlnet(&request.name, Some(file));
            validate::check(&Command::registry(change.clone(), 0)).map_err(|it| refused(&it))?;
            let net = self.check_controlnet_file(file).await?;
            self.models.prepare_registry_change(context).await?;
            level_needed(&self.replica.state(), features::JOB_OPTIONS, errors::options_need_level)?;
            let fit = |model: &Model| net.fit(model.dimensions(), true).map(drop);
            self.check_fit(Added::ControlNet, fit).await?;
            if net.is_gguf() {
                self.require_newer_kinds()?;
            }
            self.models.model_store()?.replicate([file].into()).await.map_err(not_stored)?;
            let what = "adding the ControlNet";
            self.models
                .change_registry(context, author, what, |_| Ok(Some(change.clone())))
                .await?;
            Ok(self.controlnets())
        };
        self.requests.measured(context, rpc::ADD_CONTROL_NET, operation).await
    }

    /// Unregisters a ControlNet. Jobs that were accepted with it keep it.
    pub(crate) async fn unregister_controlnet(
        &self,
        context: &RequestContext,
        request: wire::RemoveControlNetRequest,
    ) -> Result<wire::ControlNetsReply, Status> {
        let operation = async {
            let (author, name) = (self.replica.author(context, request.author)?, request.name);
            self.models.prepare_registry_change(context).await?;
            self.models
                .change_registry(context, author, "removing the ControlNet", |state| {
                    match state.registry().controlnets().any(|(known, _)| known == name) {
                        true => Ok(Some(RegistryChange::set_controlnet(&name, None))),
                        false => Err(unknown(state, &name).status(Code::NotFound)),
                    }
                })
                .await?;
            Ok(self.controlnets())
        };
        self.requests.measured(context, rpc::REMOVE_CONTROL_NET, operation).await
    }

    /// Sets the files of a job's ControlNets, replacing any that the client sent.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for an unknown name, FAILED_PRECONDITION if no worker has the memory.
    pub(crate) async fn resolve_controlnets(
        &self,
        state: &State,
        image: &mut wire::TextToImage,
    ) -> Result<(), Status> {
        let mut files = Vec::new();
        for control in options::controls_mut(image) {
            let file = find(state, &control.name)?;
            files.extend((!files.contains(&file)).then_some(file));
            control.file = Some(blob_to_wire(file));
        }
        if files.is_empty() { Ok(()) } else { self.check_capacity(&files).await }
    }

    /// Checks a file that is on this node, as far as that needs no model.
    async fn check_controlnet_file(&self, file: Blob) -> Result<ControlNet, Status> {
        if file.bytes > FILE_BYTES_MAX {
            let message = errors::controlnet_too_large(file.bytes, FILE_BYTES_MAX);
            return Err(message.status(Code::InvalidArgument));
        }
        let head = self.uploaded_head(LoraFiles { weights: file, config: None }).await?;
        let checked = beside(move || check_controlnet(head.as_ref(), file.bytes)).await?;
        checked.map_err(|fault| refusal(Added::ControlNet, fault))
    }
}

fn find(state: &State, name: &str) -> Result<Blob, Status> {
    let (names, files): (Vec<_>, Vec<_>) = state.registry().controlnets().unzip();
    let found = resolve(name, &names).map(|at| files[at]);
    found.map_err(|_| unknown(state, name).status(Code::InvalidArgument))
}

fn unknown(state: &State, name: &str) -> crate::messages::Message {
    let names: Vec<_> = state.registry().controlnets().map(|(name, _)| name).take(32).collect();
    match names.is_empty() {
        true => errors::controlnet_none_added(excerpt(name)),
        false => errors::controlnet_unknown(excerpt(name), names.join(", ")),
    }
}
