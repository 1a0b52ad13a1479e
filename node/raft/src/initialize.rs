//! Founds a cluster.

use super::disk_identity::{self, DiskReport};
use super::node::{Inner, RaftNode};
use atelier_state::NodeId;
use openraft::errors::{Fatal, InitializeError, RaftError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Between two requests to a member that has not reported its disk.
const ASK_AGAIN_MS: u64 = 200;

/// Why a cluster was not initialised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitializeClusterError {
    /// This node is not among the members; initialise on one that is.
    #[error("node {0} is not among the members that it should initialise")]
    NotMember(NodeId),
    /// The cluster was formed before, and this node has forgotten it. The text says what to do.
    #[error("{0}")]
    Emptied(String),
    /// This node takes no part any more.
    #[error("the node stopped participating: {0}")]
    Stopped(String),
}

impl RaftNode {
    /// Forms a cluster of these voters. Once, on one node; where there is a cluster already, it does nothing.
    ///
    /// It waits until each of them has answered, so that the membership names the disk of each, and so that a node
    /// whose disk was emptied does not form a second cluster.
    ///
    /// # Errors
    /// As the variants of [`InitializeClusterError`] say.
    ///
    /// # Cancel safety
    /// Dropping the future leaves it open whether the cluster is formed; ask again.
    pub async fn initialize(
        &self,
        members: BTreeMap<NodeId, String>,
    ) -> Result<(), InitializeClusterError> {
        // Who leads may have found this node out first, and then it has stopped for that reason.
        let stopped = |fatal: Fatal<_>| match self.inner.disk.unfit() {
            Some(reason) => InitializeClusterError::Emptied(reason.clone()),
            None => InitializeClusterError::Stopped(fatal.to_string()),
        };
        if self.inner.raft.is_initialized().await.map_err(stopped)? {
            return Ok(());
        }
        let members = self.with_disks(members).await?;
        match self.inner.raft.initialize(members).await {
            // Another one was quicker.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(InitializeError::NotInMembers(_))) => {
                Err(InitializeClusterError::NotMember(self.inner.options.node))
            }
            Err(RaftError::APIError(invalid)) => {
                Err(InitializeClusterError::Stopped(invalid.to_string()))
            }
            Err(RaftError::Fatal(fatal)) => Err(stopped(fatal)),
        }
    }

    /// Keeps an empty node from founding or joining a cluster until it restarts. Its status has the reason.
    pub fn stay_out(&self, reason: String) {
        self.inner.disk.stay_out(reason);
    }

    /// Reports why this empty node founds no cluster yet, or that it no longer waits.
    pub fn set_founding_delay(&self, reason: Option<String>) {
        self.inner.founding_delay.send_replace(reason);
    }

    /// Says whether this node belongs to a cluster, or did; yes where it cannot tell.
    pub async fn is_initialized(&self) -> bool {
        self.inner.raft.is_initialized().await.unwrap_or(true)
    }

    /// Asks every member for its disk until all have answered.
    async fn with_disks(
        &self,
        members: BTreeMap<NodeId, String>,
    ) -> Result<BTreeMap<u64, String>, InitializeClusterError> {
        let Inner { dial, disk: own, options, .. } = &*self.inner;
        let mut found = BTreeMap::new();
        let mut silent = BTreeSet::new();
        for (node, address) in members {
            let mut report =
                Ok(DiskReport { id: Some(own.id), blank: true, ..DiskReport::default() });
            if node != options.node {
                report =
                    disk_identity::ask(dial.as_ref(), &options.cluster, node.0, &address).await;
            }
            while let Err(silence) = report {
                if silent.insert(node) {
                    let (node, at, reason) = (node.0, &address, silence.message());
                    tracing::info!(node, at, reason, "waits for a member to form the cluster");
                }
                if let Some(reason) = own.unfit() {
                    return Err(InitializeClusterError::Emptied(reason.clone()));
                }
                tokio::time::sleep(Duration::from_millis(ASK_AGAIN_MS)).await;
                report =
                    disk_identity::ask(dial.as_ref(), &options.cluster, node.0, &address).await;
            }
            match report {
                Ok(report) if report.blank => {
                    found.insert(node.0, disk_identity::member(&address, report.id));
                }
                _ => {
                    let reason = own.was_emptied(&format!("node {} holds its log", node.0));
                    return Err(InitializeClusterError::Emptied(reason));
                }
            }
        }
        Ok(found)
    }
}
