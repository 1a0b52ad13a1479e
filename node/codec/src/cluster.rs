//! Encodes and decodes the cluster's id and the nodes' storage.

use crate::erasure::{erasure_to_proto, step_to_proto};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::command::Command as Kind;
use atelier_state::cluster::{Cluster, ClusterChange, Marker, StorageReport};
use atelier_state::space::Space;
use atelier_state::{LogIndex, NodeId};

pub(crate) fn change_to_proto(change: &ClusterChange) -> Kind {
    match change {
        &ClusterChange::Identify { id, is_upgraded } => {
            Kind::IdentifyCluster(pb::IdentifyCluster { id, upgraded: is_upgraded })
        }
        ClusterChange::ReportStorage(node, report) => {
            Kind::ReportStorage(storage_to_proto(*node, report.as_ref()))
        }
        ClusterChange::ReportSpace(node, space) => Kind::ReportSpace(space_to_proto((node, space))),
        ClusterChange::Restore(at_ms) => Kind::Restore(*at_ms),
        ClusterChange::Erase(scope, step) => Kind::Erase(step_to_proto(scope, step)),
        ClusterChange::MarkStorage(node, location) => {
            Kind::MarkStorage(marker_to_proto((location, &Marker::WrittenBy(*node))))
        }
        other => crate::without_encoding(other),
    }
}

fn marker_to_proto((location, marker): (&String, &Marker)) -> pb::StorageMarker {
    pb::StorageMarker { location: location.clone(), node: marker.writer().map_or(0, |it| it.0) }
}

fn marker_from_proto(pb::StorageMarker { location, node }: pb::StorageMarker) -> (String, Marker) {
    (location, if node == 0 { Marker::Awaited } else { Marker::WrittenBy(NodeId(node)) })
}

fn storage_to_proto(node: NodeId, report: Option<&StorageReport>) -> pb::NodeStorage {
    pb::NodeStorage {
        node: node.0,
        location: report.map(|report| report.location.clone()).unwrap_or_default(),
        encryption: report.and_then(|report| report.encryption.clone()),
    }
}

pub(crate) fn storage_from_proto(storage: pb::NodeStorage) -> (NodeId, Option<StorageReport>) {
    let pb::NodeStorage { node, location, encryption } = storage;
    (NodeId(node), (!location.is_empty()).then(|| StorageReport::new(location, encryption)))
}

fn space_to_proto((node, space): (&NodeId, &Space)) -> pb::NodeSpace {
    let Space { free_bytes, full_store_bytes, is_bounded, .. } = *space;
    pb::NodeSpace { node: node.0, free_bytes, full_store_bytes, bounded: is_bounded }
}

pub(crate) fn space_from_proto(space: pb::NodeSpace) -> (NodeId, Space) {
    let mut report = Space::new(space.free_bytes, space.full_store_bytes);
    report.is_bounded = space.bounded;
    (NodeId(space.node), report)
}

/// Encodes the cluster's id and storage for a snapshot.
pub fn cluster_to_proto(cluster: &Cluster) -> pb::ClusterSnapshot {
    let storage = cluster.storage.iter().map(|(node, it)| storage_to_proto(*node, Some(it)));
    pb::ClusterSnapshot {
        id: cluster.id,
        upgraded_at: cluster.upgraded_at.0,
        storage: storage.collect(),
        space: cluster.space.iter().map(space_to_proto).collect(),
        restored_ms: cluster.restored_ms,
        erasures: cluster.erasures.iter().map(erasure_to_proto).collect(),
        markers: cluster.markers.iter().map(marker_to_proto).collect(),
    }
}

/// Decodes what [`cluster_to_proto`] returns, except the [erasures](crate::erasure).
pub fn cluster_from_proto(snapshot: pb::ClusterSnapshot) -> Cluster {
    let reports = snapshot.storage.into_iter().map(storage_from_proto);
    let mut cluster = Cluster::default();
    cluster.id = snapshot.id;
    cluster.upgraded_at = LogIndex(snapshot.upgraded_at);
    cluster.storage = reports.filter_map(|(node, report)| Some((node, report?))).collect();
    cluster.space = snapshot.space.into_iter().map(space_from_proto).collect();
    cluster.restored_ms = snapshot.restored_ms;
    cluster.markers = snapshot.markers.into_iter().map(marker_from_proto).collect();
    cluster
}
