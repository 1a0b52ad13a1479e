//! Checks the initial members against the other keys.

use super::{Config, fields};
use std::collections::BTreeSet;

impl Config {
    pub(super) fn check_peers(&self, fault: &mut impl FnMut(&str, &str, String)) {
        let ids: BTreeSet<u64> = self.peers.iter().map(|peer| peer.id).collect();
        let addresses: BTreeSet<&str> = self.peers.iter().map(|p| p.address.as_str()).collect();
        if ids.len() < self.peers.len() || addresses.len() < self.peers.len() {
            fault("peers", "unique ids and addresses", fields::peers_text(&self.peers));
        }
        if self.rejoin && self.join_through.is_empty() {
            fault(
                "join_through",
                "the other nodes' URLs, because rejoin is true",
                "nothing".to_owned(),
            );
        }
        if self.peers.is_empty() {
            return;
        }
        match self.peers.iter().find(|peer| peer.id == self.node) {
            None if self.join || self.node == 0 => {}
            None => {
                let expected = format!("an entry for this node ({}), or join = true", self.node);
                fault("peers", &expected, fields::peers_text(&self.peers));
            }
            Some(own) if own.address != self.advertised() => {
                let expected = format!("{}, as in this node's entry in peers", own.address);
                fault("listen.advertise", &expected, self.listen.advertise.clone());
            }
            Some(_) => {}
        }
    }
}
