//! Sets the cluster's id, and records the nodes' storage and space.

use crate::cluster::{Cluster, ClusterChange, Marker};
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::NodeId;
use crate::space::Space;
use crate::state::State;
use std::sync::Arc;

/// At so many markers, those of locations that no node uses are dropped.
const MARKERS_MAX: usize = 128;

impl State {
    pub(super) fn change_cluster(
        &mut self,
        index: LogIndex,
        change: &ClusterChange,
    ) -> Result<Reply, Refusal> {
        match change {
            ClusterChange::Identify { .. } if self.cluster.id != 0 => {}
            ClusterChange::Identify { id, is_upgraded } => {
                let cluster = Arc::make_mut(&mut self.cluster);
                cluster.id = *id;
                cluster.upgraded_at = if *is_upgraded { index } else { LogIndex(0) };
            }
            ClusterChange::Restore(at_ms) => {
                Arc::make_mut(&mut self.cluster).restored_ms = *at_ms;
                self.repeat_unfinished_webhooks();
                // The terms begin again.
                self.history.term = 0;
            }
            ClusterChange::Erase(scope, step) => self.erase(index, scope, step)?,
            ClusterChange::MarkStorage(node, location) => self.mark_storage(*node, location),
            ClusterChange::ReportSpace(node, space) => {
                self.node(*node).ok_or(Refusal::UnknownNode)?;
                self.record_space(*node, *space);
            }
            ClusterChange::ReportStorage(node, None) => self.remove_node_storage(*node),
            ClusterChange::ReportStorage(node, Some(report)) => {
                self.node(*node).ok_or(Refusal::UnknownNode)?;
                Arc::make_mut(&mut self.cluster).storage.insert(*node, report.clone());
            }
        }
        Ok(Reply::Done)
    }

    fn mark_storage(&mut self, node: NodeId, location: &str) {
        if self.marker_of(location).and_then(Marker::writer).is_some() {
            return;
        }

        let Cluster { markers, storage, .. } = Arc::make_mut(&mut self.cluster);
        if markers.len() >= MARKERS_MAX {
            markers.retain(|known, _| storage.values().any(|it| it.location == *known));
        }
        markers.insert(location.to_owned(), Marker::WrittenBy(node));
    }

    /// Records which storages were in use before there were markers.
    pub(super) fn await_markers(&mut self) {
        let Cluster { markers, storage, .. } = Arc::make_mut(&mut self.cluster);
        markers.extend(storage.values().map(|it| (it.location.clone(), Marker::Awaited)));
    }

    pub(super) fn record_space(&mut self, node: NodeId, space: Space) {
        let free_bytes = space.free_bytes.map(|it| it.saturating_add(self.results.total));
        let reports = &mut Arc::make_mut(&mut self.cluster).space;
        if space == Space::default() {
            reports.remove(&node);
        } else {
            reports.insert(node, Space { free_bytes, ..space });
        }
    }

    pub(super) fn remove_node_storage(&mut self, node: NodeId) {
        if self.cluster.storage.contains_key(&node) {
            Arc::make_mut(&mut self.cluster).storage.remove(&node);
        }
    }
}
