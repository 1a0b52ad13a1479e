//! The port of the replicated log.

use crate::view::{View, ViewHandle};
use atelier_state::{Command, LogIndex, NodeId, Reply};
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// Orders commands for the whole cluster and applies them on this node.
pub trait Log: Send + Sync + 'static {
    /// Appends one entry of commands and waits until it is applied locally. Leader only.
    ///
    /// On success, [`Log::view`] includes the entry. There is no timeout: the caller enforces one
    /// by dropping the future, and the outcome is then unknown.
    ///
    /// # Errors
    /// - [`ProposeError::NotLeader`]: nothing was appended; retry on the leader, or wait for one.
    /// - [`ProposeError::Refused`]: nothing was appended; the entry is empty or too large.
    /// - [`ProposeError::Unknown`]: it may have been applied; retry with the same ids.
    /// - [`ProposeError::Stopped`]: this node has stopped; the outcome is also unknown.
    ///
    /// # Cancel safety
    /// The entry may still be applied after the future is dropped.
    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Proposed, ProposeError>>;

    /// Watches the node's Raft status. The view already includes what a status reports as applied.
    fn status(&self) -> watch::Receiver<RaftStatus>;

    /// Watches the applied state. A slow reader sees only the newest one.
    fn view(&self) -> watch::Receiver<View>;

    /// Returns [`Log::view`] as a handle, whose readers cannot deadlock.
    fn view_handle(&self) -> ViewHandle {
        self.view().into()
    }

    /// Returns the index for a linearizable read (Raft's ReadIndex), once a quorum has confirmed
    /// the leadership. Every write acknowledged before the call is at or below it.
    ///
    /// # Errors
    /// If this node is not the leader, or cannot confirm that it still is.
    fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, String>>;

    /// Sets the workers to which the leader may assign jobs; empty once it no longer leads. If no
    /// job is queued, the entry that accepts a job may also assign it to one of them.
    fn trust(&self, workers: &BTreeSet<NodeId>) {
        // By default, all assignments are left to the scheduler.
        let _ = workers;
    }

    /// Returns the consensus faults that this node has detected.
    fn diagnosis(&self) -> Diagnosis {
        Diagnosis::default()
    }
}

/// Consensus faults that a [`RaftStatus`] does not show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The old and the new voters of a joint configuration that has lasted too long.
    pub lasting_joint: Option<[BTreeSet<NodeId>; 2]>,
    /// Where a copy of this node's data directory was started recently.
    pub clone: Option<String>,
    /// The slowest voter and its round trip, if too few are fast enough for the heartbeat timeout.
    pub slow_voter: Option<(NodeId, Duration)>,
    /// Why this empty node delays the bootstrap.
    pub founding_delay: Option<String>,
}

/// An entry that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// Its log index.
    pub log_index: LogIndex,
    /// One reply per command, in order.
    pub replies: Vec<Reply>,
}

/// Why a proposal has no replies.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader.
    #[error("this node is not the leader{}", leader_hint(.leader))]
    NotLeader {
        /// The leader and its address, if known.
        leader: Option<(NodeId, String)>,
    },
    /// The entry is empty or exceeds a limit.
    #[error("{0}")]
    Refused(String),
    /// The outcome is unknown: retry with the same ids.
    #[error("the outcome is unknown: {0}; propose the same ids again")]
    Unknown(String),
    /// The node stopped; the outcome is unknown.
    #[error("the node stopped taking part: {0}")]
    Stopped(String),
}

/// A node's Raft status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// This node.
    pub node: NodeId,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// This node leads and has applied its first entry as leader, so its view is current.
    pub is_leader: bool,
    /// The current term. Several leaders may share a term, so never use it as a fencing token.
    pub term: u64,
    /// The index of the last local entry.
    pub last_log: LogIndex,
    /// The highest commit index that this node knows.
    pub committed: LogIndex,
    /// The index of the last entry applied locally.
    pub applied: LogIndex,
    /// The last index in the newest local snapshot; 0 before the first.
    pub snapshot: LogIndex,
    /// The voters; during a membership change, those of both configurations.
    pub voters: BTreeSet<NodeId>,
    /// Members that replicate without voting.
    pub learners: BTreeSet<NodeId>,
    /// This node is or was a voter.
    pub has_voted: bool,
    /// Each member's address.
    pub addresses: BTreeMap<NodeId, String>,
    /// Each member's match index; empty unless this node leads.
    pub matched: BTreeMap<NodeId, LogIndex>,
    /// Members that refuse connections for heartbeats; empty unless this node leads.
    pub refusing: BTreeSet<NodeId>,
    /// This node leads, and a quorum responded within the longest election timeout.
    pub quorum_acked: bool,
    /// Why this node has stopped participating. Only a restart brings it back.
    pub stopped: Option<String>,
}

impl RaftStatus {
    /// Whether this node follows a leader, or leads with a quorum.
    #[must_use]
    pub fn is_led(&self) -> bool {
        let is_led = |leader| leader != self.node || self.quorum_acked;
        self.stopped.is_none() && self.leader.is_some_and(is_led)
    }

    /// Whether this node has a leader and has applied every entry that it knows is committed.
    #[must_use]
    pub fn follows_closely(&self) -> bool {
        self.leader.is_some() && self.stopped.is_none() && self.applied >= self.committed
    }
}

impl Default for RaftStatus {
    /// Returns an empty status, with the invalid node id 0.
    fn default() -> RaftStatus {
        RaftStatus {
            node: NodeId(0),
            leader: None,
            is_leader: false,
            term: 0,
            last_log: LogIndex(0),
            committed: LogIndex(0),
            applied: LogIndex(0),
            snapshot: LogIndex(0),
            voters: BTreeSet::new(),
            learners: BTreeSet::new(),
            has_voted: false,
            addresses: BTreeMap::new(),
            matched: BTreeMap::new(),
            refusing: BTreeSet::new(),
            quorum_acked: false,
            stopped: None,
        }
    }
}

fn leader_hint(leader: &Option<(NodeId, String)>) -> String {
    match leader {
        Some((node, address)) => format!("; node {node} at {address} does"),
        None => " and knows of no leader; try again later".to_owned(),
    }
}
