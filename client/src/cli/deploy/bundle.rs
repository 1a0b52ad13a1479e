//! A node's bundle: its configuration and TLS files in one TOML document.

use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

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
        for pem in [&bundle.certificate, &bundle.ca] {
            CertificateDer::from_pem_slice(pem.as_bytes())
                .map_err(|_| "a certificate is not in PEM format")?;
        }
        PrivateKeyDer::from_pem_slice(bundle.key.as_bytes())
            .map_err(|_| "the key is not in PEM format")?;
        Ok(bundle)
    }
}
