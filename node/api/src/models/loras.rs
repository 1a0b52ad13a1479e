//! Operations on LoRAs: those in the registry, and the files in each node's `loras/` folder.

mod resolve;

pub(crate) use resolve::LastRefresh;

use crate::error::{internal, refused};
use crate::messages::errors;
use crate::models::{excerpt, header, malformed, not_stored};
use crate::{Gateway, RequestContext, beside};
use atelier_engine::text_to_image::lora_files_from_wire;
use atelier_ports::model_store::ModelStore;
use atelier_proto::client::v1 as wire;
use atelier_state::registry::{LoraFiles, RegistryChange};
use atelier_state::{Command, NodeId, validate};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Code, Status};

/// The largest weights that can be registered. A worker reads a LoRA into memory.
const WEIGHTS_BYTES_MAX: u64 = 2 << 30;
/// The largest `adapter_config.json`.
const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// The files in the nodes' `loras/` folders by name: their size, and the nodes that have them.
type Library = BTreeMap<String, (u64, BTreeSet<NodeId>)>;

impl Gateway {
    /// Lists the LoRAs; needs no leader. With `refresh`, every node lists its folder again.
    pub async fn read_loras(
        &self,
        context: &RequestContext,
        refresh: bool,
    ) -> Result<wire::ListLorasReply, Status> {
        self.measured(context, "ListLoras", async {
            let (library, ()) = tokio::join!(self.library(refresh), self.catch_up_briefly());
            Ok(self.loras_reply(library))
        })
        .await
    }

    /// Whether a LoRA is registered with a file other than the one that a BLAKE3 digest names.
    pub fn is_other_lora(&self, name: &str, digest: &str) -> bool {
        // Metadata has the name as a prompt wrote it, without the characters that separate hashes.
        let state = self.view().state;
        let written = |(name, files): (&str, LoraFiles)| (name.replace([':', ','], ""), files);
        let (names, files): (Vec<_>, Vec<_>) = state.registry().named_loras().map(written).unzip();
        let found = atelier_engine::model_files::loras::resolve(name, &names).ok();
        found
            .zip(digest.parse().ok())
            .is_some_and(|(at, digest)| files[at].weights.digest != digest)
    }

    /// Registers or replaces a LoRA whose files were uploaded to this node.
    pub(crate) async fn register_lora(
        &self,
        context: &RequestContext,
        request: wire::AddLoraRequest,
    ) -> Result<wire::ListLorasReply, Status> {
        self.measured(context, "AddLora", async {
            let author = self.author(context, request.author)?;
            let files = lora_files_from_wire(request.files).map_err(malformed)?;
            // The registry's keys of ControlNets have a colon.
            if request.name.contains(':') {
                let reason = format!("name: expected no `:`, got {}", excerpt(&request.name));
                return Err(errors::invalid_request(reason).status(Code::InvalidArgument));
            }
            let change = RegistryChange::SetLora(request.name, Some(files));
            validate::check(&Command::registry(change.clone(), 0)).map_err(|it| refused(&it))?;
            self.check_lora_files(files).await?;
            self.prepare_registry_change(context).await?;
            self.model_store()?.replicate(files.blobs().collect()).await.map_err(not_stored)?;
            self.change_registry(context, author, "adding the LoRA", |_| Ok(Some(change.clone())))
                .await?;
            Ok(self.loras_reply(self.library(false).await))
        })
        .await
    }

    /// Unregisters a LoRA. Jobs that were accepted with it keep it.
    pub(crate) async fn unregister_lora(
        &self,
        context: &RequestContext,
        request: wire::RemoveLoraRequest,
    ) -> Result<wire::ListLorasReply, Status> {
        self.measured(context, "RemoveLora", async {
            let (author, name) = (self.author(context, request.author)?, request.name);
            self.prepare_registry_change(context).await?;
            self.change_registry(context, author, "removing the LoRA", |state| {
                match state.registry().lora(&name).is_some() {
                    true => Ok(Some(RegistryChange::SetLora(name.clone(), None))),
                    false => {
                        Err(errors::lora_not_registered(excerpt(&name)).status(Code::NotFound))
                    }
                }
            })
            .await?;
            Ok(self.loras_reply(self.library(false).await))
        })
        .await
    }

    /// Refuses files that are too large, are not on this node, or are not a LoRA.
    async fn check_lora_files(&self, files: LoraFiles) -> Result<(), Status> {
        let config_bytes = files.config.map_or(0, |config| config.bytes);
        for (bytes, max) in
            [(files.weights.bytes, WEIGHTS_BYTES_MAX), (config_bytes, CONFIG_BYTES_MAX)]
        {
            if bytes > max {
                return Err(errors::lora_too_large(bytes, max).status(Code::InvalidArgument));
            }
        }
        let head = self.uploaded_head(files).await?;
        let checked = beside(move || header::check(head.as_ref(), files.weights.bytes)).await?;
        checked.map_err(|message| message.status(Code::InvalidArgument))
    }

    /// Reads the start of the weights, if all the files are on this node.
    pub(super) async fn uploaded_head(
        &self,
        files: LoraFiles,
    ) -> Result<impl AsRef<[u8]> + Send + use<>, Status> {
        let store = self.model_store()?;
        if !store.holds(files.blobs().collect()).await {
            return Err(errors::upload_incomplete().status(Code::FailedPrecondition));
        }
        let head = store.read_head(files.weights, header::HEAD_BYTES_MAX).await;
        head.map_err(|error| internal(format!("reading the uploaded file: {error}")))
    }

    async fn library(&self, refresh: bool) -> Library {
        match &self.parts.models {
            Some(models) => models.library(refresh).await,
            None => Library::new(),
        }
    }

    fn loras_reply(&self, library: Library) -> wire::ListLorasReply {
        let mut entries = BTreeMap::new();
        for (name, (bytes, nodes)) in library {
            let nodes = nodes.into_iter().map(|node| node.0).collect();
            entries.insert(name, wire::LoraEntry { bytes, nodes, ..Default::default() });
        }
        for (name, LoraFiles { weights, .. }) in self.view().state.registry().named_loras() {
            let entry = entries.entry(name.to_owned()).or_default();
            entry.registered = true;
            (entry.digest, entry.bytes) = (weights.digest.to_string(), weights.bytes);
        }
        let loras = entries.into_iter().map(|(name, entry)| wire::LoraEntry { name, ..entry });
        wire::ListLorasReply { loras: loras.collect() }
    }
}
