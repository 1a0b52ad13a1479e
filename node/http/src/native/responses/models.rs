//! Model versions, rollouts and LoRAs.

use super::{Moment, wire};
use crate::links::Links;
use atelier_json::{list, non_empty, responses};

string_enum! { StorageFaultKind from wire::storage_fault::Kind { Disk, Unavailable, Unspecified } }
string_enum! { RolloutPhase from wire::rollout::Phase {
    Fetching, Probing, Canary, Switching, Succeeded, RolledBack, Unspecified,
} }
string_enum! { RollbackCause from wire::rollback::Cause {
    Requested, DiskFull, LoadFailed, ProbeFailed, Slower, JobsFailed, CanariesLost, TimedOut,
    Unspecified,
} }

responses! {
    ModelRegistry(reply: &wire::ModelsReply, links: &Links) {
        /// Id of the active version; empty until a node has loaded one
        active: String,
        /// false: the active version follows the majority of the generating nodes
        pinned: bool,
        /// The setting models.allow_mixed
        mixed: bool,
        /// Id of the version before the last successful rollout; empty: none
        previous: String,
        /// Oldest first
        versions: Vec<ModelVersion> = list(&reply.versions, ModelVersion::new),
        /// The nodes that have an engine
        nodes: Vec<NodeModel> = list(&reply.nodes, NodeModel::new),
        rollout: Option<Rollout> = reply.rollout.as_ref().map(|it| Rollout::new(it, links)),
        /// The cluster's feature level; rollouts need 8
        features: u32,
    };

    ModelVersion(version: &wire::ModelVersion) {
        /// BLAKE3 of the manifest
        id: String,
        /// Empty: the version is active but was never adopted
        name: String,
        /// As jobs and members show it: the family, @, and 12 digits of the id
        model: String,
        /// Of its distinct files
        bytes: u64,
        added_ms: Moment,
        files: Vec<VersionFile> = list(&version.files, |file| {
            VersionFile::new(&file.content.clone().unwrap_or_default(), &file.path)
        }),
    } optional {
        /// turbo or base
        variant: String = non_empty(&version.variant),
        /// What decided the variant: setting, schedule, file_name or guess; absent if not recorded
        variant_origin: String = non_empty(&version.variant_origin),
        /// With holders=true: the permanent members that have all of its files
        holders: Vec<u64> = None,
    };

    VersionFile(content: &wire::Blob, path: &str) {
        path: String = path.to_owned(),
        digest: String,
        bytes: u64,
    };

    NodeModel(node: &wire::NodeModel) {
        node: u64,
        alive: bool,
        /// As a version's model; empty while no engine is ready
        loaded: String,
        /// The model that it should load; empty: any
        target: String,
        /// Whether its version allows it to get jobs
        eligible: bool,
        /// Ids of the versions that it has completely
        stored: Vec<String>,
        /// Paths in which its configured model differs from the active version
        differing_files: Vec<String>,
        fault: Option<StorageFault> = node.fault.as_ref().map(StorageFault::new),
        /// Of the transfer in progress
        fetched_bytes: u64,
        /// 0: no transfer, or the node did not respond
        fetch_total_bytes: u64,
    };

    StorageFault(fault: &wire::StorageFault) {
        kind: StorageFaultKind = fault.kind().into(),
        /// Id of the version that the node lacks
        version: String,
        detail: String,
    };

    Rollout(rollout: &wire::Rollout, links: &Links) {
        /// Log index of its start; 0 in a dry run
        number: u64,
        /// Id of the stable version
        from: String,
        /// Id of the candidate
        to: String,
        phase: RolloutPhase = rollout.phase().into(),
        share_percent: u32,
        soak_s: u32,
        manual: bool,
        /// It reverts a successful rollout, without probes or a canary
        reverts: bool,
        /// 0: none yet; in a dry run, the node that would be chosen
        canary: u64,
        /// The nodes that were asked to load the candidate
        switched: Vec<u64>,
        started_ms: Moment,
        phase_ms: Moment,
        /// Jobs that succeeded on the candidate
        candidate_succeeded: u64,
        /// Jobs that failed on the candidate and have not finished since
        candidate_failed: u32,
        /// Jobs that failed on the candidate and then succeeded on the stable version
        strikes: u32,
        probes: Vec<Probe> = list(&rollout.probes, |probe| Probe::new(probe, links)),
        rollback: Option<Rollback> = rollout.rollback.as_ref().map(Rollback::new),
    };

    Probe(probe: &wire::Probe, links: &Links) {
        prompt: String,
        stable: Option<ProbeImage> = probe.stable.as_ref().map(|it| ProbeImage::new(it, links)),
        candidate: Option<ProbeImage> =
            probe.candidate.as_ref().map(|it| ProbeImage::new(it, links)),
    };

    ProbeImage(image: &wire::ProbeImage, links: &Links) {
        digest: String,
        elapsed_ms: u64,
        /// Valid on any node
        url: String = links.public(&format!("/api/v1/artifacts/{}", image.digest)),
    };

    Rollback(rollback: &wire::Rollback) {
        cause: RollbackCause = rollback.cause().into(),
        /// 0: no single node
        node: u64,
        detail: String,
    };

    Loras(entries: &[wire::LoraEntry]) {
        /// By name
        loras: Vec<LoraEntry> = list(entries, LoraEntry::new),
    };

    LoraEntry(lora: &wire::LoraEntry) {
        name: String,
        /// Uploaded, or added with atelier lora add; it hides files of the same name
        registered: bool,
        /// Empty unless registered
        digest: String,
        bytes: u64,
        /// The nodes that have it in their loras/ folder
        nodes: Vec<u64>,
        /// At most 8, from the file's metadata. They are plain text, without prompt syntax
        trigger_words: Vec<String>,
    } optional {
        /// With holders=true, if it is registered: the permanent members that have it
        holders: Vec<u64> = None,
    };
}

impl ModelRegistry {
    /// Adds the holders of the versions that are among the items.
    pub(crate) fn with_holders(mut self, items: &[wire::InventoryItem]) -> Self {
        for version in &mut self.versions {
            // A version without a name is listed under its label.
            let name = if version.name.is_empty() { &version.model } else { &version.name };
            version.holders = holders(items, "model", name);
        }
        self
    }
}

impl Loras {
    /// Adds the holders of the LoRAs that are among the items.
    pub(crate) fn with_holders(mut self, items: &[wire::InventoryItem]) -> Self {
        for lora in &mut self.loras {
            lora.holders = holders(items, "lora", &lora.name);
        }
        self
    }
}

fn holders(items: &[wire::InventoryItem], kind: &str, name: &str) -> Option<Vec<u64>> {
    let item = items.iter().find(|item| item.kind == kind && item.name == name)?;
    Some(item.holders.clone())
}
