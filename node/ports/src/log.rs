//! The port of the replicated log.

use crate::view::{View, ViewHandle};
use atelier_state::{Command, LogIndex, NodeId, Reply};
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// Orders commands for the whole cluster and applies them here.
pub trait Log: Send + Sync + 'static {
    /// Appends one entry of commands and waits until it is applied here; only the leader can.
    ///
    /// When it returns, [`Log::view`] shows the entry. It waits for a quorum for as long as it takes: the caller sets
    /// the deadline by dropping the future, and the outcome is then unknown.
    ///
    /// # Errors
    /// - [`ProposeError::NotLeader`]: nothing was appended; ask the leader it names, or wait for one.
    /// - [`ProposeError::Refused`]: nothing was appended; the entry is empty or too large.
    /// - [`ProposeError::Unknown`]: it may be applied or not; propose the same ids again.
    /// - [`ProposeError::Stopped`]: this node takes no part any more; the outcome is unknown too.
    ///
    /// # Cancel safety
    /// Dropping the future does not take the entry back: it may still be applied.
    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Proposed, ProposeError>>;

    /// Watches the node's part in the cluster. Whatever a status counts as applied, the view shows already.
    fn status(&self) -> watch::Receiver<RaftStatus>;

    /// Watches the applied state. A reader that is slow sees the newest one only.
    fn view(&self) -> watch::Receiver<View>;

    /// Returns [`Log::view`] as a handle, whose readers cannot deadlock.
    fn view_handle(&self) -> ViewHandle {
        self.view().into()
    }

    /// Asks for the read index: whatever anybody was told of before the question is in an entry at or below it. A leader
    /// knows it once a quorum has confirmed that it leads.
    ///
    /// # Errors
    /// Why this node does not know it: it does not lead, or may lead no more.
    fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, String>>;

    /// Says whom the leader would give work to now; nobody once it leads no more. A job that is accepted while nothing
    /// waits may then be given to one of them by the entry that accepts it.
    fn trust(&self, workers: &BTreeSet<NodeId>) {
        // A log that makes no such entries leaves it to the scheduler.
        let _ = workers;
    }

    /// Returns what this node has found out about faults of the consensus.
    fn diagnosis(&self) -> Diagnosis {
        Diagnosis::default()
    }
}

/// Faults of the consensus that a [`RaftStatus`] does not show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The old and the new voters of a joint configuration that has lasted too long.
    pub lasting_joint: Option<[BTreeSet<NodeId>; 2]>,
    /// Where a copy of this node's data directory was started recently.
    pub clone: Option<String>,
    /// The slowest voter and its round trip, if too few are fast enough for the heartbeat timeout.
    pub slow_voter: Option<(NodeId, Duration)>,
    /// Why this empty node founds no cluster yet.
    pub founding_delay: Option<String>,
}

/// An entry that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// Its place in the log.
    pub log_index: LogIndex,
    /// One for each command, in their order.
    pub replies: Vec<Reply>,
}

/// Why an entry was not applied, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another node leads, or none does.
    #[error("this node is not the leader{}", leader_hint(.leader))]
    NotLeader {
        /// Who leads and where it listens, as far as this node knows.
        leader: Option<(NodeId, String)>,
    },
    /// The entry breaks a limit.
    #[error("{0}")]
    Refused(String),
    /// The outcome is unknown: propose again with the same ids.
    #[error("the outcome is unknown: {0}; propose the same ids again")]
    Unknown(String),
    /// The node stopped; the outcome is unknown.
    #[error("the node stopped taking part: {0}")]
    Stopped(String),
}

/// A node's part in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// This node.
    pub node: NodeId,
    /// Who leads, as far as this node knows.
    pub leader: Option<NodeId>,
    /// This node leads and has applied the first entry of its leadership, so that its view is current.
    pub is_leader: bool,
    /// The election that this node knows of. Several leaders may share a term; never fence by it.
    pub term: u64,
    /// Index of the last entry here.
    pub last_log: LogIndex,
    /// Index up to which entries are agreed upon, as far as this node knows.
    pub committed: LogIndex,
    /// Index of the last entry that was applied here.
    pub applied: LogIndex,
    /// Index up to which the log is in the newest snapshot here; 0 before the first.
    pub snapshot: LogIndex,
    /// Members that vote. During a change of members those of either configuration.
    pub voters: BTreeSet<NodeId>,
    /// Members that only follow.
    pub learners: BTreeSet<NodeId>,
    /// This node has a vote, or had one before it was taken.
    pub has_voted: bool,
    /// Where each member listens.
    pub addresses: BTreeMap<NodeId, String>,
    /// How far each member has come; empty where this node does not lead.
    pub matched: BTreeMap<NodeId, LogIndex>,
    /// Members on whose machines nobody listens, as the leader's heartbeats find out; empty where this node does not lead.
    pub refusing: BTreeSet<NodeId>,
    /// This node leads and a quorum answered within the longest election timeout.
    pub quorum_acked: bool,
    /// Why this node takes no part any more; it comes back with a restart only.
    pub stopped: Option<String>,
}

impl RaftStatus {
    /// Whether this node follows a leader, or leads with a quorum.
    #[must_use]
    pub fn is_led(&self) -> bool {
        let is_led = |leader| leader != self.node || self.quorum_acked;
        self.stopped.is_none() && self.leader.is_some_and(is_led)
    }

    /// Whether what this node sees is what is agreed upon.
    #[must_use]
    pub fn follows_closely(&self) -> bool {
        self.leader.is_some() && self.stopped.is_none() && self.applied >= self.committed
    }
}

impl Default for RaftStatus {
    /// Makes the status of nobody, before anything is known.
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
