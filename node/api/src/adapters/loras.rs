//! Operations on LoRAs: those in the registry, and the files in each node's `loras/` folder.

mod resolve;
mod trigger_words;
mod upload;
mod word_cache;

pub(crate) use resolve::LastRefresh;
pub use upload::LoraUpload;
pub(crate) use upload::UploadSlots;
pub(crate) use word_cache::WordCache;

use super::{Adapters, Added, refusal};
use crate::error::{internal, refused};
use crate::messages::errors;
use crate::models::{excerpt, malformed, not_stored};
use crate::{RequestContext, beside};
use atelier_adapters::{HEAD_BYTES_MAX, check_lora};
use atelier_artifacts::models::LoraLocation;
use atelier_auth::Identity;
use atelier_engine::text_to_image::lora_files_from_wire;
use atelier_ports::model_store::ModelStore;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::pools::EVERY_TENANT;
use atelier_state::registry::{LoraFiles, RegistryChange, StorageFaultKind};
use atelier_state::{Command, NodeId, State, validate};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Code, Status};

/// The largest weights that can be registered. A worker reads a LoRA into memory.
const WEIGHTS_BYTES_MAX: u64 = 2 << 30;
/// The largest `adapter_config.json`.
const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// The files in the nodes' `loras/` folders by name: their size, and the nodes that have them.
type Library = BTreeMap<String, (u64, BTreeSet<NodeId>)>;

/// How a LoRA whose files are on this node is added.
#[derive(Clone, Copy)]
struct Adding {
    /// Whether other files that are registered under the name are replaced.
    replace: bool,
    /// How often the copy on another node is waited for.
    copy_attempts: u32,
}

impl Adapters {
    /// Lists the caller's LoRAs; needs no leader. With `refresh`, every node lists its folder again.
    pub async fn read_loras(
        &self,
        context: &RequestContext,
        refresh: bool,
    ) -> Result<wire::ListLorasReply, Status> {
        let operation = async {
            let (library, ()) =
                tokio::join!(self.library(refresh), self.replica.catch_up_briefly());
            let mut reply = self.loras_reply(library, refresh).await;
            reply.loras.retain(|lora| self.shows_lora(&context.principal.identity, &lora.name));
            Ok(reply)
        };
        self.requests.measured(context, rpc::LIST_LORAS, operation).await
    }

    /// Whether a caller may know of a LoRA.
    pub fn shows_lora(&self, identity: &Identity, name: &str) -> bool {
        let state = self.replica.state();
        identity.confined_to().is_none_or(|tenant| state.settings().lora_admits(name, tenant))
    }

    /// Whether a public LoRA is registered with a file other than the one that a BLAKE3 digest names.
    pub fn is_other_lora(&self, name: &str, digest: &str) -> bool {
        // Metadata has the name as a prompt wrote it, without the characters that separate hashes.
        let state = self.replica.state();
        let written = |(name, files): (&str, LoraFiles)| (name.replace([':', ','], ""), files);
        let all = state.registry().named_loras();
        let public = all.filter(|(name, _)| state.settings().lora_admits(name, EVERY_TENANT));
        let (names, files): (Vec<_>, Vec<_>) = public.map(written).unzip();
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
        let adding = Adding { replace: true, copy_attempts: 1 };
        self.requests
            .measured(context, rpc::ADD_LORA, self.add_lora_files(context, request, adding))
            .await
    }

    async fn add_lora_files(
        &self,
        context: &RequestContext,
        request: wire::AddLoraRequest,
        Adding { replace, mut copy_attempts }: Adding,
    ) -> Result<wire::ListLorasReply, Status> {
        let (author, name) = (self.replica.author(context, request.author)?, request.name);
        let files = lora_files_from_wire(request.files).map_err(malformed)?;
        check_lora_name(&name)?;
        self.models.prepare_registry_change(context).await?;
        self.check_lora_files(files).await?;
        let decide = |state: &State| match state.registry().lora(&name) {
            Some(known) if known != files && !replace => Err(upload::name_taken(&name)),
            _ => Ok(Some(RegistryChange::SetLora(name.clone(), Some(files)))),
        };
        decide(&self.replica.state())?;
        while let Err(error) = self.models.model_store()?.replicate(files.blobs().collect()).await {
            copy_attempts -= 1;
            if copy_attempts == 0 || error.kind == StorageFaultKind::Disk {
                return Err(not_stored(error));
            }
        }
        self.models.change_registry(context, author, "adding the LoRA", decide).await?;
        Ok(self.loras_reply(self.library(false).await, false).await)
    }

    /// Unregisters a LoRA. Jobs that were accepted with it keep it.
    pub(crate) async fn unregister_lora(
        &self,
        context: &RequestContext,
        request: wire::RemoveLoraRequest,
    ) -> Result<wire::ListLorasReply, Status> {
        let operation = async {
            let (author, name) = (self.replica.author(context, request.author)?, request.name);
            self.models.prepare_registry_change(context).await?;
            self.models
                .change_registry(context, author, "removing the LoRA", |state| {
                    match state.registry().lora(&name).is_some() {
                        true => Ok(Some(RegistryChange::SetLora(name.clone(), None))),
                        false => {
                            Err(errors::lora_not_registered(excerpt(&name)).status(Code::NotFound))
                        }
                    }
                })
                .await?;
            Ok(self.loras_reply(self.library(false).await, false).await)
        };
        self.requests.measured(context, rpc::REMOVE_LORA, operation).await
    }

    /// Refuses files that are too large, are not on this node, or are not a LoRA that a job can use.
    async fn check_lora_files(&self, files: LoraFiles) -> Result<(), Status> {
        check_lora_size(files.weights.bytes, files.config.map_or(0, |config| config.bytes))?;
        let head = self.uploaded_head(files).await?;
        let config = match files.config {
            Some(weights) => Some(self.uploaded_head(LoraFiles { weights, config: None }).await?),
            None => None,
        };
        let config = config.map(|config| config.as_ref().to_vec());
        self.check_lora_head(head, files.weights.bytes, config).await
    }

    /// Refuses a file of `file_bytes` that no job can use, by its first bytes and PEFT configuration.
    async fn check_lora_head(
        &self,
        head: impl AsRef<[u8]> + Send + 'static,
        file_bytes: u64,
        config: Option<Vec<u8>>,
    ) -> Result<(), Status> {
        let check = move || check_lora(head.as_ref(), file_bytes, config.as_deref());
        let lora = beside(check).await?.map_err(|fault| refusal(Added::Lora, fault))?;
        self.check_fit(Added::Lora, |model| lora.fit(Some(model))).await?;
        if lora.is_extended() { self.require_newer_kinds() } else { Ok(()) }
    }

    /// Reads the start of the weights, if all the files are on this node.
    pub(super) async fn uploaded_head(
        &self,
        files: LoraFiles,
    ) -> Result<impl AsRef<[u8]> + Send + use<>, Status> {
        let store = self.models.model_store()?;
        if !store.holds(files.blobs().collect()).await {
            return Err(errors::upload_incomplete().status(Code::FailedPrecondition));
        }
        let head = store.read_head(files.weights, HEAD_BYTES_MAX).await;
        head.map_err(|error| internal(format!("reading the uploaded file: {error}")))
    }

    async fn library(&self, refresh: bool) -> Library {
        match &self.store {
            Some(models) => models.library(refresh).await,
            None => Library::new(),
        }
    }

    async fn loras_reply(&self, library: Library, refresh: bool) -> wire::ListLorasReply {
        let (mut entries, mut locations) = (BTreeMap::new(), BTreeMap::new());
        for (name, (bytes, holders)) in library {
            let nodes = holders.iter().map(|node| node.0).collect();
            entries.insert(name.clone(), wire::LoraEntry { bytes, nodes, ..Default::default() });
            locations.insert(name.clone(), LoraLocation::Folder(name, holders));
        }
        for (name, LoraFiles { weights, .. }) in self.replica.state().registry().named_loras() {
            let entry = entries.entry(name.to_owned()).or_default();
            entry.registered = true;
            (entry.digest, entry.bytes) = (weights.digest.to_string(), weights.bytes);
            locations.insert(name.to_owned(), LoraLocation::Stored(weights));
        }
        let mut words = self.trigger_words(locations, refresh).await;
        let loras = entries.into_iter().map(|(name, entry)| {
            let trigger_words = words.remove(&name).unwrap_or_default();
            wire::LoraEntry { name, trigger_words, ..entry }
        });
        wire::ListLorasReply { loras: loras.collect() }
    }
}

fn check_lora_name(name: &str) -> Result<(), Status> {
    // The registry's keys of ControlNets have a colon.
    if name.contains(':') {
        let reason = format!("name: expected no `:`, got {}", excerpt(name));
        return Err(errors::invalid_request(reason).status(Code::InvalidArgument));
    }
    let change = RegistryChange::SetLora(name.to_owned(), None);
    validate::check(&Command::registry(change, 0)).map_err(|it| refused(&it))
}

fn check_lora_size(weights_bytes: u64, config_bytes: u64) -> Result<(), Status> {
    for (bytes, max) in [(weights_bytes, WEIGHTS_BYTES_MAX), (config_bytes, CONFIG_BYTES_MAX)] {
        if bytes > max {
            return Err(errors::lora_too_large(bytes, max).status(Code::InvalidArgument));
        }
    }
    Ok(())
}
