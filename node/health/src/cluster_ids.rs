//! Tells clusters of one name apart by their ids.

use crate::finding::joined;
use crate::{failure, text};
use atelier_proto::client::v1::Finding;
use std::collections::BTreeSet;

/// Fails if nodes, given by name or address, have different cluster ids. An id of 0 is unknown.
pub fn check(ids: &[(String, u64)]) -> Option<Finding> {
    let known = || ids.iter().filter(|(_, id)| *id != 0);
    if BTreeSet::from_iter(known().map(|(_, id)| id)).len() < 2 {
        return None;
    }

    let nodes = joined(known().map(|(node, id)| format!("{node} = {id:016x}")));
    Some(failure(text::check_state(), text::cluster_ids_differ(nodes), text::fix_cluster_ids()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_ids_that_differ_are_a_failure() {
        let found = |ids: [u64; 2]| check(&[("a".to_owned(), ids[0]), ("b".to_owned(), ids[1])]);
        assert_eq!([found([7, 7]), found([7, 0])], [None, None]);

        let finding = found([7, 255]).expect("they differ");
        assert!(
            finding.found.contains("a = 0000000000000007, b = 00000000000000ff"),
            "{finding:?}"
        );
    }
}
