//! JSON output for `model` and `lora`. It has the shape of the HTTP API's responses, so times are
//! milliseconds, and an absent string or id is empty or 0.

use atelier_client::{
    ControlNetEntry, LoraEntry, ModelVersion, Models, NodeModel, Probe, ProbeImage, Rollback,
    Rollout, StorageFault, VersionFile,
};
use atelier_json::{list, views};

use crate::cli::holders::Holders;

views! {
    ModelsView(models: &Models, holders: &Holders) {
        active: String = models.active.clone().unwrap_or_default(),
        pinned: bool,
        mixed: bool,
        previous: String = models.previous.clone().unwrap_or_default(),
        versions: Vec<VersionView> = list(&models.versions, |it| VersionView::new(it, holders)),
        nodes: Vec<NodeView> = list(&models.nodes, NodeView::new),
        rollout: Option<RolloutView> = models.rollout.as_ref().map(RolloutView::new),
        features: u32,
    };

    VersionView(version: &ModelVersion, holders: &Holders) {
        id: String,
        name: String,
        model: String,
        bytes: u64,
        added_ms: u64,
        files: Vec<FileView> = list(&version.files, FileView::new),
    } optional {
        variant: String,
        variant_origin: String,
        /// Only in a list, and only if the caller may read the inventory.
        holders: Vec<u64> = holders.of_version(version),
    };

    FileView(file: &VersionFile) {
        path: String,
        digest: String,
        bytes: u64,
    };

    NodeView(node: &NodeModel) {
        node: u64,
        alive: bool,
        loaded: String = node.loaded.clone().unwrap_or_default(),
        target: String = node.target.clone().unwrap_or_default(),
        eligible: bool,
        stored: Vec<String>,
        differing_files: Vec<String>,
        fault: Option<FaultView> = node.fault.as_ref().map(FaultView::new),
        fetched_bytes: u64,
        fetch_total_bytes: u64,
    };

    FaultView(fault: &StorageFault) {
        kind: &'static str = fault.kind.word(),
        version: String,
        detail: String,
    };

    RolloutView(rollout: &Rollout) {
        number: u64,
        from: String,
        to: String,
        phase: &'static str = rollout.phase.word(),
        share_percent: u32,
        soak_s: u32,
        manual: bool,
        reverts: bool,
        canary: u64 = rollout.canary.unwrap_or(0),
        switched: Vec<u64>,
        started_ms: u64,
        phase_ms: u64,
        candidate_succeeded: u64,
        candidate_failed: u32,
        strikes: u32,
        probes: Vec<ProbeView> = list(&rollout.probes, ProbeView::new),
        rollback: Option<RollbackView> = rollout.rollback.as_ref().map(RollbackView::new),
    };

    ProbeView(probe: &Probe) {
        prompt: String,
        stable: Option<ProbeImageView> = probe.stable.as_ref().map(ProbeImageView::new),
        candidate: Option<ProbeImageView> = probe.candidate.as_ref().map(ProbeImageView::new),
    };

    ProbeImageView(image: &ProbeImage) {
        digest: String,
        elapsed_ms: u64,
        /// A path on the HTTP port of any node.
        url: String = format!("/api/v1/artifacts/{}", image.digest),
    };

    RollbackView(rollback: &Rollback) {
        cause: &'static str = rollback.cause.word(),
        node: u64 = rollback.node.unwrap_or(0),
        detail: String,
    };

    LoraView(lora: &LoraEntry, holders: &Holders) {
        name: String,
        registered: bool,
        digest: String = lora.digest.clone().unwrap_or_default(),
        bytes: u64,
        nodes: Vec<u64>,
        trigger_words: Vec<String>,
    } optional {
        /// Only in a list, and only if the caller may read the inventory.
        holders: Vec<u64> = holders.of("lora", &lora.name),
    };

    ControlNetView(entry: &ControlNetEntry, holders: &Holders) {
        name: String,
        digest: String,
        bytes: u64,
    } optional {
        /// Only in a list, and only if the caller may read the inventory.
        holders: Vec<u64> = holders.of("controlnet", &entry.name),
    };
}

impl From<LoraEntry> for LoraView {
    fn from(lora: LoraEntry) -> Self {
        let LoraEntry { name, registered, digest, bytes, nodes, trigger_words, .. } = lora;
        let digest = digest.unwrap_or_default();
        Self { name, registered, digest, bytes, nodes, trigger_words, holders: None }
    }
}
