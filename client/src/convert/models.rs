//! Model versions, rollouts and LoRAs. An enum value of a newer server becomes `Unknown`.

use atelier_proto::client::v1 as wire;

use super::some;
use crate::types::{
    LoraEntry, ModelVersion, Models, NodeModel, Probe, ProbeImage, Rollback, RollbackCause,
    Rollout, RolloutPhase, StorageFault, StorageFaultKind, VersionFile,
};

pub(super) fn filled(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

pub(crate) fn models(reply: wire::ModelsReply) -> Models {
    Models {
        active: filled(reply.active),
        pinned: reply.pinned,
        mixed: reply.mixed,
        previous: filled(reply.previous),
        versions: reply.versions.into_iter().map(version).collect(),
        nodes: reply.nodes.into_iter().map(node).collect(),
        rollout: reply.rollout.map(rollout),
        features: reply.features,
    }
}

fn version(version: wire::ModelVersion) -> ModelVersion {
    let wire::ModelVersion { id, name, model, bytes, added_ms, files, variant, variant_origin } =
        version;
    let file = |wire::VersionFile { path, content }| {
        let wire::Blob { digest, bytes } = content.unwrap_or_default();
        VersionFile { path, digest, bytes }
    };
    let files = files.into_iter().map(file).collect();
    let [variant, variant_origin] =
        [variant, variant_origin].map(|text| Some(text).filter(|text| !text.is_empty()));
    ModelVersion { id, name, model, bytes, added_ms, files, variant, variant_origin }
}

fn node(node: wire::NodeModel) -> NodeModel {
    NodeModel {
        node: node.node,
        alive: node.alive,
        loaded: filled(node.loaded),
        target: filled(node.target),
        eligible: node.eligible,
        stored: node.stored,
        differing_files: node.differing_files,
        fault: node.fault.map(fault),
        fetched_bytes: node.fetched_bytes,
        fetch_total_bytes: node.fetch_total_bytes,
    }
}

fn fault(fault: wire::StorageFault) -> StorageFault {
    use wire::storage_fault::Kind;
    let kind = match fault.kind() {
        Kind::Disk => StorageFaultKind::Disk,
        Kind::Unavailable => StorageFaultKind::Unavailable,
        Kind::Unspecified => StorageFaultKind::Unknown,
    };
    StorageFault { kind, version: fault.version, detail: fault.detail }
}

fn rollout(rollout: wire::Rollout) -> Rollout {
    use wire::rollout::Phase;
    let phase = match rollout.phase() {
        Phase::Fetching => RolloutPhase::Fetching,
        Phase::Probing => RolloutPhase::Probing,
        Phase::Canary => RolloutPhase::Canary,
        Phase::Switching => RolloutPhase::Switching,
        Phase::Succeeded => RolloutPhase::Succeeded,
        Phase::RolledBack => RolloutPhase::RolledBack,
        Phase::Unspecified => RolloutPhase::Unknown,
    };
    Rollout {
        number: rollout.number,
        from: rollout.from,
        to: rollout.to,
        phase,
        share_percent: rollout.share_percent,
        soak_s: rollout.soak_s,
        manual: rollout.manual,
        reverts: rollout.reverts,
        canary: some(rollout.canary),
        switched: rollout.switched,
        started_ms: rollout.started_ms,
        phase_ms: rollout.phase_ms,
        candidate_succeeded: rollout.candidate_succeeded,
        candidate_failed: rollout.candidate_failed,
        strikes: rollout.strikes,
        probes: rollout.probes.into_iter().map(probe).collect(),
        rollback: rollout.rollback.map(rollback),
    }
}

fn probe(wire::Probe { prompt, stable, candidate }: wire::Probe) -> Probe {
    let image = |wire::ProbeImage { digest, elapsed_ms }| ProbeImage { digest, elapsed_ms };
    Probe { prompt, stable: stable.map(image), candidate: candidate.map(image) }
}

fn rollback(rollback: wire::Rollback) -> Rollback {
    use wire::rollback::Cause;
    let cause = match rollback.cause() {
        Cause::Requested => RollbackCause::Requested,
        Cause::DiskFull => RollbackCause::DiskFull,
        Cause::LoadFailed => RollbackCause::LoadFailed,
        Cause::ProbeFailed => RollbackCause::ProbeFailed,
        Cause::Slower => RollbackCause::Slower,
        Cause::JobsFailed => RollbackCause::JobsFailed,
        Cause::CanariesLost => RollbackCause::CanariesLost,
        // Its detail says so.
        Cause::Unspecified | Cause::TimedOut => RollbackCause::Unknown,
    };
    Rollback { cause, node: some(rollback.node), detail: rollback.detail }
}

pub(crate) fn loras(reply: wire::ListLorasReply) -> Vec<LoraEntry> {
    let entry = |entry: wire::LoraEntry| {
        let wire::LoraEntry { name, registered, digest, bytes, nodes, trigger_words } = entry;
        LoraEntry { name, registered, digest: filled(digest), bytes, nodes, trigger_words }
    };
    reply.loras.into_iter().map(entry).collect()
}
