//! Trust by fingerprint, so that a worker token need not hold the CA's certificate.
//!
//! A node's gRPC port sends its CA's certificate after its own. The worker takes as its root the
//! received certificate whose SHA-256 is in its token, and then verifies as usual.

use ring::digest::{SHA256, digest};
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use x509_parser::parse_x509_certificate;

/// A `tls.ca` with more certificates is a bundle, of which only the node's own CA is pinned.
const AUTHORITIES_MAX: usize = 4;

type Certificate = CertificateDer<'static>;

/// What a node with a certificate chain and the CAs of `tls.ca` offers to workers.
pub(super) struct Offer {
    /// The chain, then the CAs that sign it. A whole bundle would not fit into a handshake.
    pub(super) chain: Vec<Certificate>,
    /// Includes the other CAs, so that a token created during a CA rotation outlasts it.
    pub(super) ca_sha256: Vec<[u8; 32]>,
}

#[derive(Debug)]
struct Verifier {
    ca_sha256: Vec<[u8; 32]>,
    names: Vec<ServerName<'static>>,
    balancer_cas: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Offer {
    /// `chain` is not empty.
    pub(super) fn of(chain: &[Certificate], authorities: &[Certificate]) -> Offer {
        let signers = Vec::from_iter(authorities.iter().filter(|it| signs(it, chain)).cloned());
        let pinned = match signers.is_empty() {
            true => &chain[chain.len() - 1..],
            false if authorities.len() > AUTHORITIES_MAX => &signers[..],
            false => authorities,
        };
        let ca_sha256 = pinned.iter().map(sha256).collect();
        let appended = signers.into_iter().filter(|signer| !chain.contains(signer));
        Offer { chain: chain.iter().cloned().chain(appended).collect(), ca_sha256 }
    }
}

/// Returns the TLS configuration of a worker with a token.
pub(crate) fn config(
    ca_sha256: &[[u8; 32]],
    names: &[String],
    balancer_cas: &Arc<RootCertStore>,
) -> Arc<ClientConfig> {
    let provider = Arc::new(super::crypto_provider());
    let verifier = Verifier {
        ca_sha256: ca_sha256.to_vec(),
        names: names.iter().filter_map(|name| ServerName::try_from(name.clone()).ok()).collect(),
        balancer_cas: balancer_cas.clone(),
        algorithms: provider.signature_verification_algorithms,
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Arc::new(config)
}

fn sha256(certificate: &CertificateDer<'_>) -> [u8; 32] {
    digest(&SHA256, certificate).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Whether a CA signs a chain. The answer does not depend on the clock.
fn signs(authority: &Certificate, chain: &[Certificate]) -> bool {
    let begins = chain.iter().filter_map(|it| parse_x509_certificate(it).ok());
    let begins_s = begins.map(|(_, it)| it.validity().not_before.timestamp()).max();
    let begins_s = begins_s.and_then(|it| u64::try_from(it).ok()).unwrap_or_default();
    let at = UnixTime::since_unix_epoch(Duration::from_secs(begins_s));
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates([authority.clone()]);
    let algorithms = super::crypto_provider().signature_verification_algorithms.all;
    ParsedCertificate::try_from(&chain[0]).is_ok_and(|leaf| {
        verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &chain[1..], at, algorithms)
            .is_ok()
    })
}

/// Checks a certificate that is pinned itself. It needs no issuer and no name.
fn verify_alone(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (_, read) =
        parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    match read.extended_key_usage() {
        _ if now_s < read.validity().not_before.timestamp() => Err(CertificateError::NotValidYet),
        _ if now_s > read.validity().not_after.timestamp() => Err(CertificateError::Expired),
        Ok(Some(usage)) if !usage.value.server_auth => Err(CertificateError::InvalidPurpose),
        Ok(_) => Ok(()),
        Err(_) => Err(CertificateError::BadEncoding),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.ca_sha256.contains(&sha256(certificate)) {
            verify_alone(certificate, now)?;
            return Ok(ServerCertVerified::assertion());
        }
        let mut roots = RootCertStore::empty();
        let pinned = others.iter().filter(|it| self.ca_sha256.contains(&sha256(it)));
        roots.add_parsable_certificates(pinned.cloned());
        let (roots, names) = match roots.is_empty() {
            false => (&roots, &self.names[..]),
            true if self.balancer_cas.is_empty() => {
                return Err(CertificateError::UnknownIssuer.into());
            }
            true => (&*self.balancer_cas, &[][..]),
        };

        let leaf = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&leaf, roots, others, now, self.algorithms.all)?;
        if names.iter().all(|name| verify_server_name(&leaf, name).is_err()) {
            verify_server_name(&leaf, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
