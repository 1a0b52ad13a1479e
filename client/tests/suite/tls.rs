//! TLS against a real server, with certificates made for the test.

use std::sync::{Arc, Mutex};

use atelier_client::{Client, ConnectError, Error, Options, Tls};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tonic::transport::{Certificate, Identity, ServerTlsConfig};

use super::commands::{atelier, code, stderr, stdout};
use super::support::{Peer, World, lock, member, quick, wanted};

/// The name that the peers' certificates bear; nobody resolves it.
const DOMAIN: &str = "peers.atelier.test";

/// An authority, and what it vouches for.
struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        Self { issuer }
    }

    fn pem(&self) -> Vec<u8> {
        self.issuer.pem().into_bytes()
    }

    /// A certificate for a name and for where the tests' peers are, and its key.
    fn vouch(&self, name: &str) -> (Vec<u8>, Vec<u8>) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([name, "127.0.0.1"].map(str::to_owned)).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (certificate.pem().into_bytes(), key.serialize_pem().into_bytes())
    }
}

/// A peer that only speaks with clients of this authority.
fn peer(authority: &Authority) -> Peer {
    peer_of(authority, Arc::default())
}

fn peer_of(authority: &Authority, world: Arc<Mutex<World>>) -> Peer {
    let (certificate, key) = authority.vouch(DOMAIN);
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(certificate, key))
        .client_ca_root(Certificate::from_pem(authority.pem()));
    Peer::start_with(1, "127.0.0.1:0".parse().unwrap(), world, Some(tls))
}

fn options(authority: &Authority, identity: Option<(Vec<u8>, Vec<u8>)>) -> Options {
    let tls = Tls { ca: authority.pem(), identity, domain: Some(DOMAIN.to_owned()) };
    Options { tls: Some(tls), retries_max: 2, ..quick() }
}

#[tokio::test]
async fn a_client_with_a_certificate_is_served_over_tls() {
    let authority = Authority::new();
    let peer = peer(&authority);
    let options = options(&authority, Some(authority.vouch("client")));
    // The scheme of an address does not decide: with TLS nothing goes out plain.
    for address in [peer.address.clone(), peer.address.replace("http://", "https://")] {
        let client = Client::connect([address], options.clone()).unwrap();
        client.submit_request(&wanted()).await.unwrap();
    }
    assert_eq!(peer.calls("submit").len(), 2);
}

#[tokio::test]
async fn who_cannot_prove_itself_is_not_spoken_with() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let peer = peer(&authority);
    let without = options(&authority, None);
    let forged = options(&authority, Some(stranger.vouch("client")));
    let other_ca = options(&stranger, Some(authority.vouch("client")));
    let plain = Options { retries_max: 2, ..quick() };
    for options in [without, forged, other_ca, plain] {
        let client = Client::connect([&peer.address], options).unwrap();
        let error = client.submit_request(&wanted()).await.unwrap_err();
        assert!(
            matches!(error, Error::Unavailable { .. } | Error::UnknownOutcome { .. }),
            "{error}"
        );
    }
    assert_eq!(peer.calls("submit").len(), 0);
}

#[tokio::test]
async fn certificates_that_are_none_are_refused_at_once() {
    let authority = Authority::new();
    let broken = (b"no certificate".to_vec(), b"no key".to_vec());
    let options = options(&authority, Some(broken));
    let error = Client::connect(["127.0.0.1:1"], options).unwrap_err();
    assert!(matches!(error, ConnectError::Tls { .. }), "{error}");
}

#[test]
fn the_command_line_speaks_tls_where_an_authority_is_named() {
    let (authority, world) = (Authority::new(), Arc::<Mutex<World>>::default());
    let peer = peer_of(&authority, world.clone());
    lock(&world).members = vec![member(1, &peer.address)];
    let home = tempfile::tempdir().unwrap();
    let (certificate, key) = authority.vouch("operator");
    for (name, text) in [("ca", authority.pem()), ("certificate", certificate), ("key", key)] {
        std::fs::write(home.path().join(name), text).unwrap();
    }
    let asked = |args: &[&str]| {
        let mut command = atelier(args);
        command.current_dir(home.path()).env("XDG_CONFIG_HOME", home.path()).output().unwrap()
    };
    let address = peer.address.replace("http://", "https://");
    let files = ["--ca", "ca", "--certificate", "certificate", "--key", "key"];

    let output = asked(&[&["status", "--endpoints", &address], &files[..]].concat());
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let told = stdout(&output);
    assert_eq!(told.matches("127.0.0.1:").count(), 1, "under both schemes it is one peer: {told}");

    let add = ["member", "add", "https://127.0.0.1:9", "--endpoints", &address];
    let output = asked(&[&add[..], &files[..]].concat());
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert!(peer.calls("add_member")[0].starts_with("http://127.0.0.1:9"));

    let output = asked(&["status", "--endpoints", &address]);
    assert_eq!(code(&output), 2);
    assert!(stderr(&output).contains("--ca FILE"), "{}", stderr(&output));

    let output = asked(&[&["context", "add", "studio", &address], &files[..]].concat());
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let elsewhere = atelier(&["status"]).env("XDG_CONFIG_HOME", home.path()).output().unwrap();
    assert_eq!(code(&elsewhere), 0, "a context has its certificates: {}", stderr(&elsewhere));
}
