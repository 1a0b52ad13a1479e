//! The model registry: versions, the active one, the rollout, LoRAs, ControlNets, and what each node has.
//!
//! Only facts are here; the files are stored and transferred outside the log. One rule decides
//! who gets jobs: a node must have loaded its [target](State::target_version).

mod change;
mod manifest;
mod rollout;
mod variant;

pub use change::{RegistryChange, RegistryRefusal, RolloutStep};
pub use manifest::{Blob, LABEL_DIGITS, LoraFiles, Manifest, ManifestError, VersionId};
pub use rollout::{
    PROBE_MEDIA_TYPE, PROBE_PROMPTS, ProbeRun, Rollback, RollbackCause, Rollout, RolloutPhase,
    RolloutPlan, STRIKES_MAX,
};
pub use variant::VariantOrigin;

use crate::job::{ArtifactRef, Job, JobId};
use crate::mutants::{self, Mutant};
use crate::roster::{Node, NodeId};
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The fewest digits of an id that name a version.
const ID_DIGITS_MIN: usize = 8;

/// Precedes a ControlNet's name in [`Registry::loras`]. No LoRA's name has a colon.
pub(crate) const CONTROLNET_PREFIX: &str = "controlnet:";

/// Everything that the cluster knows about models.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registry {
    /// The registered versions and the active one, oldest first.
    pub versions: Vec<Version>,
    /// The version that serves; `None` until a node has loaded one.
    pub active: Option<VersionId>,
    /// Whether an operator chose it. If not, it follows the majority of the nodes.
    pub pinned: bool,
    /// The version that was active before the last successful rollout.
    pub previous: Option<VersionId>,
    /// The current or last rollout.
    pub rollout: Option<Rollout>,
    /// The registered LoRAs by name, and the ControlNets under a prefix: one map, so that their files
    /// are replicated, backed up and collected alike. [`Registry::named_loras`] and
    /// [`Registry::controlnets`] tell them apart. Persistent, because each lease of a rollout copies
    /// the registry.
    pub loras: imbl::OrdMap<String, LoraFiles>,
    /// The nodes that have an engine.
    pub nodes: BTreeMap<NodeId, NodeModels>,
}

/// A version in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// Empty for an active version that was never adopted.
    pub name: String,
    /// Its files.
    pub manifest: Manifest,
    /// Wall clock in milliseconds, for display only.
    pub added_ms: u64,
}

/// What a node reports about its models.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeModels {
    /// The model of its configuration, as it last loaded it.
    pub own: Option<Manifest>,
    /// The versions of the registry whose files it has.
    pub stored: BTreeSet<VersionId>,
    /// Why it lacks one.
    pub fault: Option<StorageFault>,
}

/// Why a node does not have a version that it should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageFault {
    /// The version.
    pub version: VersionId,
    /// The kind of reason.
    pub kind: StorageFaultKind,
    /// The error, for display.
    pub detail: String,
}

/// The kind of a [`StorageFault`]. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageFaultKind {
    /// Too little space, or a write failed.
    Disk = 1,
    /// No node that responds has a file.
    Unavailable = 2,
}

impl Registry {
    /// Returns a version.
    pub fn version(&self, id: VersionId) -> Option<&Version> {
        self.versions.iter().find(|version| version.manifest.id() == id)
    }

    /// Returns the active version.
    pub fn active_version(&self) -> Option<&Version> {
        self.version(self.active?)
    }

    /// Finds a version by its name, its label, or the start of its id.
    pub fn find(&self, text: &str) -> Option<&Version> {
        let named = self.versions.iter().find(|it| !text.is_empty() && it.name == text);
        named.or_else(|| {
            let text = text.to_ascii_lowercase();
            let mut found = self.versions.iter().filter(|Version { manifest, .. }| {
                **manifest.label() == *text
                    || text.len() >= ID_DIGITS_MIN && manifest.id().to_string().starts_with(&text)
            });
            found.next().filter(|_| found.next().is_none())
        })
    }

    /// Lists the registered LoRAs by name.
    pub fn named_loras(&self) -> impl Iterator<Item = (&str, LoraFiles)> {
        let all = self.loras.iter().map(|(name, files)| (name.as_str(), *files));
        all.filter(|(name, _)| !name.starts_with(CONTROLNET_PREFIX))
    }

    /// Returns the LoRA that is registered under exactly this name.
    pub fn lora(&self, name: &str) -> Option<LoraFiles> {
        self.loras.get(name).copied().filter(|_| !name.starts_with(CONTROLNET_PREFIX))
    }

    /// Lists the registered ControlNets by name.
    pub fn controlnets(&self) -> impl Iterator<Item = (&str, Blob)> {
        let from = self.loras.range(CONTROLNET_PREFIX.to_owned()..);
        from.map_while(|(key, files)| Some((key.strip_prefix(CONTROLNET_PREFIX)?, files.weights)))
    }

    /// Returns the rollout if it has not ended.
    pub fn rollout_in_progress(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| rollout.is_in_progress())
    }

    /// Lists the probe images of the current or last rollout.
    pub fn probe_images(&self) -> impl Iterator<Item = &ArtifactRef> {
        let runs = self.rollout.iter().flat_map(|it| [&it.stable_probes, &it.candidate_probes]);
        runs.flatten().flat_map(|run| &run.images).map(|(image, _)| image)
    }
}

impl State {
    /// Returns the model registry.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Whether nodes may serve different versions. A rollout suspends the setting.
    pub fn allows_mixed_versions(&self) -> bool {
        self.settings.models_allow_mixed() && self.registry.rollout_in_progress().is_none()
    }

    /// Returns the version that a node must have loaded to get jobs; `None` if any will do.
    pub fn target_version(&self, node: NodeId) -> Option<&Version> {
        self.target_of(node, self.node(node))
    }

    fn target_of(&self, id: NodeId, node: Option<&Node>) -> Option<&Version> {
        match self.registry.rollout_in_progress() {
            _ if node.is_some_and(|node| node.serves.is_some()) => None,
            Some(rollout) if rollout.switched.contains(&id) => {
                self.registry.version(rollout.plan.to)
            }
            _ if self.allows_mixed_versions() => None,
            _ => self.registry.active_version(),
        }
    }

    /// Whether a node's model version allows it to get jobs.
    pub fn has_eligible_version(&self, id: NodeId) -> bool {
        self.is_eligible(id, self.node(id))
    }

    /// As [`State::has_eligible_version`], for a caller that has the node's record.
    pub(crate) fn is_eligible(&self, id: NodeId, node: Option<&Node>) -> bool {
        let Some(target) = self.target_of(id, node) else { return true };
        let is_untested = self
            .registry
            .rollout_in_progress()
            .is_some_and(|rollout| rollout.switched.contains(&id) && !rollout.admits_candidate());
        let is_loaded = node.is_some_and(|node| node.model == *target.manifest.label());
        (is_loaded || mutants::is(Mutant::LeaseToAnyVersion)) && !is_untested
    }

    /// Whether a job accepts a model: it names no other version, and has not failed on this candidate.
    pub(crate) fn accepts_model(&self, job: &Job, model: &str) -> bool {
        let has_failed = self.registry.rollout_in_progress().is_some_and(|rollout| {
            *rollout.candidate == *model && rollout.failed.contains(&job.id())
        });
        !has_failed && job.submit.model.as_deref().is_none_or(|pinned| pinned == model)
    }

    /// Walks the unfinished jobs that name a version which is no longer served.
    pub fn jobs_of_retired_versions(&self) -> impl Iterator<Item = JobId> {
        let first = self.pinned.get_min().map(|(label, _)| label);
        let labels = std::iter::successors(first, |label| {
            let last = (Arc::clone(label), JobId(u128::MAX));
            self.pinned.range((Excluded(last), Unbounded)).next().map(|(label, _)| label)
        });
        labels.filter(|label| !self.serves_model(label)).flat_map(|label| {
            let all = (Arc::clone(label), JobId(0))..=(Arc::clone(label), JobId(u128::MAX));
            self.pinned.range(all).map(|(_, job)| *job)
        })
    }

    /// Whether a job that names the version with this label can still run.
    pub fn serves_model(&self, label: &str) -> bool {
        let is_active = |version: &Version| **version.manifest.label() == *label;
        match self.registry.active_version() {
            Some(active) if !self.allows_mixed_versions() => is_active(active),
            _ => self.nodes_of(None).any(|(_, node)| *node.model == *label),
        }
    }
}
