//! Encodes and decodes the cluster's id and the nodes' storage.

use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::command::Command as Kind;
use atelier_state::cluster::{Cluster, ClusterChange, StorageReport};
use atelier_state::{LogIndex, NodeId};

pub(crate) fn change_to_proto(change: &ClusterChange) -> Kind {
    match change {
        &ClusterChange::Identify { id, is_upgraded } => {
            Kind::IdentifyCluster(pb::IdentifyCluster { id, upgraded: is_upgraded })
        }
        ClusterChange::ReportStorage(node, report) => {
            Kind::ReportStorage(storage_to_proto(*node, report.as_ref()))
        }
        other => crate::without_encoding(other),
    }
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

/// Encodes the cluster's id and storage for a snapshot.
pub fn cluster_to_proto(cluster: &Cluster) -> pb::ClusterSnapshot {
    let storage = cluster.storage.iter().map(|(node, it)| storage_to_proto(*node, Some(it)));
    let (id, upgraded_at) = (cluster.id, cluster.upgraded_at.0);
    pb::ClusterSnapshot { id, upgraded_at, storage: storage.collect() }
}

/// Decodes what [`cluster_to_proto`] returns.
pub fn cluster_from_proto(snapshot: pb::ClusterSnapshot) -> Cluster {
    let reports = snapshot.storage.into_iter().map(storage_from_proto);
    let mut cluster = Cluster::default();
    cluster.id = snapshot.id;
    cluster.upgraded_at = LogIndex(snapshot.upgraded_at);
    cluster.storage = reports.filter_map(|(node, report)| Some((node, report?))).collect();
    cluster
}
