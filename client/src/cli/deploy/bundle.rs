//! A node's bundle: its configuration and TLS files in one TOML document.

use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

/// Where the systemd units read their files.
pub(crate) const CONFIG_DIRECTORY: &str = "/etc/atelier";
/// The state directory of `atelierd.service`.
pub(crate) const DATA_DIRECTORY: &str = "/var/lib/atelier";

/// The contents of a node's files. It has no file names, so it cannot choose what is written.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bundle {
    pub(crate) config: String,
    pub(crate) certificate: String,
    pub(crate) key: String,
    pub(crate) ca: String,
}

impl Bundle {
    pub(crate) fn encode(&self) -> String {
        let fields = toml::to_string(self).expect("TOML can hold any string");
        format!("# One node's secrets. On its machine, run: atelier deploy install <FILE\n{fields}")
    }

    /// Parses a bundle. The parsers' own errors are dropped, because they quote the secrets.
    pub(super) fn decode(text: &str) -> Result<Bundle, &'static str> {
        let bundle: Bundle = toml::from_str(text)
            .map_err(|_| "expected TOML with exactly the keys config, certificate, key and ca")?;
        let config: toml::Table = bundle.config.parse().map_err(|_| "config is not valid TOML")?;
        // Only this directory is checked for another node's data.
        if config.get("data").and_then(toml::Value::as_str) != Some(DATA_DIRECTORY) {
            return Err("config does not set data to the service's state directory");
        }
        let [certificate, ca] = [&bundle.certificate, &bundle.ca].map(|pem| {
            CertificateDer::from_pem_slice(pem.as_bytes())
                .map_err(|_| "a certificate is not in PEM format")
        });
        let key = PrivateKeyDer::from_pem_slice(bundle.key.as_bytes())
            .map_err(|_| "the key is not in PEM format")?;
        CertifiedKey::from_der(vec![certificate?, ca?], key, &ring::default_provider())
            .map_err(|_| "the key is damaged, or does not match the certificate")?;
        Ok(bundle)
    }

    /// Makes the node join a running cluster, instead of founding one under its old id.
    pub(super) fn join(&mut self, through: &str, promote: bool) {
        let mut config = self.settings();
        config.retain(|key, _| !["node", "peers", "accept_two_voters"].contains(&key));
        config.insert("join_through".to_owned(), through.into());
        config.insert("promote".to_owned(), promote.into());
        self.config = config.to_string();
    }

    /// Says what the node will do on an empty disk, so that a wrong bundle is noticed.
    pub(super) fn first_start(&self) -> String {
        let config = self.settings();
        let address = config.get("listen").and_then(|listen| listen.get("advertise")?.as_str());
        let node = address.unwrap_or("this node");
        match config.get("join_through").and_then(toml::Value::as_str) {
            Some(through) => format!("{node} will join through {through}"),
            None => format!(
                "{node} will found a new cluster; to replace a lost node, install with --join instead"
            ),
        }
    }

    fn settings(&self) -> toml::Table {
        self.config.parse().expect("`decode` has parsed it")
    }
}
