//! Applies changes of the model registry: versions, node reports and LoRAs.

use crate::command::ChangeRegistry;
use crate::limits::{self, REGISTERED_LORAS_MAX, VERSIONS_MAX};
use crate::registry::{
    CONTROLNET_PREFIX, LoraFiles, Manifest, NodeModels, Registry, RegistryChange, RegistryRefusal,
    VariantOrigin, Version, VersionId,
};
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::NodeId;
use crate::state::State;
use crate::trail::TrailRecord;
use std::sync::Arc;

/// The line for the audit log, if the change deserves one.
pub(super) type Outcome = Result<Option<String>, RegistryRefusal>;

impl State {
    pub(super) fn change_registry(
        &mut self,
        index: LogIndex,
        command: &ChangeRegistry,
    ) -> Result<Reply, Refusal> {
        let at_ms = command.author.at_ms;
        // A fleet sends many reports at once, so they share their entry's copy of the registry.
        if let RegistryChange::Report(node, models) = &command.change {
            let known = self.node(*node).ok_or(Refusal::UnknownNode)?;
            let models = models.clone().filter(|_| known.serves.is_none());
            let is_permanent = !self.is_ephemeral(*node);
            let registry = Arc::make_mut(&mut self.registry);
            let own = models.as_ref().and_then(|models| models.own.as_ref());
            // A worker changes no version that the cluster already has.
            if let Some(own) = own.filter(|_| is_permanent) {
                registry.record_variant_origin(own);
            }
            registry.report(*node, models, at_ms);
            return Ok(Reply::Done);
        }
        // Changes are made to a copy, so that a refusal leaves nothing behind.
        let mut registry = Registry::clone(&self.registry);
        let act = match &command.change {
            RegistryChange::Report(..) => unreachable!("it was applied above"),
            RegistryChange::Follow(version) => registry.follow(*version, at_ms),
            RegistryChange::Add { name, manifest, activates } => {
                registry.add(name, manifest, *activates, at_ms)
            }
            RegistryChange::Remove(name) => registry.remove(name),
            RegistryChange::Start(plan) => registry.start(index, *plan, &self.settings, at_ms),
            RegistryChange::Advance(number, step) => {
                let advanced = registry.advance(*number, step, &self.settings, at_ms);
                advanced.map(|act| act.map(|act| self.with_evidence(step, act)))
            }
            RegistryChange::SetLora(name, files) => registry.set_lora(name, *files),
        }?;
        self.registry = Arc::new(registry);
        if let Some(mut act) = act {
            act.truncate(act.floor_char_boundary(limits::TEXT_BYTES_MAX));
            self.note_act(TrailRecord { index, act, author: command.author.clone() });
        }
        Ok(Reply::Done)
    }

    /// Removes a node that leaves the roster, or has an upstream, from the registry.
    pub(super) fn remove_node_models(&mut self, node: NodeId) {
        if self.registry.nodes.contains_key(&node) {
            Arc::make_mut(&mut self.registry).nodes.remove(&node);
        }
    }
}

impl Registry {
    fn report(&mut self, node: NodeId, models: Option<NodeModels>, at_ms: u64) {
        let Some(models) = models else {
            self.nodes.remove(&node);
            return;
        };
        if let (None, Some(own)) = (self.active, &models.own) {
            self.activate(own, at_ms);
        }
        self.nodes.insert(node, models);
    }

    /// Takes the origin of a known version's variant, if it had none or the new one is the setting.
    ///
    /// Other evidence replaces no record: a stored copy is named after the guess that it was made by.
    fn record_variant_origin(&mut self, manifest: &Manifest) {
        let Some(known) = self.versions.iter_mut().find(|it| it.manifest == *manifest) else {
            return;
        };

        let is_setting = manifest.variant_origin() == Some(VariantOrigin::Setting);
        if is_setting || known.manifest.variant_origin().is_none() {
            known.manifest = manifest.clone();
        }
    }

    fn follow(&mut self, version: VersionId, at_ms: u64) -> Outcome {
        if self.pinned {
            return Err(RegistryRefusal::Pinned);
        }
        if self.active == Some(version) {
            return Ok(None);
        }
        let mut own = self.nodes.values().filter_map(|models| models.own.clone());
        let manifest =
            own.find(|own| own.id() == version).ok_or(RegistryRefusal::UnknownVersion)?;
        self.activate(&manifest, at_ms);
        // The first node may have guessed what another one was told.
        let own: Vec<_> = self.nodes.values().filter_map(|models| models.own.clone()).collect();
        for own in own.iter().filter(|own| own.id() == version) {
            self.record_variant_origin(own);
        }
        Ok(Some(format!("activate {}, which most nodes have", manifest.label())))
    }

    /// Makes a version active, and drops the one before unless it has a name.
    fn activate(&mut self, manifest: &Manifest, at_ms: u64) {
        self.versions.retain(|it| !it.name.is_empty() || it.manifest == *manifest);
        if self.version(manifest.id()).is_none() {
            let (name, manifest) = (String::new(), manifest.clone());
            self.versions.push(Version { name, manifest, added_ms: at_ms });
        }
        self.active = Some(manifest.id());
        self.previous.take_if(|previous| *previous == manifest.id());
    }

    fn add(&mut self, name: &str, manifest: &Manifest, activates: bool, at_ms: u64) -> Outcome {
        let is_new = self.name(name, manifest, at_ms)?;
        self.record_variant_origin(manifest);
        let label = manifest.label();
        if activates && !(self.pinned && self.active == Some(manifest.id())) {
            if self.rollout_in_progress().is_some() {
                return Err(RegistryRefusal::RolloutInProgress);
            }
            self.activate(manifest, at_ms);
            self.pinned = true;
            return Ok(Some(format!("adopt {label} as {name}")));
        }
        Ok(is_new.then(|| format!("add model version {name} ({label})")))
    }

    /// Gives a version its name, and returns whether it lacked it.
    pub(super) fn name(
        &mut self,
        name: &str,
        manifest: &Manifest,
        at_ms: u64,
    ) -> Result<bool, RegistryRefusal> {
        if let Some(holder) = self.versions.iter().find(|it| it.name == name) {
            let is_same = holder.manifest == *manifest;
            return if is_same { Ok(false) } else { Err(RegistryRefusal::NameTaken) };
        }
        if self.versions.iter().filter(|it| !it.name.is_empty()).count() >= VERSIONS_MAX {
            return Err(RegistryRefusal::VersionsFull);
        }
        // Leases compare labels, so two versions must not share one.
        match self.versions.iter_mut().find(|it| it.manifest.label() == manifest.label()) {
            Some(known) if known.name.is_empty() && known.manifest == *manifest => {
                name.clone_into(&mut known.name);
            }
            Some(_) => return Err(RegistryRefusal::AlreadyRegistered),
            None => {
                let (name, manifest) = (name.to_owned(), manifest.clone());
                self.versions.push(Version { name, manifest, added_ms: at_ms });
            }
        }
        Ok(true)
    }

    fn remove(&mut self, name: &str) -> Outcome {
        let Some(at) = self.versions.iter().position(|it| it.name == name) else { return Ok(None) };
        let id = self.versions.remove(at).manifest.id();
        let is_candidate = self.rollout_in_progress().is_some_and(|it| it.plan.to == id);
        if self.active == Some(id) || is_candidate {
            return Err(RegistryRefusal::InUse);
        }
        self.previous.take_if(|previous| *previous == id);
        Ok(Some(format!("remove model version {name}")))
    }

    fn set_lora(&mut self, name: &str, files: Option<LoraFiles>) -> Outcome {
        if self.loras.get(name) == files.as_ref() {
            return Ok(None);
        }
        let what = match name.strip_prefix(CONTROLNET_PREFIX) {
            Some(name) => format!("ControlNet {name}"),
            None => format!("LoRA {name}"),
        };
        let Some(files) = files else {
            self.loras.remove(name);
            return Ok(Some(format!("remove {what}")));
        };
        self.loras.insert(name.to_owned(), files);
        if self.loras.len() > REGISTERED_LORAS_MAX {
            return Err(RegistryRefusal::LorasFull);
        }
        Ok(Some(format!("add {what} ({:.12})", files.weights.digest)))
    }
}
