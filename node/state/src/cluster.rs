//! The cluster's id, and the object storage that each node writes to.
//!
//! A name does not identify a cluster: nodes that start on empty disks found another one with the
//! same name. Stored data is therefore named by the id, and only nodes that agree write it.

use crate::erasure::{ErasureStep, Erasures, Scope};
use crate::features;
use crate::reply::LogIndex;
use crate::roster::NodeId;
use crate::space::Space;
use crate::state::State;
use std::collections::BTreeMap;

/// What the cluster knows about itself. Empty below feature level 14.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cluster {
    /// Random, and set once; 0 until then. A restore keeps it.
    pub id: u64,
    /// For a cluster that ran without an id: the entry that gave it one. Backups without an id
    /// that end before this entry are its own. 0 for a cluster that always had an id.
    pub upgraded_at: LogIndex,
    /// The nodes that have object storage.
    pub storage: BTreeMap<NodeId, StorageReport>,
    /// The nodes that are short of space. Each figure of free bytes includes the results that were
    /// retained when it was reported; see [`State::space_of`]. From here on feature level 26.
    pub space: BTreeMap<NodeId, Space>,
    /// When it was last restored from a backup or recovered by force, in milliseconds; 0 if never.
    pub restored_ms: u64,
    /// The erasures in progress.
    pub erasures: Erasures,
    /// The storages that the cluster has used, by location. From feature level 27 on.
    pub markers: BTreeMap<String, Marker>,
}

/// What shows that a location holds the cluster's storage, and is no bare mount point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Marker {
    /// Nothing yet. An earlier release has used the storage, so it may hold data.
    Awaited,
    /// The object that this node has written there.
    WrittenBy(NodeId),
}

/// How a node uses object storage.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageReport {
    /// The storage's URL.
    pub location: String,
    /// Names the keys that it encrypts backups to; empty for none. `None` if it makes no backups.
    pub encryption: Option<String>,
}

/// One change of [`Cluster`]. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterChange {
    /// Sets the id, unless there is one.
    Identify {
        /// Not 0.
        id: u64,
        /// Whether the cluster may have made backups without an id.
        is_upgraded: bool,
    },
    /// Records a node's storage; `None` if it has none.
    ReportStorage(NodeId, Option<StorageReport>),
    /// Records a node's space for results. From here on feature level 26.
    ReportSpace(NodeId, Space),
    /// Records the time of a restore, in milliseconds.
    Restore(u64),
    /// Takes a step of an erasure.
    Erase(Scope, Box<ErasureStep>),
    /// Records that a node has written its marker to a location, unless that has one. Needs feature
    /// level 27.
    MarkStorage(NodeId, String),
}

impl ClusterChange {
    /// Returns the feature level that it needs.
    pub(crate) fn features(&self) -> u32 {
        match self {
            ClusterChange::MarkStorage(..) => features::RECORDED_FACTS,
            ClusterChange::ReportSpace(_, space) if space.is_bounded => features::RECORDED_FACTS,
            ClusterChange::Erase(_, step) if matches!(**step, ErasureStep::DropNames(_)) => {
                features::RECORDED_FACTS
            }
            ClusterChange::ReportSpace(..)
            | ClusterChange::Restore(_)
            | ClusterChange::Erase(..) => features::RESILIENCE,
            _ => features::CLUSTER_ID,
        }
    }
}

impl StorageReport {
    /// Creates a report.
    pub fn new(location: String, encryption: Option<String>) -> StorageReport {
        StorageReport { location, encryption }
    }
}

impl Marker {
    /// Returns the node that has written it.
    pub fn writer(self) -> Option<NodeId> {
        match self {
            Marker::Awaited => None,
            Marker::WrittenBy(node) => Some(node),
        }
    }
}

impl Cluster {
    /// Returns a node with another location than `node`'s, unless that is the most common one.
    ///
    /// In a tie every node gets one, because either side may be the mistake.
    pub fn other_location(&self, node: NodeId, location: &str) -> Option<NodeId> {
        let reports = self.storage.iter().map(|(node, it)| (*node, it.location.as_str()));
        prevailing(reports.collect(), (node, location))
    }

    /// As [`Cluster::other_location`], for backup encryption. Any keys prevail over none.
    pub fn other_encryption(&self, node: NodeId, encryption: &str) -> Option<NodeId> {
        let all = self.storage.iter().filter_map(|(id, it)| Some((*id, it.encryption.as_deref()?)));
        let others: BTreeMap<NodeId, &str> =
            all.filter(|(id, keys)| *id != node && !keys.is_empty()).collect();
        match encryption {
            "" => others.into_keys().next(),
            _ => prevailing(others, (node, encryption)),
        }
    }
}

fn prevailing<'a>(
    mut values: BTreeMap<NodeId, &'a str>,
    (node, own): (NodeId, &'a str),
) -> Option<NodeId> {
    values.insert(node, own);
    let count = |wanted: &str| values.values().filter(|value| **value == wanted).count();
    values.iter().find(|(_, it)| **it != own && count(it) >= count(own)).map(|(node, _)| *node)
}

impl State {
    /// Returns the cluster's id and storage.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the marker of a location; `None` if it is a new storage.
    pub fn marker_of(&self, location: &str) -> Option<Marker> {
        if self.records_facts() {
            return self.cluster.markers.get(location).copied();
        }
        let is_used = self.cluster.storage.values().any(|it| it.location == location);
        is_used.then_some(Marker::Awaited)
    }
}
