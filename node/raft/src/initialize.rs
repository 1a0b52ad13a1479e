//! Bootstraps a cluster.

use super::disk_identity::{self, DiskReport};
use super::node::{Inner, RaftNode};
use atelier_state::NodeId;
use openraft::errors::{Fatal, InitializeError, RaftError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The retry interval for a member that has not reported its disk id.
const ASK_AGAIN_MS: u64 = 200;

/// Why a cluster was not initialised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitializeClusterError {
    /// This node is not among the members; initialise on one that is.
    #[error("node {0} is not among the members that it should initialise")]
    NotMember(NodeId),
    /// The cluster already exists, and this node has lost its data. The text says what to do.
    #[error("{0}")]
    Emptied(String),
    /// This node has stopped participating.
    #[error("the node stopped participating: {0}")]
    Stopped(String),
}

impl RaftNode {
    /// Bootstraps a cluster of these voters. Call it on one node; it does nothing if that node is
    /// already initialised.
    ///
    /// Waits for a response from every voter, so that the membership records each disk id, and a
    /// node with an emptied disk cannot form a second cluster.
    ///
    /// # Errors
    /// See [`InitializeClusterError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the cluster may or may not be formed; call it again.
    pub async fn initialize(
        &self,
        members: BTreeMap<NodeId, String>,
    ) -> Result<(), InitializeClusterError> {
        // The leader may have detected the emptied disk first, which stops this node.
        let stopped = |fatal: Fatal<_>| match self.inner.disk.unfit() {
            Some(reason) => InitializeClusterError::Emptied(reason.clone()),
            None => InitializeClusterError::Stopped(fatal.to_string()),
        };
        if self.inner.raft.is_initialized().await.map_err(stopped)? {
            return Ok(());
        }

        let members = self.with_disks(members).await?;
        match self.inner.raft.initialize(members).await {
            // `NotAllowed`: the node was initialised concurrently.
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

    /// Keeps an empty node out of any cluster until it restarts. Its status reports the reason.
    pub fn stay_out(&self, reason: String) {
        self.inner.disk.stay_out(reason);
    }

    /// Sets or clears the reason why this empty node delays the bootstrap.
    pub fn set_founding_delay(&self, reason: Option<String>) {
        self.inner.founding_delay.send_replace(reason);
    }

    /// Returns whether this node is or was in a cluster; true if that cannot be determined.
    pub async fn is_initialized(&self) -> bool {
        self.inner.raft.is_initialized().await.unwrap_or(true)
    }

    /// Requests each member's disk id, and retries until all have responded.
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
