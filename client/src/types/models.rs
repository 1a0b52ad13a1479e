//! Model versions, rollouts and LoRAs.

use super::NodeId;

/// The model registry, and what each node has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Models {
    /// The id of the active version; `None` until a node has loaded one.
    pub active: Option<String>,
    /// Whether an operator chose it. If not, it follows the majority of the generating nodes.
    pub pinned: bool,
    /// The setting `models.allow_mixed`.
    pub mixed: bool,
    /// The id of the version that was active before the last successful rollout.
    pub previous: Option<String>,
    /// The registered versions and the active one, oldest first.
    pub versions: Vec<ModelVersion>,
    /// The nodes that have an engine, by id.
    pub nodes: Vec<NodeModel>,
    /// The current or last rollout.
    pub rollout: Option<Rollout>,
    /// The cluster's feature level.
    pub features: u32,
}

impl Models {
    /// Returns the version with this id.
    pub fn version(&self, id: &str) -> Option<&ModelVersion> {
        self.versions.iter().find(|version| version.id == id)
    }

    /// Returns the rollout if it has not ended.
    pub fn rollout_in_progress(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| !rollout.phase.is_terminal())
    }
}

/// One set of model files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ModelVersion {
    /// The BLAKE3 hash of its manifest, 64 hexadecimal digits.
    pub id: String,
    /// Empty for an active version that was never adopted.
    pub name: String,
    /// `FAMILY@DIGITS`, as jobs and members show it.
    pub model: String,
    /// The size of its distinct files.
    pub bytes: u64,
    /// When it was added, in milliseconds since 1970.
    pub added_ms: u64,
    /// Its files.
    pub files: Vec<VersionFile>,
    /// `turbo` or `base`; `None` for another family, and from an older node.
    pub variant: Option<String>,
    /// What decided the variant: `setting`, `schedule`, `file_name` or `guess`; more may be added.
    /// `None` if that was not recorded.
    pub variant_origin: Option<String>,
}

/// One file of a version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionFile {
    /// Its path in the version.
    pub path: String,
    /// BLAKE3, 64 hexadecimal digits.
    pub digest: String,
    /// Its length.
    pub bytes: u64,
}

/// What one node has loaded and stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeModel {
    /// The node.
    pub node: NodeId,
    /// Whether the leader hears from it.
    pub alive: bool,
    /// As [`ModelVersion::model`]; `None` while no engine is ready.
    pub loaded: Option<String>,
    /// The model that it should load; `None` if any will do.
    pub target: Option<String>,
    /// Whether its version allows it to get jobs.
    pub eligible: bool,
    /// The ids of the versions that it has completely.
    pub stored: Vec<String>,
    /// The paths in which its configured model, if loaded, differs from the active version.
    pub differing_files: Vec<String>,
    /// Why it lacks a version.
    pub fault: Option<StorageFault>,
    /// The completed part of the transfer in progress.
    pub fetched_bytes: u64,
    /// The size of that transfer; 0 if there is none, or if the node did not respond.
    pub fetch_total_bytes: u64,
}

/// Why a node does not have a version that it should have. The node keeps trying.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageFault {
    /// The kind of reason.
    pub kind: StorageFaultKind,
    /// The version's id.
    pub version: String,
    /// The error, for display.
    pub detail: String,
}

/// The kind of a [`StorageFault`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum StorageFaultKind {
    /// Too little space, or a write failed.
    Disk,
    /// No node that responds has a file.
    Unavailable,
    /// A kind that this client does not know.
    #[default]
    Unknown,
}

impl StorageFaultKind {
    /// Returns the lowercase word for it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Unavailable => "unavailable",
            Self::Unknown => "unknown",
        }
    }
}

/// The parameters of a new rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RolloutRequest {
    /// The candidate: a version's name, its id, or at least 8 digits of its id.
    pub name: String,
    /// The canary's share of the jobs, 0 to 100; `None` for 10.
    pub share_percent: Option<u32>,
    /// How long the canary phase lasts; `None` for 300.
    pub soak_s: Option<u32>,
    /// Whether the canary phase lasts until the rollout is promoted.
    pub manual: bool,
    /// Whether to start nothing, and only return the rollout that would start.
    pub dry_run: bool,
}

impl RolloutRequest {
    /// Creates a request with the cluster's defaults.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), share_percent: None, soak_s: None, manual: false, dry_run: false }
    }
}

/// The cluster's change from the stable version to a candidate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rollout {
    /// The log index of its start; 0 in a dry run.
    pub number: u64,
    /// The id of the stable version.
    pub from: String,
    /// The id of the candidate.
    pub to: String,
    /// How far it is.
    pub phase: RolloutPhase,
    /// The canary's share of the jobs.
    pub share_percent: u32,
    /// How long the canary phase lasts.
    pub soak_s: u32,
    /// Whether the canary phase lasts until the rollout is promoted.
    pub manual: bool,
    /// Whether it reverts a successful rollout, without probes or a canary.
    pub reverts: bool,
    /// The first node to load the candidate; in a dry run, the node that would be chosen.
    pub canary: Option<NodeId>,
    /// The nodes that were asked to load the candidate.
    pub switched: Vec<NodeId>,
    /// When it started, in milliseconds since 1970.
    pub started_ms: u64,
    /// When the phase began, in milliseconds since 1970.
    pub phase_ms: u64,
    /// Jobs that succeeded on the candidate.
    pub candidate_succeeded: u64,
    /// Jobs that failed on the candidate and have not finished since.
    pub candidate_failed: u32,
    /// Jobs that failed on the candidate and then succeeded on the stable version.
    pub strikes: u32,
    /// The canary's probes.
    pub probes: Vec<Probe>,
    /// Why it was rolled back.
    pub rollback: Option<Rollback>,
}

/// The phase of a [`Rollout`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum RolloutPhase {
    /// The nodes fetch the candidate.
    Fetching,
    /// The canary loads it and generates the probe images.
    Probing,
    /// The canary gets its share of the jobs.
    Canary,
    /// The other nodes switch, one at a time.
    Switching,
    /// The candidate is the active version.
    Succeeded,
    /// The stable version stays active.
    RolledBack,
    /// A phase that this client does not know.
    #[default]
    Unknown,
}

impl RolloutPhase {
    /// Whether the rollout has ended.
    pub const fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::RolledBack)
    }

    /// Returns the lowercase word for it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Fetching => "fetching",
            Self::Probing => "probing",
            Self::Canary => "canary",
            Self::Switching => "switching",
            Self::Succeeded => "succeeded",
            Self::RolledBack => "rolled_back",
            Self::Unknown => "unknown",
        }
    }
}

/// One probe prompt on the canary. A side that has not run is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Probe {
    /// The prompt.
    pub prompt: String,
    /// Its image on the stable version.
    pub stable: Option<ProbeImage>,
    /// Its image on the candidate.
    pub candidate: Option<ProbeImage>,
}

/// The image of a [`Probe`] on one version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProbeImage {
    /// The digest of the PNG artifact.
    pub digest: String,
    /// How long it took to generate.
    pub elapsed_ms: u64,
}

/// Why a rollout was rolled back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rollback {
    /// The kind of reason.
    pub cause: RollbackCause,
    /// The node that it happened on.
    pub node: Option<NodeId>,
    /// The error or the figures, for display.
    pub detail: String,
}

/// The kind of reason for a [`Rollback`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum RollbackCause {
    /// An operator asked for it.
    Requested,
    /// A node cannot store the candidate.
    DiskFull,
    /// The candidate does not load, or fails the engine's self-test.
    LoadFailed,
    /// A probe prompt gave no image.
    ProbeFailed,
    /// The probes took much longer than on the stable version.
    Slower,
    /// Jobs failed on the candidate.
    JobsFailed,
    /// Several canaries stopped responding.
    CanariesLost,
    /// A cause that this client does not know.
    #[default]
    Unknown,
}

impl RollbackCause {
    /// Returns the lowercase word for it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Requested => "requested",
            Self::DiskFull => "disk_full",
            Self::LoadFailed => "load_failed",
            Self::ProbeFailed => "probe_failed",
            Self::Slower => "slower",
            Self::JobsFailed => "jobs_failed",
            Self::CanariesLost => "canaries_lost",
            Self::Unknown => "unknown",
        }
    }
}

/// A LoRA that jobs can name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoraEntry {
    /// Its name.
    pub name: String,
    /// Whether it is in the registry; it then hides files of the same name.
    pub registered: bool,
    /// The digest of its weights, if it is registered.
    pub digest: Option<String>,
    /// The size of its weights.
    pub bytes: u64,
    /// The nodes that have it in their `loras/` folder.
    pub nodes: Vec<NodeId>,
    /// The words that its file's metadata gives for prompts; plain text.
    pub trigger_words: Vec<String>,
}
