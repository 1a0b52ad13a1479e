//! Converts the registry to the client protocol.

use super::Models;
use crate::members::Roster;
use atelier_cluster::status::mismatch::loaded_own;
use atelier_engine::text_to_image::blob_to_wire;
use atelier_proto::client::v1 as wire;
use atelier_state::registry::{
    NodeModels, PROBE_PROMPTS, ProbeRun, Rollback, RollbackCause, Rollout, RolloutPhase,
    StorageFault, StorageFaultKind, VariantOrigin, Version, VersionId,
};
use atelier_state::{NodeId, State};
use futures_util::future::join_all;
use std::collections::BTreeSet;

impl Models {
    /// Describes the local view's registry, with the progress of the members that lack a version.
    pub(super) async fn models_reply(&self, alive: &BTreeSet<NodeId>) -> wire::ModelsReply {
        self.models_reply_of(Roster::All, alive).await
    }

    pub(super) async fn models_reply_of(
        &self,
        roster: Roster,
        alive: &BTreeSet<NodeId>,
    ) -> wire::ModelsReply {
        let state = self.replica.state();
        let mut reply = models_of(roster, &state, alive);
        if let Some(models) = &self.store {
            let versions = &reply.versions;
            let lacks_version = |node: &&mut wire::NodeModel| {
                node.alive
                    && !state.is_ephemeral(NodeId(node.node))
                    && versions.iter().any(|version| !node.stored.contains(&version.id))
            };
            let mut asked = Vec::new();
            for node in reply.nodes.iter_mut().filter(lacks_version) {
                asked.push(async move {
                    let transfer = models.transfer_of(NodeId(node.node)).await;
                    (node.fetched_bytes, node.fetch_total_bytes) = transfer;
                });
            }
            join_all(asked).await;
        }
        reply
    }
}

pub(crate) fn models(state: &State, alive: &BTreeSet<NodeId>) -> wire::ModelsReply {
    models_of(Roster::All, state, alive)
}

fn models_of(roster: Roster, state: &State, alive: &BTreeSet<NodeId>) -> wire::ModelsReply {
    let registry = state.registry();
    let id = |id: Option<VersionId>| id.map(|id| id.to_string()).unwrap_or_default();
    let nodes = registry.nodes.iter();
    let nodes = nodes.filter(|(id, _)| roster == Roster::All || !state.is_ephemeral(**id));
    let nodes = nodes.map(|(id, it)| node(state, *id, it, alive.contains(id)));
    wire::ModelsReply {
        active: id(registry.active),
        pinned: registry.pinned,
        mixed: state.settings().models_allow_mixed(),
        previous: id(registry.previous),
        versions: registry.versions.iter().map(version).collect(),
        nodes: nodes.collect(),
        rollout: registry.rollout.as_ref().map(rollout),
        features: state.features(),
    }
}

fn version(Version { name, manifest, added_ms }: &Version) -> wire::ModelVersion {
    let files = manifest.files().iter().map(|(path, blob)| wire::VersionFile {
        path: path.clone(),
        content: Some(blob_to_wire(*blob)),
    });
    wire::ModelVersion {
        id: manifest.id().to_string(),
        name: name.clone(),
        model: manifest.label().to_string(),
        bytes: manifest.bytes(),
        added_ms: *added_ms,
        files: files.collect(),
        variant: manifest.variant().unwrap_or_default().to_owned(),
        variant_origin: manifest.variant_origin().map_or("", VariantOrigin::code).to_owned(),
    }
}

fn node(state: &State, id: NodeId, models: &NodeModels, alive: bool) -> wire::NodeModel {
    let compared = loaded_own(state, id).zip(state.registry().active_version());
    let differing = compared.into_iter().flat_map(|(own, it)| own.differences(&it.manifest));
    let target = state.target_version(id).map(|version| version.manifest.label().to_string());
    // A node keeps the name of its last model while its engines load or are unfit.
    let ready = state.node(id).filter(|node| node.slots > 0);
    wire::NodeModel {
        node: id.0,
        alive,
        loaded: ready.map(|node| node.model.to_string()).unwrap_or_default(),
        target: target.unwrap_or_default(),
        eligible: state.has_eligible_version(id),
        stored: models.stored.iter().map(VersionId::to_string).collect(),
        differing_files: differing.map(str::to_owned).collect(),
        fault: models.fault.as_ref().map(fault),
        fetched_bytes: 0,
        fetch_total_bytes: 0,
    }
}

fn fault(StorageFault { version, kind, detail }: &StorageFault) -> wire::StorageFault {
    let kind = match kind {
        StorageFaultKind::Disk => wire::storage_fault::Kind::Disk,
        StorageFaultKind::Unavailable => wire::storage_fault::Kind::Unavailable,
    };
    wire::StorageFault { kind: kind.into(), version: version.to_string(), detail: detail.clone() }
}

pub(super) fn rollout(rollout: &Rollout) -> wire::Rollout {
    let phase = match rollout.phase {
        RolloutPhase::Fetching => wire::rollout::Phase::Fetching,
        RolloutPhase::Probing => wire::rollout::Phase::Probing,
        RolloutPhase::Canary => wire::rollout::Phase::Canary,
        RolloutPhase::Switching => wire::rollout::Phase::Switching,
        RolloutPhase::Succeeded => wire::rollout::Phase::Succeeded,
        RolloutPhase::RolledBack => wire::rollout::Phase::RolledBack,
    };
    wire::Rollout {
        number: rollout.number.0,
        from: rollout.from.to_string(),
        to: rollout.plan.to.to_string(),
        phase: phase.into(),
        share_percent: rollout.plan.share_percent,
        soak_s: rollout.plan.soak_s,
        manual: rollout.plan.manual,
        reverts: rollout.plan.reverts,
        canary: rollout.canary.map_or(0, |node| node.0),
        switched: rollout.switched.iter().map(|node| node.0).collect(),
        started_ms: rollout.started_ms,
        phase_ms: rollout.phase_ms,
        candidate_succeeded: rollout.succeeded,
        candidate_failed: rollout.failed.len() as u32,
        strikes: rollout.strikes,
        probes: probes(rollout),
        rollback: rollout.rollback.as_ref().map(rollback),
    }
}

/// Lists the prompts that have an image on either version.
fn probes(rollout: &Rollout) -> Vec<wire::Probe> {
    let image = |run: Option<&ProbeRun>, index: usize| {
        let (image, elapsed_ms) = run?.images.get(index)?;
        Some(wire::ProbeImage { digest: image.digest.to_string(), elapsed_ms: *elapsed_ms })
    };
    let probes = PROBE_PROMPTS.into_iter().enumerate().map(|(index, prompt)| wire::Probe {
        prompt: prompt.to_owned(),
        stable: image(rollout.stable_probes.as_ref(), index),
        candidate: image(rollout.candidate_probes.as_ref(), index),
    });
    probes.filter(|probe| probe.stable.is_some() || probe.candidate.is_some()).collect()
}

fn rollback(Rollback { cause, node, detail }: &Rollback) -> wire::Rollback {
    use wire::rollback::Cause;
    let cause = match cause {
        RollbackCause::Requested => Cause::Requested,
        RollbackCause::DiskFull => Cause::DiskFull,
        RollbackCause::LoadFailed => Cause::LoadFailed,
        RollbackCause::ProbeFailed => Cause::ProbeFailed,
        RollbackCause::Slower => Cause::Slower,
        RollbackCause::JobsFailed => Cause::JobsFailed,
        RollbackCause::CanariesLost => Cause::CanariesLost,
        RollbackCause::TimedOut => Cause::TimedOut,
        _ => Cause::Unspecified,
    };
    let node = node.map_or(0, |node| node.0);
    wire::Rollback { cause: cause.into(), node, detail: detail.clone() }
}
