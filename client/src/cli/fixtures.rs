//! Values that the unit tests of several commands share.

use std::collections::BTreeMap;

use atelier_client::Member;

/// A live voter with one slot. Node 1 is the leader.
pub(crate) fn member(node: u64, model: &str) -> Member {
    Member {
        node,
        address: format!("http://peer-{node}:7861"),
        role: atelier_client::Role::Voter,
        leader: node == 1,
        alive: true,
        slots: 1,
        leases: 0,
        engine: String::new(),
        model: model.to_owned(),
        matched_index: None,
        witness: false,
        draining: false,
        labels: BTreeMap::new(),
        features: 2,
    }
}
