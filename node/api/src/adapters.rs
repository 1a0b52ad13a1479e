//! LoRAs and ControlNets. An upload is checked against the cluster's models, with the engine's own code.

mod controlnets;
pub(crate) mod loras;

use crate::beside;
use crate::gateway::Common;
use crate::messages::{Message, errors};
use crate::models::Models;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use atelier_adapters::lora::Component;
use atelier_adapters::{Fault, HEAD_BYTES_MAX, Header, Model, json};
use atelier_ports::{Clock, Entropy};
use atelier_proto::peer::v1::Drawer;
use atelier_state::features;
use atelier_state::registry::Manifest;
use std::sync::Arc;
use tonic::{Code, Status};

const WEIGHTS_ENDINGS: [&str; 3] = [".safetensors", ".sft", ".gguf"];

/// What a file was added as.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Added {
    Lora,
    ControlNet,
}

/// Manages LoRAs and ControlNets.
#[non_exhaustive]
pub struct Adapters {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    models: Arc<Models>,
    store: Option<Arc<atelier_artifacts::models::Models>>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    last_lora_refresh: loras::LastRefresh,
    lora_uploads: loras::UploadSlots,
    lora_words: loras::WordCache,
}

impl Adapters {
    pub(crate) fn new(common: &Common, models: &Arc<Models>) -> Arc<Adapters> {
        Arc::new(Adapters {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            models: models.clone(),
            store: common.parts.models.clone(),
            clock: common.parts.clock.clone(),
            entropy: common.parts.entropy.clone(),
            last_lora_refresh: Default::default(),
            lora_uploads: Default::default(),
            lora_words: Default::default(),
        })
    }

    /// Refuses a file that fits neither the active model nor another registered version.
    ///
    /// While this node does not have the active model's files, the engine alone checks the fit.
    async fn check_fit(
        &self,
        added: Added,
        fit: impl Fn(&Model) -> Result<(), Fault>,
    ) -> Result<(), Status> {
        let state = self.replica.state();
        let Some(active) = state.registry().active_version() else { return Ok(()) };
        let Some(model) = self.shapes(&active.manifest).await else { return Ok(()) };
        let Err(fault) = fit(&model) else { return Ok(()) };
        for version in &state.registry().versions {
            if version.manifest.id() != active.manifest.id()
                && self.shapes(&version.manifest).await.is_some_and(|model| fit(&model).is_ok())
            {
                return Ok(());
            }
        }
        Err(refusal(added, fault))
    }

    /// Refuses the newer kinds of files until every node can use them.
    fn require_newer_kinds(&self) -> Result<(), Status> {
        level_needed(&self.replica.state(), features::FRAMING, errors::adapter_needs_level)
    }

    /// Reads the shapes of a version's tensors from the headers of its files.
    async fn shapes(&self, manifest: &Manifest) -> Option<Model> {
        let (store, mut headers) = (self.models.model_store().ok()?, Vec::new());
        let mut files = Vec::new();
        for component in [Component::TextEncoder, Component::Transformer] {
            let is_own = |path: &str| {
                path.split('/').next() == Some(component.name())
                    && WEIGHTS_ENDINGS.iter().any(|ending| path.ends_with(ending))
            };
            let own = manifest.files().iter().filter(|(path, _)| is_own(path));
            files.extend(own.map(|(_, file)| (component, *file)));
        }
        // Without both components it is no model that the engine loads.
        if files.first()?.0 == files.last()?.0 {
            return None;
        }
        for (component, file) in files {
            let head = store.read_head(file, HEAD_BYTES_MAX).await.ok()?;
            headers.push((
                component,
                beside(move || Header::read(&head, file.bytes)).await.ok()?.ok()?,
            ));
        }
        beside(move || Model::from_headers(&headers)).await.ok()?
    }

    /// Returns [`Models::model_defaults`](crate::services::Models::model_defaults) with the names of all LoRAs, which may query every node.
    pub async fn drawer(&self) -> Drawer {
        let state = self.replica.state();
        let (mut drawer, loras) =
            tokio::join!(self.models.model_defaults(), self.lora_names(&state));
        // Below this level, older nodes report their LoRAs only with their defaults.
        if state.features() >= features::MODEL_REGISTRY {
            drawer.loras.clear();
        }
        drawer.loras.extend(loras);
        drawer.loras.sort();
        drawer.loras.dedup();
        drawer
    }
}

/// Returns the status for a file that is refused.
pub(super) fn refusal(added: Added, fault: Fault) -> Status {
    describe(added, fault).status(Code::InvalidArgument)
}

fn describe(added: Added, fault: Fault) -> Message {
    match fault {
        Fault::NotSafetensors => errors::lora_not_safetensors(),
        Fault::UnknownContainer => errors::controlnet_not_safetensors(),
        Fault::GitLfs => errors::adapter_is_git_lfs(),
        Fault::Archive => errors::adapter_is_archive(),
        Fault::HeaderTooLarge { bytes, max } => errors::header_too_large(bytes, max),
        Fault::TooManyValues(values) => errors::header_too_many_values(values, json::VALUES_MAX),
        Fault::Truncated { bytes, expected } if added == Added::Lora => {
            errors::lora_truncated(bytes, expected)
        }
        Fault::Truncated { bytes, expected } => errors::controlnet_truncated(bytes, expected),
        Fault::IsControlNet(_) => errors::lora_is_controlnet(),
        Fault::IsLora(_) => errors::controlnet_is_lora(),
        Fault::IsModel(key) => errors::adapter_is_model(key),
        Fault::Family { family, key } => errors::adapter_other_family(family, key),
        Fault::Kind { kind, key } => errors::adapter_kind_unsupported(kind, key),
        Fault::NotLora => errors::lora_without_tensors(),
        Fault::Mixed { path, kinds: [first, second] } => {
            errors::lora_mixed_kinds(first, second, path)
        }
        Fault::Unused(path) => errors::lora_other_model(path),
        Fault::Unmatched { key, count } => errors::lora_unmatched(key, count),
        Fault::Shape { path, expected, got } => {
            errors::lora_other_shape(path, format!("{got:?}"), format!("{expected:?}"))
        }
        Fault::NotControlNet(tensor) => errors::controlnet_without_tensors(tensor),
        Fault::Mismatch { what, got, expected } => {
            errors::controlnet_other_model(what, got, expected)
        }
        other => errors::adapter_unusable(other),
    }
}
