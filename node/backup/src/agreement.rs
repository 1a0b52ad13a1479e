//! Keeps a node whose storage settings differ from the cluster's from writing backups or results.
//!
//! The other nodes could not read what it wrote elsewhere, and a backup without the cluster's
//! recipients would expose prompts. Another node then takes over the work.

use crate::BackupSettings;
use atelier_ports::blobs::BlobStore;
use atelier_state::cluster::StorageReport;
use atelier_state::{NodeId, State};

pub(crate) fn check_location(
    state: &State,
    node: NodeId,
    store: &dyn BlobStore,
) -> Result<(), String> {
    refuse("storage.url", state.cluster().other_location(node, store.location()))
}

pub(crate) fn check_encryption(
    state: &State,
    node: NodeId,
    settings: &BackupSettings,
) -> Result<(), String> {
    let other = state.cluster().other_encryption(node, &settings.recipients.fingerprint());
    refuse("backup.recipients", other)
}

/// Refuses to begin unencrypted backups in a storage if only a default asks for them, and another
/// node keeps backups out of that storage.
pub(crate) fn check_plain_backup(
    state: &State,
    node: NodeId,
    settings: &BackupSettings,
) -> Result<(), String> {
    if settings.storage.is_some() || !settings.recipients.keys().is_empty() {
        return Ok(());
    }

    let objects = |(other, report): &(&NodeId, &StorageReport)| {
        let is_witness = state.node(**other).is_some_and(|it| it.witness);
        **other != node && report.encryption.is_none() && !is_witness
    };
    let Some((other, _)) = state.cluster().storage.iter().find(objects) else { return Ok(()) };
    Err(format!(
        "this node writes no unencrypted backup to storage.url, because node {other} keeps backups \
         out of it; set backup.storage = false on this node too, or backup.storage = true to allow them"
    ))
}

fn refuse(key: &str, other: Option<NodeId>) -> Result<(), String> {
    other.map_or(Ok(()), |other| {
        Err(format!(
            "this node writes nothing, because its {key} differs from that of node {other}; give \
             every node the same {key}, and restart the nodes that you change"
        ))
    })
}
