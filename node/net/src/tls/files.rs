//! The paths of a node's TLS files.

use std::path::PathBuf;

/// PEM files of TLS; all are empty where everything is plain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// This peer's certificate, with those that vouch for it behind it.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authority that peers and their clients prove themselves by.
    pub ca: PathBuf,
    /// Whether gRPC accepts clients without a certificate although `ca` is set.
    pub client_certificate_optional: bool,
}

impl TlsFiles {
    /// Whether this peer speaks TLS.
    #[must_use]
    pub fn are_named(&self) -> bool {
        !self.certificate.as_os_str().is_empty()
    }
}
