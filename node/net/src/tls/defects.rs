//! Finds the reasons for which other nodes would reject a certificate.

use super::credentials::Credentials;
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::parse_x509_certificate;

/// Why a certificate cannot work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Defect {
    #[error("it has expired; issue a new one")]
    Expired,
    #[error("it is not valid yet; wait, or check the clocks")]
    NotYetValid,
    #[error("it is from another CA than those in tls.ca; first add its CA to tls.ca on every node")]
    OtherAuthority,
    #[error(
        "its extended key usage lacks {0}, which connections between nodes need; issue it again"
    )]
    LacksUsage(&'static str),
    #[error("it is not valid for {0}, this node's host; issue it again with that name")]
    OtherHost(String),
}

/// Checks the certificate of some credentials at a time. `host` is what other nodes dial.
pub(super) fn defects(credentials: &Credentials, host: Option<&str>, now: UnixTime) -> Vec<Defect> {
    let (Credentials { chain, roots, .. }, mut defects) = (credentials, Vec::new());
    let Ok((_, leaf)) = parse_x509_certificate(&chain[0]) else { return defects };
    let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    defects.extend((credentials.endings[0].unix_s < now_s).then_some(Defect::Expired));
    defects.extend((leaf.validity().not_before.timestamp() > now_s).then_some(Defect::NotYetValid));
    // Without the extension, every usage is allowed.
    if let Ok(Some(usage)) = leaf.extended_key_usage() {
        let lacks_client = !usage.value.client_auth && !roots.is_empty();
        defects.extend((!usage.value.server_auth).then_some(Defect::LacksUsage("serverAuth")));
        defects.extend(lacks_client.then_some(Defect::LacksUsage("clientAuth")));
    }
    let Ok(parsed) = ParsedCertificate::try_from(&chain[0]) else { return defects };
    let algorithms = super::crypto_provider().signature_verification_algorithms.all;
    let signed =
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, &chain[1..], now, algorithms);
    if let Err(Error::InvalidCertificate(error)) = signed
        && matches!(error, CertificateError::UnknownIssuer | CertificateError::BadSignature)
        && !roots.is_empty()
    {
        defects.push(Defect::OtherAuthority);
    }
    let is_other = |host: &&str| {
        ServerName::try_from(*host).is_ok_and(|name| verify_server_name(&parsed, &name).is_err())
    };
    defects.extend(host.filter(is_other).map(|host| Defect::OtherHost(host.to_owned())));
    defects
}
