//! The operation that turns an image, or its copied parameters, into a request.

use super::{ImageParameters, ReusedParameters, read, read_text, request};
use crate::RequestContext;
use crate::adapters::Adapters;
use crate::gateway::Common;
use crate::input_images::Inputs;
use crate::messages::{Message, errors};
use crate::models::Models;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::resolver::interpret::file_stem;
use atelier_prompt::options::controls_mut;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use std::sync::Arc;
use tonic::{Code, Status};

/// Reads generation parameters from images and text.
#[non_exhaustive]
pub struct Imports {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    models: Arc<Models>,
    adapters: Arc<Adapters>,
    inputs: Arc<Inputs>,
}

impl Imports {
    pub(crate) fn new(
        common: &Common,
        models: &Arc<Models>,
        adapters: &Arc<Adapters>,
        inputs: &Arc<Inputs>,
    ) -> Imports {
        Imports {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            models: models.clone(),
            adapters: adapters.clone(),
            inputs: inputs.clone(),
        }
    }

    /// Returns the request that reproduces an image file, and why it may not.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for metadata above its limits; UNAVAILABLE if the node is too busy.
    pub async fn import_image(&self, file: Bytes) -> Result<wire::ImportedParameters, Status> {
        self.import(move || read(&file)).await
    }

    /// As [`Imports::import_image`], for parameters that were copied as text.
    pub async fn import_text(&self, text: String) -> Result<wire::ImportedParameters, Status> {
        self.import(move || read_text(&text)).await
    }

    /// As [`Imports::import_image`], for a file that arrives over gRPC.
    pub(crate) async fn import_chunks(
        &self,
        context: &RequestContext,
        chunks: impl Stream<Item = Result<wire::ArtifactChunk, Status>> + Unpin,
    ) -> Result<wire::ImportedParameters, Status> {
        let operation = async {
            let data = chunks.map(|chunk| chunk.map(|chunk| chunk.data));
            let file = self.inputs.gather(data, errors::image_too_large).await?;
            let _turn = self.requests.turn().await?;
            self.import_image(file).await
        };
        self.requests.measured(context, rpc::IMPORT_PARAMETERS, operation).await
    }

    async fn import(
        &self,
        read: impl FnOnce() -> Result<ImageParameters, Message> + Send + 'static,
    ) -> Result<wire::ImportedParameters, Status> {
        let (is_guided, model) = (self.models.model_is_guided(), self.models.active_model());
        let work = move || {
            Ok(read().map(|found| {
                let pairs = ReusedParameters::of(&found.text);
                let takes_guidance = is_guided || pairs.is_guided_for(&model);
                (request::of(found, &pairs, takes_guidance), pairs)
            }))
        };
        let outcome = self.requests.beside(work).await?;
        let (mut imported, pairs) = outcome.map_err(|it| it.status(Code::InvalidArgument))?;
        if let Some(image) = &mut imported.text_to_image {
            self.name_files(image);
            imported.warnings.extend(pairs.replaced_files(&self.models, &self.adapters, ""));
        }
        Ok(imported)
    }

    /// Reduces other tools' file names to the names that the cluster would have.
    fn name_files(&self, image: &mut wire::TextToImage) {
        let state = self.replica.state();
        let registry = state.registry();
        for lora in image.loras.iter_mut().filter(|lora| registry.lora(&lora.name).is_none()) {
            lora.name = file_stem(&lora.name);
        }
        for control in controls_mut(image) {
            if !registry.controlnets().any(|(name, _)| name == control.name) {
                control.name = file_stem(&control.name);
            }
        }
    }
}
