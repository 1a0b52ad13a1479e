//! What an ephemeral worker's configuration may say, and which keys it uses.

use super::{Config, Faults, Sources, fields, sources};

/// The beginnings of the keys that every worker uses.
const WORKER_KEYS: [&str; 8] =
    ["data", "ephemeral", "region", "log", "otlp_endpoint", "listen.http", "tls.", "engine."];
/// The beginnings of those that it also uses without a worker token.
const JOIN_KEYS: [&str; 2] = ["cluster", "join"];
/// The keys that a pool's worker also uses.
const POOL_KEYS: [&str; 1] = ["shutdown.hold_ms"];

impl Config {
    /// Like [`Config::load`], for a worker that has a worker token: `ephemeral` is true, and
    /// `join_through` is not needed.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn load_for_worker(sources: &Sources) -> Result<Config, Faults> {
        let mut config = Config::default();
        let mut faults = sources::apply_all(&mut config, sources);
        config.ephemeral = true;
        config.check_relations(&mut faults);
        let mut optional = vec!["join_through"];
        // Alone, `tls.ca` names the CA of a load balancer.
        if !config.tls.are_named() && config.tls.key.as_os_str().is_empty() {
            optional.extend(["tls.certificate", "tls.key"]);
        }
        faults.retain(|fault| !optional.contains(&fault.key.as_str()) || !fault.origin.is_empty());
        if faults.is_empty() { Ok(config) } else { Err(Faults(faults)) }
    }

    /// Returns the settings that a worker uses, as [`Config::effective`] does, and the other keys
    /// that are not at their defaults.
    pub(crate) fn of_worker(&self, has_worker_token: bool) -> (String, Vec<&'static str>) {
        let join_keys = JOIN_KEYS.iter().filter(|_| !has_worker_token);
        let pool_keys = POOL_KEYS.iter().filter(|_| self.pool.protocol.is_some());
        let keys = Vec::from_iter(WORKER_KEYS.iter().chain(join_keys).chain(pool_keys));
        let (used, unused): (Vec<_>, Vec<_>) =
            fields::all().partition(|field| keys.iter().any(|key| field.key.starts_with(**key)));
        let defaults = Config::default();
        let set = unused.into_iter().filter(|field| (field.get)(self) != (field.get)(&defaults));
        (self.describe(used.into_iter()), set.map(|field| field.key).collect())
    }

    /// Whether this process enters a cluster that exists.
    pub(super) fn joins(&self) -> bool {
        self.join || !self.join_through.is_empty() || self.ephemeral
    }

    /// Returns `join_through` with the scheme that it was given with.
    pub(crate) fn join_url(&self) -> String {
        match self.joins_with_tls {
            true => self.join_through.replace("http://", "https://"),
            false => self.join_through.clone(),
        }
    }

    pub(super) fn check_ephemeral(&self, fault: &mut impl FnMut(&str, &str, String)) {
        if !self.ephemeral {
            if self.join_through.contains(',') && !self.rejoin {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Sources {
        Sources { file: Some(("worker.toml".to_owned(), text.to_owned())), ..Sources::default() }
    }

    #[test]
    fn a_worker_needs_no_key_and_refuses_those_of_members() {
        let environment = vec![("ATELIER_WORKER_TOKEN".to_owned(), "atw_x".to_owned())];
        let config = Config::load_for_worker(&Sources { environment, ..Sources::default() });
        assert_eq!(config.expect("nothing is needed").of_worker(true).1, [""; 0]);
        let faults = Config::load_for_worker(&file("node = 4\npromote = true")).expect_err("no");
        assert_eq!(Vec::from_iter(faults.0.iter().map(|it| &it.key)), ["node", "promote"]);
    }

    #[test]
    fn keys_without_effect_are_listed() {
        let text = "ephemeral = true\njoin_through = 'https://a:1,https://b:1'\n\
                    cluster_token = '0123456789abcdef'\nlog_files = 3\nengine.slots = 2\n\
                    listen.grpc = '0.0.0.0:7861'\nstorage.url = 's3://bucket/a'";
        let config = Config::load_for_start(&file(text)).expect("release 0.2.0 accepted it");
        let (used, unused) = config.of_worker(false);
        assert!(used.contains("engine.slots=2") && !used.contains("0123456789abcdef"), "{used}");
        assert_eq!(unused, ["listen.grpc", "storage.url"]);
        assert_eq!(config.of_worker(true).1[..2], ["join_through", "cluster_token"]);
    }
}
