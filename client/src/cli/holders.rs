//! Finds the members that store each model version, LoRA and ControlNet, for the list commands.

use std::time::Duration;

use atelier_client::{Client, Inventory, InventoryScope, ModelVersion, NodeId};
use tokio::time::timeout;

use crate::cli::output::text::{ids, named, note};

/// How long the report may delay a list. A node waits at most 2 s for the members.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The holders, as far as they are known.
#[derive(Default)]
pub(crate) struct Holders(Option<Inventory>);

impl Holders {
    /// Asks the cluster. Nothing is known with a tenant's key, from an older node, or on any error.
    pub(crate) async fn read(client: &Client) -> Self {
        let report = timeout(TIMEOUT, client.inventory(InventoryScope::Registered)).await;
        Self(report.ok().and_then(Result::ok).flatten())
    }

    pub(crate) fn of(&self, kind: &str, name: &str) -> Option<Vec<NodeId>> {
        self.0.as_ref()?.holders(kind, name).map(<[NodeId]>::to_vec)
    }

    /// A version without a name is listed under its label.
    pub(crate) fn of_version(&self, version: &ModelVersion) -> Option<Vec<NodeId>> {
        self.of("model", if version.name.is_empty() { &version.model } else { &version.name })
    }

    /// Says which members are missing from the column.
    pub(crate) fn note_unresponsive(&self) {
        if let Some(report) = self.0.as_ref().filter(|it| !it.unresponsive.is_empty()) {
            note(&format!("{} did not report, and may have copies", named(&report.unresponsive)));
        }
    }
}

/// Formats the column `stored on`, in which a dash means that the holders are not known.
pub(crate) fn cell(holders: Option<Vec<NodeId>>) -> String {
    match holders {
        Some(nodes) if nodes.is_empty() => "none".to_owned(),
        Some(nodes) => ids(&nodes),
        None => "-".to_owned(),
    }
}
