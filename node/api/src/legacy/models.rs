//! The released methods of `Gateway` for models and images. Each calls its service.

use crate::{EdgesRequest, Gateway, LoraUpload, RequestContext};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::Drawer;
use atelier_state::pools::Protocol;
use atelier_state::{Digest, Job};
use atelier_workflow::Manifest;
use bytes::Bytes;
use futures_util::Stream;
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Status;

#[doc(hidden)]
impl Gateway {
    pub async fn read_artifact(
        &self,
        context: &RequestContext,
        digest: &str,
    ) -> Result<Bytes, Status> {
        self.results.read_artifact(context, digest).await
    }

    pub async fn artifact_bytes(&self, digest: &str) -> u64 {
        self.results.artifact_bytes(digest).await
    }

    pub async fn manifest_of(&self, job: &Job) -> Result<Arc<Manifest>, Status> {
        self.results.manifest_of(job).await
    }

    pub async fn read_workflow_request(
        &self,
        context: &RequestContext,
        workflow: &wire::Workflow,
    ) -> Result<Bytes, Status> {
        self.results.read_workflow_request(context, workflow).await
    }

    pub fn has_options(&self) -> bool {
        self.models.has_options()
    }

    pub fn takes_any_size(&self, tenant: &str, key: &str) -> bool {
        self.models.takes_any_size(tenant, key)
    }

    pub fn default_noise(&self) -> &'static str {
        self.models.default_noise()
    }

    pub fn sampling_dropped(
        requested: &wire::TextToImage,
        job: &wire::TextToImage,
    ) -> Option<wire::Warning> {
        crate::services::Models::sampling_dropped(requested, job)
    }

    pub fn served_models(&self) -> Vec<String> {
        self.models.served_models()
    }

    pub async fn read_models(&self, context: &RequestContext) -> Result<wire::ModelsReply, Status> {
        self.models.read_models(context).await
    }

    pub async fn read_features(&self) -> u32 {
        self.models.read_features().await
    }

    pub async fn model_defaults(&self) -> Drawer {
        self.models.model_defaults().await
    }

    pub fn newest_model(&self) -> String {
        self.models.newest_model()
    }

    pub fn active_model(&self) -> String {
        self.models.active_model()
    }

    pub fn model_name(&self) -> String {
        self.models.model_name()
    }

    pub fn version_names(&self) -> BTreeMap<String, String> {
        self.models.version_names()
    }

    pub fn model_names(&self) -> Vec<String> {
        self.models.model_names()
    }

    pub fn model_names_for(&self, tenant: &str) -> Vec<String> {
        self.models.model_names_for(tenant)
    }

    pub fn pool_named(&self, name: &str) -> Option<Protocol> {
        self.models.pool_named(name)
    }

    pub async fn find_pool(&self, context: &RequestContext, name: &str) -> Option<Protocol> {
        self.models.find_pool(context, name).await
    }

    pub fn other_model_warning(&self, field: &str, name: &str) -> Option<wire::Warning> {
        self.models.other_model_warning(field, name)
    }

    pub fn model_of(&self, job: &wire::Job) -> String {
        self.models.model_of(job)
    }

    pub fn served_versions(&self) -> Vec<String> {
        self.models.served_versions()
    }

    pub fn served_version(&self, text: &str) -> Option<String> {
        self.models.served_version(text)
    }

    pub fn version_named(&self, text: &str) -> String {
        self.models.version_named(text)
    }

    pub fn pin_if_version(&self, text: &str) -> String {
        self.models.pin_if_version(text)
    }

    pub fn is_version_name(&self, text: &str) -> bool {
        self.models.is_version_name(text)
    }

    pub async fn start_rollout(
        &self,
        context: &RequestContext,
        request: wire::StartRolloutRequest,
    ) -> Result<wire::ModelsReply, Status> {
        self.models.start_rollout(context, request).await
    }

    pub async fn promote_rollout(
        &self,
        context: &RequestContext,
        request: wire::PromoteRolloutRequest,
    ) -> Result<wire::ModelsReply, Status> {
        self.models.promote_rollout(context, request).await
    }

    pub async fn roll_back(
        &self,
        context: &RequestContext,
        request: wire::RollBackRequest,
    ) -> Result<wire::ModelsReply, Status> {
        self.models.roll_back(context, request).await
    }

    pub async fn read_controlnets(
        &self,
        context: &RequestContext,
    ) -> Result<wire::ControlNetsReply, Status> {
        self.adapters.read_controlnets(context).await
    }

    pub fn controlnets(&self) -> wire::ControlNetsReply {
        self.adapters.controlnets()
    }

    pub async fn drawer(&self) -> Drawer {
        self.adapters.drawer().await
    }

    pub async fn read_loras(
        &self,
        context: &RequestContext,
        refresh: bool,
    ) -> Result<wire::ListLorasReply, Status> {
        self.adapters.read_loras(context, refresh).await
    }

    pub fn is_other_lora(&self, name: &str, digest: &str) -> bool {
        self.adapters.is_other_lora(name, digest)
    }

    pub async fn check_lora_upload(
        &self,
        context: &RequestContext,
        upload: LoraUpload,
        head: Bytes,
    ) -> Result<wire::LoraEntry, Status> {
        self.adapters.check_lora_upload(context, upload, head).await
    }

    pub async fn upload_lora(
        &self,
        context: &RequestContext,
        upload: LoraUpload,
        chunks: impl Stream<Item = Bytes> + Unpin,
    ) -> Result<wire::ListLorasReply, Status> {
        self.adapters.upload_lora(context, upload, chunks).await
    }

    pub async fn preview_edges(
        &self,
        context: &RequestContext,
        request: EdgesRequest,
    ) -> Result<Bytes, Status> {
        self.inputs.preview_edges(context, request).await
    }

    pub async fn store_image(
        &self,
        context: &RequestContext,
        bytes: Bytes,
    ) -> Result<(wire::Artifact, (u32, u32)), Status> {
        self.inputs.store_image(context, bytes).await
    }

    pub async fn store_whole_image(
        &self,
        context: &RequestContext,
        bytes: Bytes,
    ) -> Result<(wire::Artifact, (u32, u32)), Status> {
        self.inputs.store_whole_image(context, bytes).await
    }

    pub async fn thumbnail(&self, image: Bytes, side_max: u32) -> Result<Bytes, Status> {
        self.inputs.thumbnail(image, side_max).await
    }

    pub async fn as_png(&self, image: Bytes) -> Result<Bytes, Status> {
        self.inputs.as_png(image).await
    }

    pub async fn put_preview(&self, preview: Bytes, size: (u32, u32)) -> Option<Digest> {
        self.inputs.put_preview(preview, size).await
    }

    pub async fn put_input(
        &self,
        context: &RequestContext,
        tenant: &str,
        file_name: &str,
        content: Bytes,
    ) -> Result<wire::Input, Status> {
        self.inputs.put_input(context, tenant, file_name, content).await
    }

    pub async fn import_image(&self, file: Bytes) -> Result<wire::ImportedParameters, Status> {
        self.imports.import_image(file).await
    }

    pub async fn import_text(&self, text: String) -> Result<wire::ImportedParameters, Status> {
        self.imports.import_text(text).await
    }
}

impl crate::services::Inputs {
    /// Superseded by [`Self::put_preview_of`].
    #[doc(hidden)]
    pub async fn put_preview(&self, preview: Bytes, size: (u32, u32)) -> Option<Digest> {
        self.put_preview_of(atelier_state::JobId(0), preview, size).await
    }
}
