//! The canonical encoding of the cluster's id and storage.

use super::Encoder;
use crate::cluster::{Cluster, StorageReport};

impl Encoder {
    pub(super) fn cluster(&mut self, cluster: &Cluster) {
        let Cluster { id, upgraded_at, storage, .. } = cluster;
        self.tags(&[*id, upgraded_at.0]);
        self.list(storage.iter(), |out, (node, StorageReport { location, encryption })| {
            out.number(node.0);
            out.text(location);
            out.list(encryption.iter(), |out, keys| out.text(keys));
        });
    }
}
