//! Three daemons that speak TLS with one another and with their clients, under a certificate that is renewed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use atelier_client::{Client, Options, Tls};
use atelier_net::tls::crypto_provider;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::support::{Cluster, PATIENCE, Setup, patient, picture};

/// An authority, and the files of one certificate that all peers show.
struct Certificates {
    authority: CertifiedIssuer<'static, KeyPair>,
    directory: TempDir,
}

impl Certificates {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let certificates = Self { authority, directory: tempfile::tempdir().unwrap() };
        std::fs::write(certificates.at("ca.pem"), certificates.authority.pem()).unwrap();
        certificates.renew();
        certificates
    }

    fn at(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A certificate of loopback, and its key.
    fn vouch(&self) -> (rcgen::Certificate, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        (params.signed_by(&key, &self.authority).unwrap(), key)
    }

    /// Gives the peers another certificate, and returns its bytes.
    fn renew(&self) -> Vec<u8> {
        let (certificate, key) = self.vouch();
        std::fs::write(self.at("peer.pem"), certificate.pem()).unwrap();
        std::fs::write(self.at("peer.key"), key.serialize_pem()).unwrap();
        certificate.der().to_vec()
    }

    fn settings(&self) -> String {
        let path = |name: &str| -> String { format!("{:?}", self.at(name)) };
        let (certificate, key, ca) = (path("peer.pem"), path("peer.key"), path("ca.pem"));
        format!("[tls]\ncertificate = {certificate}\nkey = {key}\nca = {ca}\n")
    }

    /// What a client trusts, with or without a certificate of its own.
    fn options(&self, has_identity: bool) -> Options {
        let identity = has_identity.then(|| {
            let (certificate, key) = self.vouch();
            (certificate.pem().into_bytes(), key.serialize_pem().into_bytes())
        });
        let tls = Tls { ca: self.authority.pem().into_bytes(), identity, domain: None };
        Options { tls: Some(tls), ..patient() }
    }

    /// One request of an HTTP port, by a client without a certificate; the answer, and what certificate was shown.
    async fn ask(&self, port: u16, request: &str) -> (String, Vec<u8>) {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let name = ServerName::try_from("127.0.0.1").unwrap();
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        let shown = stream.get_ref().1.peer_certificates().unwrap()[0].to_vec();
        (answer, shown)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_draws_over_tls_and_takes_a_renewed_certificate() {
    let certificates = Certificates::new();
    let cluster = Cluster::start(Setup { settings: certificates.settings(), ..Setup::default() });
    let addresses: Vec<String> = cluster.ids().into_iter().map(|id| cluster.address(id)).collect();

    let client = Client::connect(&addresses, certificates.options(true)).unwrap();
    let (_, drawn) =
        client.run(&picture("a cat on a blue background", 7, 2), |_, _| ()).await.unwrap();
    assert!(drawn[0].bytes.starts_with(b"\x89PNG"));

    let options = Options { deadline: Duration::from_secs(5), ..certificates.options(false) };
    let stranger = Client::connect(&addresses, options).unwrap();
    stranger.submit_request(&picture("a dog", 7, 2)).await.expect_err("it has no certificate");

    let port = cluster.peers[&2].http;
    let body = r#"{"prompt": "a cat", "response_format": "url"}"#;
    let request = format!(
        "POST /v1/images/generations HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let (answer, _) = certificates.ask(port, &request).await;
    assert!(answer.contains(&format!("\"https://127.0.0.1:{port}/")), "{answer}");

    let renewed = certificates.renew();
    let (begun, metrics) = (Instant::now(), "GET /metrics HTTP/1.0\r\n\r\n");
    loop {
        let (answer, shown) = certificates.ask(port, metrics).await;
        assert!(
            answer.contains(
                "atelier_certificate_expiry_timestamp_seconds{setting=\"tls.certificate\"}"
            )
        );
        if shown == renewed {
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "the old certificate is still shown");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    client.submit_request(&picture("a cat", 8, 2)).await.expect("connections that are open go on");
}
