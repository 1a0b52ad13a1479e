//! A node's bundle: its configuration and TLS files in one TOML document.

use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

use super::node_config::NodeConfig;
use crate::cli::crypto;

/// Where the services read their files.
pub(crate) const CONFIG_DIRECTORY: &str = "/etc/atelier";
/// A node's data directory, unless its operator chooses another.
pub(crate) const DATA_DIRECTORY: &str = "/var/lib/atelier";

/// The contents of a node's files. It has no file names, so it cannot choose what is written.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bundle {
    pub(crate) config: String,
    pub(crate) certificate: String,
    pub(crate) key: String,
    pub(crate) ca: String,
    /// The address that the member had so far, if the configuration has another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) moves_from: Option<String>,
    /// The member whose place the node takes, if its disk is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replaces: Option<u64>,
    /// Whether the other voters had no quorum, so that an empty node could not have joined.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_quorum: bool,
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
        let config = NodeConfig::parse(&bundle.config).ok_or("config is not valid TOML")?;
        if !config.text("data").starts_with('/') {
            return Err("config does not set data to an absolute path");
        }
        let [certificate, ca] = [&bundle.certificate, &bundle.ca].map(|pem| {
            CertificateDer::from_pem_slice(pem.as_bytes())
                .map_err(|_| "a certificate is not in PEM format")
        });
        let key = PrivateKeyDer::from_pem_slice(bundle.key.as_bytes())
            .map_err(|_| "the key is not in PEM format")?;
        CertifiedKey::from_der(vec![certificate?, ca?], key, &crypto::provider())
            .map_err(|_| "the key is damaged, or does not match the certificate")?;
        Ok(bundle)
    }

    pub(super) fn settings(&self) -> NodeConfig {
        NodeConfig::parse(&self.config).expect("`decode` has parsed it")
    }
}
