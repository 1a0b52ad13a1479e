//! What an ephemeral worker's configuration may say, and what it takes from the cluster.

use super::{Config, fields};
use atelier_proto::peer::v1::JoinReply;

impl Config {
    /// Whether this node's TLS identity derives from its token instead of files.
    pub(crate) fn has_token_tls(&self) -> bool {
        self.ephemeral && self.joins_with_tls && !self.tls.are_named()
    }

    /// Returns `join_through` with the scheme that it was given with.
    pub(crate) fn join_url(&self) -> String {
        match self.joins_with_tls {
            true => self.join_through.replace("http://", "https://"),
            false => self.join_through.clone(),
        }
    }

    /// Takes the id and the cluster's name. An ephemeral worker also takes the timers and the number
    /// of copies, which every node must share.
    pub(crate) fn adopt(&mut self, reply: JoinReply) {
        (self.node, self.cluster) = (reply.node, reply.cluster);
        if !self.ephemeral {
            return;
        }
        let shared = reply.shared_config;
        let is_adopted = |key: &str| key.starts_with("raft.") || key.starts_with("jobs.");
        for field in fields::all().filter(|field| is_adopted(field.key)) {
            let own = (field.get)(self);
            if let Some(value) = shared.get(field.key).filter(|value| **value != own) {
                let is_set = (field.set)(self, value);
                tracing::info!(
                    key = field.key,
                    own,
                    value,
                    is_set,
                    "taking a value from the cluster"
                );
            }
        }
    }

    pub(super) fn check_ephemeral(&self, fault: &mut impl FnMut(&str, &str, String)) {
        if !self.ephemeral {
            if self.join_through.contains(',') {
                fault("join_through", "one URL, because ephemeral is false", self.join_url());
            }
            return;
        }
        if self.join_through.is_empty() {
            let expected = "the gRPC URL of a node (--join URL), because ephemeral is true";
            fault("join_through", expected, "nothing".to_owned());
        }
        let conflicts = [
            ("node", self.node != 0, "gets a new id at each start"),
            ("peers", !self.peers.is_empty(), "founds no cluster"),
            ("promote", self.promote, "never votes"),
            ("witness", self.witness, "never votes"),
            // Its removal would change the reference model of a served name without an operator.
            ("engine.upstream", self.engine.upstream.is_set(), "only generates images"),
            ("backup.directory", self.backup.has_directory(), "makes no backups"),
            ("backup.storage", self.backup.storage == Some(true), "makes no backups"),
        ];
        for (key, _, why) in conflicts.into_iter().filter(|(_, is_set, _)| *is_set) {
            fault(
                key,
                &format!("nothing, because an ephemeral worker {why}"),
                "a value".to_owned(),
            );
        }
    }
}
