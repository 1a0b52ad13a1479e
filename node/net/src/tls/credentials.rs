//! Reads and validates certificates, and builds the TLS configurations.

use super::TlsFiles;
use super::pinned::Offer;
use super::token::{Resolver, TokenIdentities, Verifier};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::rustls::client::ClientConfig;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ServerConfig, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{Error, RootCertStore};
use x509_parser::parse_x509_certificate;

/// Bytes that are read of a file; of a longer one the rest is missing, and it does not fit.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Why the certificates cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting} ({}): {reason}", path.display())]
pub struct TlsError {
    /// The setting that names the file.
    pub setting: &'static str,
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub reason: String,
}

/// When the first certificate of a file ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The setting that names the file.
    pub setting: &'static str,
    /// Seconds since 1970.
    pub unix_s: i64,
}

/// A file and what it held.
#[derive(PartialEq, Eq)]
struct Source {
    setting: &'static str,
    path: PathBuf,
    text: Vec<u8>,
}

/// The files of a configuration and what they held.
#[derive(PartialEq, Eq)]
pub(super) struct Sources {
    certificate: Source,
    key: Source,
    ca: Option<Source>,
    client_certificate_optional: bool,
}

/// What handshakes are made with.
pub(super) struct Credentials {
    pub(super) sources: Sources,
    /// That of `tls.certificate` comes first.
    pub(super) endings: Vec<Ending>,
    /// Never empty.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// Empty without `tls.ca`.
    pub(super) roots: RootCertStore,
    /// What a worker token pins.
    pub(super) ca_sha256: Vec<[u8; 32]>,
    pub(super) configs: Configs,
}

/// The TLS configurations of a node.
#[derive(Clone)]
pub(super) struct Configs {
    pub(super) http: Arc<ServerConfig>,
    pub(super) grpc: Arc<ServerConfig>,
    /// For connections to other peers.
    pub(super) peers: Arc<ClientConfig>,
}

impl Sources {
    pub(super) fn read(files: &TlsFiles) -> Result<Sources, TlsError> {
        let has_ca = !files.ca.as_os_str().is_empty();
        Ok(Sources {
            certificate: Source::read("tls.certificate", &files.certificate)?,
            key: Source::read("tls.key", &files.key)?,
            ca: has_ca.then(|| Source::read("tls.ca", &files.ca)).transpose()?,
            client_certificate_optional: files.client_certificate_optional,
        })
    }
}

impl Credentials {
    /// Checks the files one by one, and whether key and certificate belong together.
    pub(super) fn of(sources: Sources, tokens: &TokenIdentities) -> Result<Credentials, TlsError> {
        let Sources { certificate, key, ca, client_certificate_optional } = &sources;
        let (chain, ending) = certificate.certificates()?;
        let secret = key.private_key()?;
        let (mut roots, mut endings) = (RootCertStore::empty(), vec![ending]);
        let mut authorities = Vec::new();
        if let Some(ca) = ca {
            let (found, ending) = ca.certificates()?;
            for authority in &found {
                roots.add(authority.clone()).map_err(|error| ca.fault(error))?;
            }
            authorities = found;
            endings.push(ending);
        }
        let provider = Arc::new(super::crypto_provider());
        let clients = match ca {
            Some(ca) => {
                let roots = Arc::new(roots.clone());
                let clients = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
                let clients = match client_certificate_optional {
                    true => clients.allow_unauthenticated(),
                    false => clients,
                };
                clients.build().map_err(|error| ca.fault(error))?
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let unfit = |error| match error {
            Error::InconsistentKeys(_) => key.fault("it is not the key of tls.certificate"),
            error => certificate.fault(error),
        };
        let own =
            Arc::new(CertifiedKey::from_der(chain.clone(), secret, &provider).map_err(unfit)?);
        let Offer { chain: offered, ca_sha256 } = Offer::of(&chain, &authorities);
        let with_ca = Arc::new(CertifiedKey::new(offered, own.key.clone()));
        let shown = Shown { provider, own, with_ca, tokens: tokens.clone() };
        let configs = shown.configs(clients, roots.clone(), true).map_err(unfit)?;
        Ok(Credentials { configs, chain, roots, ca_sha256, endings, sources })
    }

    /// Returns an error about `tls.certificate`.
    pub(super) fn fault(&self, reason: impl Display) -> TlsError {
        self.sources.certificate.fault(reason)
    }
}

/// What this peer proves itself with.
struct Shown {
    /// Named, not the process's: a second one that a dependency brings would make rustls choose, which it does not.
    provider: Arc<CryptoProvider>,
    own: Arc<CertifiedKey>,
    /// For the gRPC port, where workers look for the CA that they have pinned.
    with_ca: Arc<CertifiedKey>,
    tokens: TokenIdentities,
}

impl Configs {
    /// Returns the configurations of a node that has only the identity of its first token.
    pub(super) fn of_tokens(tokens: &TokenIdentities) -> Configs {
        let (provider, own) = (Arc::new(super::crypto_provider()), tokens[0].key.clone());
        let shown = Shown { provider, with_ca: own.clone(), own, tokens: tokens.clone() };
        // As a client it presents nothing, because other nodes would reject what their CA has not signed.
        let configs =
            shown.configs(WebPkiClientVerifier::no_client_auth(), RootCertStore::empty(), false);
        configs.expect("the provider supports the default versions")
    }
}

impl Shown {
    fn configs(
        &self,
        clients: Arc<dyn ClientCertVerifier>,
        roots: RootCertStore,
        has_files: bool,
    ) -> Result<Configs, Error> {
        let algorithms = self.provider.signature_verification_algorithms;
        // Nodes never dial workers, so a node that finds a token's certificate has the wrong host.
        let tokens = if has_files { TokenIdentities::default() } else { self.tokens.clone() };
        let verifier = Arc::new(Verifier { roots, tokens, algorithms });
        let peers = ClientConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut peers = match has_files {
            true => {
                peers.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(self.own.clone())))
            }
            false => peers.with_no_client_auth(),
        };
        peers.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Configs {
            http: self.server(&self.own, WebPkiClientVerifier::no_client_auth(), b"http/1.1")?,
            grpc: self.server(&self.with_ca, clients, b"h2")?,
            peers: Arc::new(peers),
        })
    }

    fn server(
        &self,
        own: &Arc<CertifiedKey>,
        clients: Arc<dyn ClientCertVerifier>,
        protocol: &[u8],
    ) -> Result<Arc<ServerConfig>, Error> {
        let resolver = Resolver { own: own.clone(), tokens: self.tokens.clone() };
        let mut config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(clients)
            .with_cert_resolver(Arc::new(resolver));
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(Arc::new(config))
    }
}

/// Reads the certificates of `tls.ca`.
pub(crate) fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    Ok(Source::read("tls.ca", path)?.certificates()?.0)
}

impl Source {
    fn read(setting: &'static str, path: &Path) -> Result<Source, TlsError> {
        let mut source = Source { setting, path: path.to_owned(), text: Vec::new() };
        let text = atelier_files::text::read_at_most(path, FILE_BYTES_MAX);
        source.text = text.map_err(|error| source.fault(error))?.into_bytes();
        Ok(source)
    }

    /// The certificates, one at least, and when the first of them ends.
    fn certificates(&self) -> Result<(Vec<CertificateDer<'static>>, Ending), TlsError> {
        let certificates =
            CertificateDer::pem_slice_iter(&self.text).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.map_err(|error| self.fault(error))?;
        let ends = certificates.iter().map(|certificate| {
            let (_, read) =
                parse_x509_certificate(certificate).map_err(|error| self.fault(error))?;
            Ok(read.validity().not_after.timestamp())
        });
        let ends = ends.collect::<Result<Vec<_>, _>>()?.into_iter().min();
        let unix_s = ends.ok_or_else(|| self.fault("expected certificates in PEM, got none"))?;
        Ok((certificates, Ending { setting: self.setting, unix_s }))
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let key = PrivateKeyDer::from_pem_slice(&self.text);
        key.map_err(|error| {
            self.fault(format!("expected a private key in PEM, got none ({error})"))
        })
    }

    fn fault(&self, reason: impl Display) -> TlsError {
        let Source { setting, path, .. } = self;
        TlsError { setting, path: path.clone(), reason: reason.to_string() }
    }
}
