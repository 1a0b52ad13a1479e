//! The TLS identity that follows from a cluster token, so that an ephemeral worker needs no files.
//!
//! ```text
//!   token ──PBKDF2──┬─► an Ed25519 key, in a self-signed certificate
//!                   └─► a server name
//! ```
//!
//! A node presents that certificate only to a client that asks for the server name. A worker accepts
//! it by its key, at any host, so the node proves that it knows the token before the worker sends
//! its credential. A node with TLS files never accepts it.

use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ED25519};
use ring::pbkdf2;
use std::num::NonZeroU32;
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use tokio_rustls::rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// The public key and the server name are visible, so each guess at a token is made slow.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(100_000).expect("it is not zero");
const SALT: &[u8] = b"atelier TLS identity v1";
/// Precedes the 32 bytes of an Ed25519 key in PKCS #8. Source: RFC 8410, section 7.
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// What one token yields.
#[derive(Debug)]
pub(super) struct TokenIdentity {
    pub(super) server_name: String,
    pub(super) key: Arc<CertifiedKey>,
    public_key: SubjectPublicKeyInfoDer<'static>,
}

/// The identities of a node's tokens, that of `cluster_token` first.
pub(super) type TokenIdentities = Arc<[TokenIdentity]>;

/// Chooses the certificate that a server presents.
#[derive(Debug)]
pub(super) struct Resolver {
    pub(super) own: Arc<CertifiedKey>,
    pub(super) tokens: TokenIdentities,
}

/// Accepts a token's certificate at any host, and a CA's certificate at the host that it names.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) roots: RootCertStore,
    pub(super) tokens: TokenIdentities,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl TokenIdentity {
    pub(super) fn of(token: &str) -> TokenIdentity {
        const VALID: &str = "any 32 bytes are an Ed25519 key";
        let mut derived = [0; 48];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA512,
            ITERATIONS,
            SALT,
            token.as_bytes(),
            &mut derived,
        );
        let (seed, name) = derived.split_at(32);
        let name: String = name.iter().map(|byte| format!("{byte:02x}")).collect();
        let secret = PrivatePkcs8KeyDer::from([&PKCS8_PREFIX[..], seed].concat());
        let pair = KeyPair::from_pkcs8_der_and_sign_algo(&secret, &PKCS_ED25519).expect(VALID);
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Atelier ephemeral worker");
        let certificate = params.self_signed(&pair).expect(VALID).der().clone();
        let parsed = ParsedCertificate::try_from(&certificate).expect(VALID);
        let public_key = parsed.subject_public_key_info();
        let key =
            CertifiedKey::from_der(vec![certificate], secret.into(), &super::crypto_provider());
        TokenIdentity {
            server_name: format!("t{name}.atelier.invalid"),
            key: Arc::new(key.expect(VALID)),
            public_key,
        }
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let asked = self.tokens.iter().find(|it| hello.server_name() == Some(&it.server_name));
        Some(asked.map_or(&self.own, |token| &token.key).clone())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let public_key = parsed.subject_public_key_info();
        if self.tokens.iter().all(|token| token.public_key != public_key) {
            let (roots, algorithms) = (&self.roots, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
            verify_server_name(&parsed, name)?;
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
