//! The PEM files for TLS, from flags, the environment or a context.

use std::path::{Path, PathBuf};

use atelier_client::Tls;
use serde::{Deserialize, Serialize};

use crate::cli::failure::{Exit, Failure};
use crate::cli::output::format::HEADING;

/// Whom to believe, and how to prove who this is. Without any of them everything is plain.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TlsFiles {
    /// Use TLS and trust this CA certificate (PEM) [default: the context's, or no TLS]
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        env = "ATELIER_CA",
        value_name = "FILE",
        hide_env_values = true
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    ca: Option<PathBuf>,
    /// Client certificate (PEM), required by nodes that set tls.ca
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        env = "ATELIER_CERTIFICATE",
        value_name = "FILE",
        hide_env_values = true
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<PathBuf>,
    /// Private key (PEM) of --certificate
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        env = "ATELIER_KEY",
        value_name = "FILE",
        hide_env_values = true
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<PathBuf>,
}

impl TlsFiles {
    /// Returns the files of a node's `[tls]` table, with which it calls other nodes.
    pub(crate) fn of_node(config: &toml::Table) -> Self {
        let path = |key: &str| Some(PathBuf::from(config.get("tls")?.get(key)?.as_str()?));
        match path("ca") {
            Some(ca) => Self { ca: Some(ca), certificate: path("certificate"), key: path("key") },
            None => Self::default(),
        }
    }

    /// Trusts a CA, without a client certificate.
    pub(crate) fn of_ca(ca: &Path) -> Self {
        Self { ca: Some(ca.to_owned()), ..Self::default() }
    }

    /// Uses another file for the CA if its own is gone.
    pub(crate) fn with_fallback_ca(mut self, fallback: Option<PathBuf>) -> Self {
        if self.ca.as_ref().is_some_and(|ca| !ca.exists()) {
            self.ca = fallback.or(self.ca);
        }
        self
    }

    /// Whether none is named.
    pub(crate) fn are_none(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the CA certificate's file.
    pub(crate) fn ca(&self) -> Option<&std::path::Path> {
        self.ca.as_deref()
    }

    /// What to do where peers ask for a certificate and none was named.
    pub(crate) fn lacks_certificate(&self) -> Option<String> {
        let hint =
            "nodes that set tls.ca require a client certificate: --certificate FILE --key FILE";
        (self.ca.is_some() && self.certificate.is_none()).then(|| hint.to_owned())
    }

    /// The same files from wherever they are named later.
    pub(crate) fn absolute(&self) -> std::io::Result<Self> {
        let absolute = |path: &Option<PathBuf>| path.as_ref().map(std::path::absolute).transpose();
        let (ca, certificate) = (absolute(&self.ca)?, absolute(&self.certificate)?);
        Ok(Self { ca, certificate, key: absolute(&self.key)? })
    }

    /// Reads them; `None` where everything is plain.
    pub(crate) fn read(&self) -> Result<Option<Tls>, Failure> {
        if self.are_none() {
            return Ok(None);
        }
        let Some(ca) = &self.ca else {
            return Err(missing("--ca", "the certificate of the cluster's CA"));
        };
        let identity = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => Some((read(certificate)?, read(key)?)),
            (Some(_), None) => return Err(missing("--key", "the private key of --certificate")),
            (None, Some(_)) => return Err(missing("--certificate", "the certificate of --key")),
            (None, None) => None,
        };
        Ok(Some(Tls { ca: read(ca)?, identity, domain: None }))
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let unread =
        |error| Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()));
    atelier_files::text::read(path).map(String::into_bytes).map_err(unread)
}

fn missing(flag: &str, what: &str) -> Failure {
    Failure::new(Exit::Usage, format!("incomplete TLS settings: expected {flag} FILE, {what}"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    #[test]
    fn a_file_saved_as_utf16_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"\xff\xfeP\0E\0M\0").unwrap();
        assert_eq!(read(file.path()).unwrap(), b"PEM");
    }

    #[test]
    fn what_is_half_set_is_refused_with_what_is_missing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let named = |ca: bool, certificate: bool, key: bool| {
            let path = |is_named: bool| is_named.then(|| file.path().to_owned());
            let (ca, certificate, key) = (path(ca), path(certificate), path(key));
            TlsFiles { ca, certificate, key }.read().map_err(|failure| failure.what)
        };
        assert!(named(false, false, false).unwrap().is_none());
        assert!(named(true, false, false).unwrap().unwrap().identity.is_none());
        assert!(named(true, true, true).unwrap().unwrap().identity.is_some());
        assert!(named(false, true, true).unwrap_err().contains("expected --ca FILE"));
        assert!(named(true, true, false).unwrap_err().contains("expected --key FILE"));
        assert!(named(true, false, true).unwrap_err().contains("expected --certificate FILE"));
    }
}
