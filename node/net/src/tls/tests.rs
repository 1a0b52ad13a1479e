//! Handshakes over real sockets, with certificates made for the test.

use super::*;
use atelier_ports::{Dial, Purpose};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::path::Path;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

pub(crate) fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("signed")
}

/// Writes a certificate of loopback, its key and its authority to a directory.
fn write(directory: &Path, authority: &Authority) -> TlsFiles {
    write_changed(directory, authority, |_| ())
}

pub(crate) fn write_changed(
    directory: &Path,
    authority: &Authority,
    change: fn(&mut CertificateParams),
) -> TlsFiles {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("a name");
    change(&mut params);
    let certificate = params.signed_by(&key, authority).expect("signed");
    let file = |name: &str, text: String| {
        let path = directory.join(name);
        std::fs::write(&path, text).expect("written");
        path
    };
    TlsFiles {
        certificate: file("certificate.pem", certificate.pem()),
        key: file("key.pem", key.serialize_pem()),
        ca: file("ca.pem", authority.pem()),
        client_certificate_optional: false,
    }
}

pub(crate) fn open(files: &TlsFiles) -> Arc<Tls> {
    Tls::open(files).expect("they fit").expect("they are named")
}

fn peer(authority: &Authority) -> (TempDir, Arc<Tls>) {
    let directory = tempfile::tempdir().expect("a directory");
    let tls = open(&write(directory.path(), authority));
    (directory, tls)
}

/// A gRPC port that answers whether it is well.
pub(crate) async fn served(tls: Arc<Tls>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("it is bound"));
    let (_, health) = tonic_health::server::health_reporter();
    let incoming = tls.incoming(tokio_stream::wrappers::TcpListenerStream::new(listener));
    let router = crate::grpc_server::grpc_server().add_service(health);
    tokio::spawn(router.serve_with_incoming(incoming));
    address
}

/// Asks as a peer does; what went wrong otherwise.
pub(crate) async fn ask(dial: &dyn Dial, address: &str) -> Result<(), String> {
    let line = dial.line(address, Purpose::Control).expect("an address");
    let asked = HealthClient::new(line).check(HealthCheckRequest::default()).await;
    asked.map(drop).map_err(|status| status.message().to_owned())
}

#[tokio::test]
async fn files_saved_as_utf16_are_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let files = write(directory.path(), &authority());
    for path in [&files.certificate, &files.key, &files.ca] {
        let text = format!("\u{feff}{}", std::fs::read_to_string(path).expect("read"));
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(path, utf16).expect("written");
    }

    let address = served(open(&files)).await;
    assert_eq!(ask(&TlsDial(open(&files)), &address).await, Ok(()));
}

#[tokio::test]
async fn peers_of_one_authority_speak_and_no_others() {
    let (ours, others) = (authority(), authority());
    let ((_one, one), (_two, two), (_stranger, stranger)) =
        (peer(&ours), peer(&ours), peer(&others));
    let address = served(one).await;
    ask(&TlsDial(two), &address).await.expect("they trust one another");
    assert!(stranger.rejects(&address).await.is_some_and(|why| why.contains("certificate")));
    let refused = ask(&TlsDial(stranger), &address).await.expect_err("of another authority");
    assert!(refused.contains("the same tls.ca"), "{refused}");
    let plain = ask(&crate::system::TonicDial, &address).await.expect_err("it speaks plain");
    assert!(plain.contains("this port speaks TLS") && plain.contains("tls.certificate"), "{plain}");
}

#[tokio::test]
async fn grpc_accepts_a_client_without_a_certificate_only_if_configured() {
    use tokio_rustls::rustls::{ClientConfig, RootCertStore};

    let (directory, authority) = (tempfile::tempdir().expect("a directory"), authority());
    let files = write(directory.path(), &authority);
    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone()).expect("a CA");
    let config = ClientConfig::builder_with_provider(Arc::new(super::crypto_provider()));
    let config = config.with_safe_default_protocol_versions().expect("supported");
    let config = Arc::new(config.with_root_certificates(roots).with_no_client_auth());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it is bound");
    for is_optional in [false, true] {
        let tls = open(&TlsFiles { client_certificate_optional: is_optional, ..files.clone() });
        let socket = TcpStream::connect(address).await.expect("it listens");
        let connector = tokio_rustls::TlsConnector::from(config.clone());
        let client = connector.connect(address.ip().into(), socket);
        let (socket, _) = listener.accept().await.expect("a connection");
        let (_client, accepted) = tokio::join!(client, tls.accept(Port::Grpc, socket));
        assert_eq!(accepted.is_ok(), is_optional);
    }
}

#[tokio::test]
async fn who_says_nothing_holds_up_nobody() {
    let (_directory, tls) = peer(&authority());
    let address = served(tls.clone()).await;
    let place = address.trim_start_matches("http://");
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(TcpStream::connect(place).await.expect("it listens"));
    }
    ask(&TlsDial(tls), &address).await.expect("others are served meanwhile");
    let ended = tokio::time::timeout(2 * HANDSHAKE_MAX, silent[0].read(&mut [0])).await;
    assert!(ended.is_ok(), "its time is over");
}

#[tokio::test]
async fn plain_http_is_told_what_to_do() {
    let (_directory, tls) = peer(&authority());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it is bound");
    let asked = async {
        let mut socket = TcpStream::connect(address).await.expect("it listens");
        socket.write_all(b"GET / HTTP/1.0\r\n\r\n").await.expect("sent");
        let mut told = String::new();
        socket.read_to_string(&mut told).await.expect("it is not broken off");
        told
    };
    let accepted = async {
        let (socket, _) = listener.accept().await.expect("somebody comes");
        tls.accept(Port::Http, socket).await.map(drop)
    };
    let (told, accepted) = tokio::join!(asked, accepted);
    assert!(told.starts_with("HTTP/1.0 400 ") && told.contains("https"), "{told}");
    assert!(accepted.is_err());
}

#[test]
fn renewed_files_are_taken_once_they_fit() {
    let (directory, authority) = (tempfile::tempdir().expect("a directory"), authority());
    let files = write(directory.path(), &authority);
    let tls = open(&files);
    let first = tls.credentials().expect("it has files");
    tls.renew();
    assert!(Arc::ptr_eq(&first, &tls.credentials().expect("it has files")), "nothing is new");

    let old_key = std::fs::read(&files.key).expect("it is there");
    write(directory.path(), &authority);
    let new_key = std::fs::read(&files.key).expect("it is there");
    std::fs::write(&files.key, old_key).expect("written");
    tls.renew();
    assert!(Arc::ptr_eq(&first, &tls.credentials().expect("it has files")), "half of it is new");
    let refused = tls.refused().expect("that is told");
    assert!(refused.ends_with("it is not the key of tls.certificate"), "{refused}");

    std::fs::write(&files.key, new_key).expect("written");
    tls.renew();
    assert!(!Arc::ptr_eq(&first, &tls.credentials().expect("it has files")));
    assert_eq!(tls.refused(), None);
}

#[test]
fn a_renewal_that_other_nodes_would_reject_is_refused_with_its_cause() {
    let (directory, ours) = (tempfile::tempdir().expect("a directory"), authority());
    let files = write(directory.path(), &ours);
    let (tls, address) = (open(&files), "http://127.0.0.1:7861");
    let first = tls.credentials().expect("it has files");
    let is_refused = |cause: &str| {
        tls.renew_at(Some(address));
        let refused = tls.refused().unwrap_or_default();
        assert!(
            refused.contains(cause)
                && Arc::ptr_eq(&first, &tls.credentials().expect("it has files")),
            "{cause}: {refused}"
        );
    };
    let renew = |change| drop(write_changed(directory.path(), &ours, change));
    renew(|it| it.not_after = rcgen::date_time_ymd(2001, 1, 1));
    is_refused("has expired");
    renew(|it| it.not_before = rcgen::date_time_ymd(3001, 1, 1));
    is_refused("not valid yet");
    renew(|it| it.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth]);
    is_refused("lacks clientAuth");
    renew(|it| it.subject_alt_names.clear());
    is_refused("not valid for 127.0.0.1");
    let theirs = authority();
    write(directory.path(), &theirs);
    std::fs::write(&files.ca, ours.pem()).expect("written");
    is_refused("another CA");

    std::fs::write(&files.ca, ours.pem() + &theirs.pem()).expect("written");
    tls.renew_at(Some(address));
    assert_eq!((tls.refused(), tls.defects_at(address)), (None, Vec::new()), "its CA was added");
}

#[test]
fn files_that_do_not_fit_are_named() {
    let (directory, authority) = (tempfile::tempdir().expect("a directory"), authority());
    let files = write(directory.path(), &authority);
    let refused = |files: TlsFiles| Tls::open(&files).err().expect("refused").to_string();
    let missing = TlsFiles { ca: directory.path().join("none.pem"), ..files.clone() };
    assert!(refused(missing).starts_with("tls.ca ("));
    let swapped = TlsFiles { certificate: files.key.clone(), ..files.clone() };
    assert!(refused(swapped).ends_with("expected certificates in PEM, got none"));
    let swapped = TlsFiles { key: files.certificate.clone(), ..files };
    assert!(refused(swapped).contains("expected a private key in PEM"));
    assert!(Tls::open(&TlsFiles::default()).expect("nothing to read").is_none());
}

const TOKEN: &str = "the-token-of-this-cluster";
const NEXT_TOKEN: &str = "the-next-token-of-this-cluster";

fn node_with_tokens(authority: &Authority, is_optional: bool, tokens: &[&str]) -> Arc<Tls> {
    let directory = tempfile::tempdir().expect("a directory");
    let files = write(directory.path(), authority);
    let files = TlsFiles { client_certificate_optional: is_optional, ..files };
    Tls::open_with_tokens(&files, tokens).expect("they fit").expect("they are named")
}

/// Whether each can call the other.
async fn connects(one: &Arc<Tls>, other: &Arc<Tls>) -> [bool; 2] {
    let (one_at, other_at) = (served(one.clone()).await, served(other.clone()).await);
    [
        ask(&TlsDial(one.clone()), &other_at).await.is_ok(),
        ask(&TlsDial(other.clone()), &one_at).await.is_ok(),
    ]
}

#[tokio::test]
async fn a_worker_needs_only_one_of_the_tokens_and_is_never_taken_for_a_node() {
    let authority = authority();
    let node = node_with_tokens(&authority, true, &[TOKEN, NEXT_TOKEN]);
    let (old, new) = (Tls::of_tokens(&[TOKEN, ""]), Tls::of_tokens(&[NEXT_TOKEN]));
    assert_eq!(connects(&old, &node).await, [true, false]);
    assert_eq!(connects(&new, &node).await, [true, false]);
    assert_eq!(connects(&old, &old).await, [true; 2]);
    assert_eq!(connects(&old, &new).await, [false; 2]);
    assert_eq!(
        connects(&peer(&authority).1, &node).await,
        [true; 2],
        "others get its own certificate"
    );
}

#[tokio::test]
async fn a_token_replaces_neither_another_token_nor_a_required_certificate() {
    let (authority, worker) = (authority(), Tls::of_tokens(&[TOKEN]));
    let other = node_with_tokens(&authority, true, &[NEXT_TOKEN]);
    assert_eq!(connects(&worker, &other).await, [false; 2]);
    let why = worker.rejects(&served(other).await).await.expect("it is rejected");
    assert!(why.contains("check that the token"), "{why}");
    assert_eq!(connects(&worker, &node_with_tokens(&authority, false, &[TOKEN])).await, [false; 2]);
}
