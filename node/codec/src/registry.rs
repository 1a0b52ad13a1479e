//! Encodes and decodes the model registry and its changes.

mod rollout;

use super::{DecodeError, array};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::registry_change::Change;
use atelier_state::registry::{
    Blob, LoraFiles, Manifest, NodeModels, Registry, RegistryChange, RegistryRefusal, StorageFault,
    StorageFaultKind, VariantOrigin, Version,
};
use atelier_state::{Digest, LogIndex, NodeId};
use bytes::Bytes;

/// Encodes a change.
pub(crate) fn change_to_proto(change: &RegistryChange) -> pb::RegistryChange {
    let change = match change {
        RegistryChange::Report(node, models) => {
            Change::Report(report_to_proto(*node, models.as_ref()))
        }
        RegistryChange::Follow(version) => Change::Follow(digest_to_proto(*version)),
        RegistryChange::Add { name, manifest, activates } => Change::Add(pb::AddVersion {
            name: name.clone(),
            model: Some(manifest_to_proto(manifest)),
            activates: *activates,
        }),
        RegistryChange::Remove(name) => Change::Remove(name.clone()),
        RegistryChange::Start(plan) => {
            Change::Start(pb::StartRollout { plan: Some(rollout::plan_to_proto(plan)) })
        }
        RegistryChange::Advance(number, step) => Change::Advance(pb::AdvanceRollout {
            rollout: number.0,
            step: Some(rollout::step_to_proto(step)),
        }),
        RegistryChange::SetLora(name, files) => Change::SetLora(lora_to_proto(name, *files)),
    };
    pb::RegistryChange { change: Some(change) }
}

/// Decodes a change.
pub(crate) fn change_from_proto(
    change: Option<pb::RegistryChange>,
) -> Result<RegistryChange, DecodeError> {
    let change = change.and_then(|change| change.change);
    Ok(match change.ok_or_else(|| DecodeError::missing("registry.change").newer())? {
        Change::Report(pb::NodeReport { node, models }) => {
            RegistryChange::Report(NodeId(node), models.map(models_from_proto).transpose()?)
        }
        Change::Follow(version) => RegistryChange::Follow(digest_from_proto(&version)?),
        Change::Add(pb::AddVersion { name, model, activates }) => {
            let manifest = manifest_from_proto(required("registry.add.model", model)?)?;
            RegistryChange::Add { name, manifest, activates }
        }
        Change::Remove(name) => RegistryChange::Remove(name),
        Change::Start(start) => RegistryChange::Start(rollout::plan_from_proto(start.plan)?),
        Change::Advance(pb::AdvanceRollout { rollout: number, step }) => {
            RegistryChange::Advance(LogIndex(number), rollout::step_from_proto(step)?)
        }
        Change::SetLora(pb::LoraRecord { name, files }) => {
            RegistryChange::SetLora(name, files.map(lora_from_proto).transpose()?)
        }
    })
}

/// Encodes the registry for a snapshot.
pub fn registry_to_proto(registry: &Registry) -> pb::RegistrySnapshot {
    let Registry { versions, active, pinned, previous, rollout, loras, nodes } = registry;
    let version = |Version { name, manifest, added_ms }: &Version| pb::VersionRecord {
        name: name.clone(),
        model: Some(manifest_to_proto(manifest)),
        added_ms: *added_ms,
    };
    pb::RegistrySnapshot {
        versions: versions.iter().map(version).collect(),
        active: active.map(digest_to_proto).unwrap_or_default(),
        pinned: *pinned,
        previous: previous.map(digest_to_proto).unwrap_or_default(),
        rollout: rollout.as_ref().map(rollout::to_proto),
        loras: loras.iter().map(|(name, files)| lora_to_proto(name, Some(*files))).collect(),
        nodes: nodes.iter().map(|(node, models)| report_to_proto(*node, Some(models))).collect(),
    }
}

/// Decodes the registry of a snapshot.
///
/// # Errors
/// A field is missing or invalid.
pub fn registry_from_proto(registry: pb::RegistrySnapshot) -> Result<Registry, DecodeError> {
    let optional = |id: &[u8]| (!id.is_empty()).then(|| digest_from_proto(id)).transpose();
    let version = |pb::VersionRecord { name, model, added_ms }| {
        let manifest = manifest_from_proto(required("registry.version.model", model)?)?;
        Ok(Version { name, manifest, added_ms })
    };
    let lora = |pb::LoraRecord { name, files }| {
        Ok::<_, DecodeError>((name, lora_from_proto(required("registry.lora.files", files)?)?))
    };
    let node = |pb::NodeReport { node, models }| {
        Ok((NodeId(node), models_from_proto(required("registry.node.models", models)?)?))
    };
    Ok(Registry {
        versions: registry.versions.into_iter().map(version).collect::<Result<_, _>>()?,
        active: optional(&registry.active)?,
        pinned: registry.pinned,
        previous: optional(&registry.previous)?,
        rollout: registry.rollout.map(rollout::from_proto).transpose()?,
        loras: registry.loras.into_iter().map(lora).collect::<Result<_, _>>()?,
        nodes: registry.nodes.into_iter().map(node).collect::<Result<_, _>>()?,
    })
}

/// Decodes the number of a refusal.
pub(crate) fn refusal_from_proto(number: u64) -> Result<RegistryRefusal, DecodeError> {
    let all = [
        RegistryRefusal::WrongVersion,
        RegistryRefusal::UnknownVersion,
        RegistryRefusal::NameTaken,
        RegistryRefusal::AlreadyRegistered,
        RegistryRefusal::VersionsFull,
        RegistryRefusal::InUse,
        RegistryRefusal::RolloutInProgress,
        RegistryRefusal::WrongPhase,
        RegistryRefusal::Pinned,
        RegistryRefusal::Mixed,
        RegistryRefusal::NoActiveVersion,
        RegistryRefusal::LorasFull,
    ];
    required("refused.number", all.into_iter().find(|it| *it as u64 == number))
}

fn report_to_proto(node: NodeId, models: Option<&NodeModels>) -> pb::NodeReport {
    let fault = |StorageFault { version, kind, detail }: &StorageFault| pb::StorageFault {
        version: digest_to_proto(*version),
        kind: *kind as u32,
        detail: detail.clone(),
    };
    let models = models.map(|models| pb::NodeModels {
        own: models.own.as_ref().map(manifest_to_proto),
        stored: models.stored.iter().copied().map(digest_to_proto).collect(),
        fault: models.fault.as_ref().map(fault),
    });
    pb::NodeReport { node: node.0, models }
}

fn models_from_proto(models: pb::NodeModels) -> Result<NodeModels, DecodeError> {
    let fault = |pb::StorageFault { version, kind, detail }| {
        let kinds = [StorageFaultKind::Disk, StorageFaultKind::Unavailable];
        let kind =
            required("registry.fault.kind", kinds.into_iter().find(|it| *it as u32 == kind))?;
        Ok(StorageFault { version: digest_from_proto(&version)?, kind, detail })
    };
    Ok(NodeModels {
        own: models.own.map(manifest_from_proto).transpose()?,
        stored: models.stored.iter().map(|id| digest_from_proto(id)).collect::<Result<_, _>>()?,
        fault: models.fault.map(fault).transpose()?,
    })
}

fn manifest_to_proto(manifest: &Manifest) -> pb::Model {
    let file = |(path, blob): (&String, &Blob)| pb::ManifestFile {
        path: path.clone(),
        content: Some(blob_to_proto(*blob)),
    };
    let files = manifest.files().iter().map(file).collect();
    let variant_origin = manifest.variant_origin().map_or("", VariantOrigin::code).to_owned();
    pb::Model { family: manifest.family().to_owned(), files, variant_origin }
}

fn manifest_from_proto(model: pb::Model) -> Result<Manifest, DecodeError> {
    let file = |pb::ManifestFile { path, content }| Ok((path, blob_from_proto(content)?));
    let files = model.files.into_iter().map(file).collect::<Result<Vec<_>, _>>()?;
    let manifest = Manifest::new(&model.family, files)
        .map_err(|error| DecodeError::new("registry.model", error.to_string()))?;
    Ok(manifest.with_variant_origin(VariantOrigin::from_code(&model.variant_origin)))
}

fn lora_to_proto(name: &str, files: Option<LoraFiles>) -> pb::LoraRecord {
    let files = files.map(|LoraFiles { weights, config }| pb::LoraFiles {
        weights: Some(blob_to_proto(weights)),
        config: config.map(blob_to_proto),
    });
    pb::LoraRecord { name: name.to_owned(), files }
}

fn lora_from_proto(files: pb::LoraFiles) -> Result<LoraFiles, DecodeError> {
    let config = files.config.map(|config| blob_from_proto(Some(config))).transpose()?;
    Ok(LoraFiles { weights: blob_from_proto(files.weights)?, config })
}

fn blob_to_proto(blob: Blob) -> pb::Blob {
    pb::Blob { digest: digest_to_proto(blob.digest), bytes: blob.bytes }
}

fn blob_from_proto(blob: Option<pb::Blob>) -> Result<Blob, DecodeError> {
    let blob = required("registry.blob", blob)?;
    Ok(Blob { digest: digest_from_proto(&blob.digest)?, bytes: blob.bytes })
}

fn digest_to_proto(digest: Digest) -> Bytes {
    Bytes::copy_from_slice(&digest.0)
}

fn digest_from_proto(bytes: &[u8]) -> Result<Digest, DecodeError> {
    array("registry.digest", bytes).map(Digest)
}

fn required<T>(what: &'static str, value: Option<T>) -> Result<T, DecodeError> {
    value.ok_or_else(|| DecodeError::missing(what))
}
