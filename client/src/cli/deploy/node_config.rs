//! A node's configuration, as `atelier deploy` reads and changes it.

use std::fmt;
use std::net::SocketAddr;

use toml::{Table, Value};

use crate::cli::address::Place;

/// The keys with which a node founds a cluster.
const FOUNDING: [&str; 4] = ["node", "peers", "learners", "accept_two_voters"];
/// The keys with which it joins one.
const JOINING: [&str; 4] = ["join", "join_through", "promote", "rejoin"];
const CREDENTIALS: [&str; 6] = [
    "cluster_token",
    "cluster_token_secondary",
    "auth.admin_key",
    "tls.certificate",
    "tls.key",
    "tls.ca",
];

/// A parsed `peer.toml`. A key is `name` or `table.name`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NodeConfig(Table);

impl NodeConfig {
    pub(super) fn parse(text: &str) -> Option<NodeConfig> {
        text.parse().ok().map(NodeConfig)
    }

    pub(super) fn get(&self, key: &str) -> Option<&Value> {
        match key.split_once('.') {
            Some((table, name)) => self.0.get(table)?.get(name),
            None => self.0.get(key),
        }
    }

    /// Returns an empty text if the key is not set.
    pub(super) fn text(&self, key: &str) -> &str {
        self.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    pub(super) fn is_on(&self, key: &str) -> bool {
        self.get(key).and_then(Value::as_bool) == Some(true)
    }

    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) {
        let Some((table, name)) = key.split_once('.') else {
            return drop(self.0.insert(key.to_owned(), value.into()));
        };
        if let Value::Table(table) = self.0.entry(table).or_insert_with(|| Table::new().into()) {
            table.insert(name.to_owned(), value.into());
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        match key.split_once('.') {
            Some((table, name)) => {
                self.0.get_mut(table).and_then(|it| it.as_table_mut()?.remove(name))
            }
            None => self.0.remove(key),
        };
    }

    /// Returns the advertised gRPC address.
    pub(super) fn address(&self) -> &str {
        self.text("listen.advertise")
    }

    pub(super) fn grpc(&self) -> Option<SocketAddr> {
        self.text("listen.grpc").parse().ok()
    }

    /// Whether it is from `atelier deploy bundle`, and so was written for a running cluster.
    pub(super) fn is_current(&self) -> bool {
        self.is_on("rejoin")
    }

    /// Makes the node join a running cluster, instead of founding one under its old id.
    pub(super) fn join(&mut self, through: &str, promote: bool) {
        FOUNDING.into_iter().for_each(|key| self.remove(key));
        self.set("join_through", through);
        self.set("promote", promote);
    }

    /// Says what the node will do on an empty disk, so that a wrong bundle is noticed.
    pub(super) fn first_start(&self) -> String {
        let node = Some(self.address()).filter(|it| !it.is_empty()).unwrap_or("this node");
        match self.text("join_through") {
            "" => format!(
                "{node} will found a new cluster; to replace a lost node, install the output of \
                 `atelier deploy bundle` instead"
            ),
            through => format!("{node} will join through {through}"),
        }
    }

    /// Takes a bundle's credentials and, from a current one, the node's place in the cluster. The
    /// operator's other settings stay.
    pub(super) fn update_from(&mut self, bundle: &NodeConfig) {
        self.copy(bundle, &CREDENTIALS);
        if !bundle.is_current() {
            return;
        }

        let port = |config: &NodeConfig| config.grpc().map(|grpc| grpc.port());
        let is_mapped = Place::of(self.address()).map(|place| place.port) != port(self);
        if self.address() != bundle.address() && !is_mapped {
            if port(self) != port(bundle) {
                self.copy(bundle, &["listen.http"]);
            }
            self.copy(bundle, &["listen.grpc"]);
        }
        self.copy(bundle, &[&FOUNDING[..], &JOINING, &["listen.advertise"]].concat());
    }

    fn copy(&mut self, from: &NodeConfig, keys: &[&str]) {
        for key in keys {
            match from.get(key) {
                Some(value) => self.set(key, value.clone()),
                None => self.remove(key),
            }
        }
    }
}

impl fmt::Display for NodeConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    fn config(top: &str, advertise: &str, grpc: u16, http: u16) -> NodeConfig {
        let listen =
            format!("advertise = '{advertise}'\ngrpc = '0.0.0.0:{grpc}'\nhttp = '0.0.0.0:{http}'");
        NodeConfig::parse(&format!("{top}\n[listen]\n{listen}")).unwrap()
    }

    #[test]
    fn an_update_keeps_the_operators_settings() {
        let own = "data = '/mnt/data'\nstorage.url = 's3://a'";
        let joins = "cluster_token = 'new'\nrejoin = true\njoin_through = 'http://w:1'";
        let installed =
            config(&format!("{own}\nnode = 1\ncluster_token = 'old'"), "http://a:7861", 7861, 80);

        let mut moved = installed.clone();
        moved.update_from(&config(
            &format!("{joins}\ndata = '/other'"),
            "http://b:7861",
            7861,
            7860,
        ));
        assert_eq!(moved, config(&format!("{own}\n{joins}"), "http://b:7861", 7861, 80));

        let mut renewed = installed;
        renewed.update_from(&config(
            "node = 3\ncluster_token = 'new'",
            "http://a:7861",
            7861,
            7860,
        ));
        let expected = format!("{own}\nnode = 1\ncluster_token = 'new'");
        assert_eq!(renewed, config(&expected, "http://a:7861", 7861, 80));
    }

    #[test]
    fn the_ports_follow_a_new_address_unless_they_are_mapped() {
        let bundle = config("rejoin = true", "http://a:9001", 9001, 9000);
        for (advertise, grpc, http) in
            [("http://a:7861", 9001, 9000), ("http://a:17861", 7861, 7860)]
        {
            let mut installed = config("", advertise, 7861, 7860);
            installed.update_from(&bundle);
            assert_eq!(installed, config("rejoin = true", "http://a:9001", grpc, http));
        }
    }
}
