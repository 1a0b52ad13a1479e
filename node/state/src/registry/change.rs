//! The commands that change the registry, and why they are refused.

use super::{
    Blob, CONTROLNET_PREFIX, LoraFiles, Manifest, NodeModels, ProbeRun, Rollback, RollbackCause,
    RolloutPlan, VersionId,
};
use crate::features;
use crate::limits::{REGISTERED_LORAS_MAX, VERSIONS_MAX};
use crate::reply::LogIndex;
use crate::roster::NodeId;

/// One change of the registry. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryChange {
    /// Records what a node has; `None` if it has no engine. The first model reported becomes active.
    Report(NodeId, Option<NodeModels>),
    /// Activates a version that a node has reported as its own. Refused once a version is pinned.
    Follow(VersionId),
    /// Registers a version under a name.
    Add {
        /// The name.
        name: String,
        /// The version.
        manifest: Manifest,
        /// Whether it also becomes the active version, pinned.
        activates: bool,
    },
    /// Unregisters the version with this name, if there is one.
    Remove(String),
    /// Starts a rollout, and pins the active version.
    Start(RolloutPlan),
    /// Advances the rollout with this number.
    Advance(LogIndex, RolloutStep),
    /// Registers, replaces or removes the LoRA with this name.
    SetLora(String, Option<LoraFiles>),
}

/// One step of a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RolloutStep {
    /// Chooses or replaces the canary, which then runs the probes.
    ChooseCanary(NodeId),
    /// Records the canary's probes on a version. The candidate's probes end the probing phase.
    Probed(NodeId, VersionId, ProbeRun),
    /// Begins to switch the other nodes.
    Promote,
    /// Asks one more node to load the candidate.
    Switch(NodeId),
    /// Makes the candidate the active version.
    Finish,
    /// Rolls back.
    Abort(Rollback),
    /// Returns the canary to the stable version. From here on feature level 14.
    ReleaseCanary,
    /// As `ReleaseCanary`, for a canary that is lost. It counts towards the limit of canaries.
    DropCanary,
}

impl RegistryChange {
    /// Returns the change that registers, replaces or removes a ControlNet.
    pub fn set_controlnet(name: &str, file: Option<Blob>) -> RegistryChange {
        let files = file.map(|weights| LoraFiles { weights, config: None });
        RegistryChange::SetLora(format!("{CONTROLNET_PREFIX}{name}"), files)
    }

    /// Returns the feature level that this change needs.
    pub(crate) fn features(&self) -> u32 {
        match self {
            RegistryChange::Report(_, Some(NodeModels { own: Some(manifest), .. }))
            | RegistryChange::Add { manifest, .. }
                if manifest.variant_origin().is_some() =>
            {
                features::RECORDED_FACTS
            }
            RegistryChange::Advance(
                _,
                RolloutStep::ReleaseCanary
                | RolloutStep::DropCanary
                | RolloutStep::Abort(Rollback { cause: RollbackCause::TimedOut, .. }),
            ) => features::CLUSTER_ID,
            RegistryChange::SetLora(key, _) if key.starts_with(CONTROLNET_PREFIX) => {
                features::JOB_OPTIONS
            }
            _ => features::MODEL_REGISTRY,
        }
    }
}

/// Why the registry refused a command. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryRefusal {
    /// The node's model version may not run this job.
    #[error("the node's model version may not run this job")]
    WrongVersion = 1,
    /// No such version.
    #[error("no such model version")]
    UnknownVersion = 2,
    /// Another version has this name.
    #[error("another model version has this name")]
    NameTaken = 3,
    /// These files are registered under another name.
    #[error("this model version is already registered under another name")]
    AlreadyRegistered = 4,
    /// The registry has its limit of versions.
    #[error("the registry holds {VERSIONS_MAX} model versions, its limit")]
    VersionsFull = 5,
    /// The version is active, or is the candidate.
    #[error("the model version is in use")]
    InUse = 6,
    /// A rollout is in progress.
    #[error("a rollout is in progress")]
    RolloutInProgress = 7,
    /// The rollout has ended, or is in another phase.
    #[error("the rollout has ended or is in another phase")]
    WrongPhase = 8,
    /// The version is pinned, so the cluster does not follow its nodes.
    #[error("the active model version is pinned")]
    Pinned = 9,
    /// `models.allow_mixed` is set.
    #[error("mixed model versions are allowed, so there is no rollout")]
    Mixed = 10,
    /// No version is active yet.
    #[error("no model version is active yet")]
    NoActiveVersion = 11,
    /// The registry has its limit of LoRAs.
    #[error("the registry holds {REGISTERED_LORAS_MAX} LoRAs, its limit")]
    LorasFull = 12,
}
