//! A cluster's CA, and the certificates that it signs.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use x509_parser::extensions::GeneralName;

use super::new_files::NewFile;
use crate::cli::crypto;
use crate::cli::failure::{Exit, Failure};

/// The file of the CA's certificate.
pub(crate) const CA_CERTIFICATE: &str = "ca.pem";
/// The file of the CA's private key.
pub(crate) const CA_KEY: &str = "ca.key";
/// A name in every certificate, because nginx expects one name from all nodes.
pub(super) const SHARED_NAME: &str = "localhost";

const CA_DAYS: i64 = 3_650;
/// Apple's systems reject server certificates that last more than 825 days.
const NODE_DAYS: i64 = 820;

/// A CA with its private key.
pub(crate) struct Ca {
    issuer: Issuer<'static, KeyPair>,
    pub(super) certificate: String,
}

/// Parses a host name or an IP address for a certificate.
pub(crate) fn host(text: &str) -> Result<String, String> {
    let host = text.trim_start_matches('[').trim_end_matches([']', '.']);
    match ServerName::try_from(host) {
        Ok(_) => Ok(host.to_ascii_lowercase()),
        Err(_) => Err("expected a host name or an IP address, without a scheme or port".to_owned()),
    }
}

/// Returns the host names and IP addresses in a PEM certificate.
pub(super) fn names_in(pem: &str) -> Option<Vec<String>> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            Some(v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    };
    let names = certificate.subject_alternative_name().ok()??;
    Some(names.value.general_names.iter().filter_map(text).collect())
}

impl Ca {
    /// Generates a CA, and returns it with its two files.
    pub(crate) fn generate() -> Result<(Ca, [NewFile; 2]), Failure> {
        let key = KeyPair::generate().map_err(not_generated)?;
        let certificate = ca_params().self_signed(&key).map_err(not_generated)?.pem();
        let files = [
            NewFile::public(CA_CERTIFICATE, certificate.clone()),
            NewFile::secret(CA_KEY, key.serialize_pem()),
        ];
        Ok((Ca { issuer: Issuer::new(ca_params(), key), certificate }, files))
    }

    /// Reads the CA that `cluster init --secure` wrote to a directory.
    pub(super) fn read(directory: &Path) -> Result<Ca, Failure> {
        let unusable = |name, error: &dyn std::fmt::Display| {
            let what = format!("cannot read {}: {error}", directory.join(name).display());
            Failure::new(Exit::Usage, what)
                .hint("set --directory to where `atelier cluster init --secure` wrote its files")
        };
        let read = |name| {
            atelier_files::text::read(&directory.join(name)).map_err(|it| unusable(name, &it))
        };
        let key = KeyPair::from_pem(&read(CA_KEY)?).map_err(|error| unusable(CA_KEY, &error))?;
        Ok(Ca { issuer: Issuer::new(ca_params(), key), certificate: read(CA_CERTIFICATE)? })
    }

    /// Returns `NAME.pem` and `NAME.key`, valid for the hosts and for loopback.
    pub(crate) fn issue(&self, name: &str, hosts: &[String]) -> Result<[NewFile; 2], Failure> {
        let mut hosts = hosts.to_vec();
        hosts.extend([SHARED_NAME, "127.0.0.1", "::1"].map(str::to_owned));
        hosts.sort();
        hosts.dedup();
        let mut params = params(name, NODE_DAYS);
        params.subject_alt_names =
            CertificateParams::new(hosts).map_err(not_generated)?.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Python's strict X.509 checks require it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(not_generated)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(not_generated)?;
        self.verify(certificate.der()).map_err(|error| {
            let what = format!("{CA_CERTIFICATE} does not verify what {CA_KEY} signs: {error}");
            Failure::new(Exit::Conflict, what)
                .hint("use both files from one run of `atelier cluster init --secure`")
        })?;
        Ok([
            NewFile::public(&format!("{name}.pem"), certificate.pem()),
            NewFile::secret(&format!("{name}.key"), key.serialize_pem()),
        ])
    }

    fn verify(&self, certificate: &CertificateDer) -> Result<(), Box<dyn std::error::Error>> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(self.certificate.as_bytes()) {
            roots.add(root?)?;
        }
        let provider = Arc::new(crypto::provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        verifier.build()?.verify_client_cert(certificate, &[], UnixTime::now())?;
        Ok(())
    }
}

/// The name must not change: certificates for existing CAs are issued under it.
fn ca_params() -> CertificateParams {
    let mut params = params("Atelier CA", CA_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Validity begins a day early, for machines whose clocks are behind.
fn params(name: &str, days: i64) -> CertificateParams {
    let (mut params, now) = (CertificateParams::default(), OffsetDateTime::now_utc());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = now - Duration::DAY;
    params.not_after = now + Duration::days(days);
    params
}

fn not_generated(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Failed, format!("cannot generate a certificate: {error}"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use crate::cli::deploy::new_files::write_all;

    #[test]
    fn a_stored_ca_issues_certificates_only_with_its_own_key() {
        let [one, other] = [(); 2].map(|()| {
            let directory = tempfile::tempdir().unwrap();
            write_all(directory.path(), &Ca::generate().unwrap().1).unwrap();
            directory
        });
        let issue = || Ca::read(one.path()).unwrap().issue("peer-4", &["gpu-4".to_owned()]);
        assert!(issue().is_ok());

        std::fs::copy(other.path().join(CA_KEY), one.path().join(CA_KEY)).unwrap();
        assert!(issue().err().unwrap().what.contains("does not verify"));
    }

    #[test]
    fn the_names_of_a_certificate_are_read_back() {
        let hosts = ["10.0.0.9", "images.example"].map(str::to_owned);
        let [certificate, _] = Ca::generate().unwrap().0.issue("peer", &hosts).unwrap();
        let names = names_in(&certificate.text).unwrap();
        assert_eq!(names, ["10.0.0.9", "127.0.0.1", "::1", "images.example", "localhost"]);
    }

    #[test]
    fn a_host_has_no_scheme_or_port() {
        assert_eq!(host("[fd00::7]").unwrap(), "fd00::7");
        assert_eq!(host("GPU-4.lan.").unwrap(), "gpu-4.lan");
        for text in ["", "http://a", "a:7861", "a b"] {
            assert!(host(text).is_err(), "{text}");
        }
    }
}
