//! Sets the cluster's id, and records the nodes' storage.

use crate::cluster::ClusterChange;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::NodeId;
use crate::state::State;
use std::sync::Arc;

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
            ClusterChange::ReportStorage(node, None) => self.remove_node_storage(*node),
            ClusterChange::ReportStorage(node, Some(report)) => {
                self.node(*node).ok_or(Refusal::UnknownNode)?;
                Arc::make_mut(&mut self.cluster).storage.insert(*node, report.clone());
            }
        }
        Ok(Reply::Done)
    }

    pub(super) fn remove_node_storage(&mut self, node: NodeId) {
        if self.cluster.storage.contains_key(&node) {
            Arc::make_mut(&mut self.cluster).storage.remove(&node);
        }
    }
}
