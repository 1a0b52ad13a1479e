//! Workers connect over real sockets, to nodes and proxies that the tests start.

use super::*;
use crate::tls::tests::{Authority, ask, authority, open, served, write_changed};
use crate::tls::{Port, TlsFiles};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio_stream::wrappers::TcpListenerStream;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// Opens the TLS of a node, after `edit` has changed its files.
fn node_with(
    authority: &Authority,
    change: fn(&mut CertificateParams),
    edit: impl FnOnce(&mut TlsFiles),
) -> Arc<Tls> {
    let directory = tempfile::tempdir().expect("a directory");
    let files = write_changed(directory.path(), authority, change);
    let mut files = TlsFiles { client_certificate_optional: true, ..files };
    edit(&mut files);
    open(&files)
}

fn node(authority: &Authority, change: fn(&mut CertificateParams)) -> Arc<Tls> {
    node_with(authority, change, |_| ())
}

fn pinning(tls: &Tls, names: &[&str]) -> Trust {
    let names = names.iter().map(ToString::to_string).collect();
    Trust::Pinned { ca_sha256: tls.ca_sha256(), names }
}

/// Returns the message of a failure, which must be final.
async fn rejection(trust: Trust, address: &str) -> String {
    let line = WorkerDial::new(trust, None).line(address, Purpose::Control).expect("an address");
    let checked = HealthClient::new(line).check(HealthCheckRequest::default()).await;
    let status = checked.expect_err("it is rejected");
    let first: &(dyn std::error::Error + 'static) = &status;
    let mut sources = std::iter::successors(Some(first), |error| (**error).source());
    let kind = sources.find_map(|it| it.downcast_ref::<io::Error>()).map(io::Error::kind);
    assert_eq!(kind, Some(ErrorKind::InvalidData), "{status:?}");
    status.message().to_owned()
}

async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("it is bound"));
    (listener, address)
}

async fn served_plain() -> String {
    let ((listener, address), (_, health)) =
        (listener().await, tonic_health::server::health_reporter());
    let router = crate::grpc_server::grpc_server().add_service(health);
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}

#[tokio::test]
async fn a_fingerprint_is_enough_for_every_node_of_the_ca() {
    let authority = authority();
    let trust = pinning(&node(&authority, |_| ()), &[]);
    let address = served(node(&authority, |_| ())).await;
    assert_eq!(ask(&WorkerDial::new(trust, None), &address).await, Ok(()));
}

#[tokio::test]
async fn presenting_the_pinned_ca_does_not_replace_its_signature() {
    let (ours, theirs) = (authority(), authority());
    let impostor = node_with(
        &theirs,
        |_| (),
        |files| {
            let own = std::fs::read_to_string(&files.certificate).expect("it is there");
            std::fs::write(&files.certificate, own + &ours.pem()).expect("written");
        },
    );
    for other in [impostor, node(&theirs, |_| ())] {
        let why = rejection(pinning(&node(&ours, |_| ()), &[]), &served(other).await).await;
        assert!(why.contains("not from the CA in the worker token"), "{why}");
    }
}

#[tokio::test]
async fn a_certificate_names_the_dialled_host_or_one_in_the_token() {
    let tls = node(&authority(), |params| {
        let named = CertificateParams::new(vec!["peer-1".to_owned()]).expect("a name");
        params.subject_alt_names = named.subject_alt_names;
    });
    let address = served(tls.clone()).await;
    let why = rejection(pinning(&tls, &["peer-2"]), &address).await;
    assert!(why.contains("an address that the certificate names"), "{why}");
    let dial = WorkerDial::new(pinning(&tls, &["peer-2", "peer-1"]), None);
    assert_eq!(ask(&dial, &address).await, Ok(()));
}

#[tokio::test]
async fn dates_and_usage_are_checked_with_and_without_a_ca() {
    let changes: [fn(&mut CertificateParams); 3] = [
        |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1),
        |it| it.not_before = rcgen::date_time_ymd(3001, 1, 1),
        |it| it.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth],
    ];
    for (change, remedy) in changes.into_iter().zip(["clock", "clock", "tls.certificate"]) {
        let alone = node_with(&authority(), change, |files| files.ca.clear());
        for tls in [node(&authority(), change), alone] {
            let why = rejection(pinning(&tls, &[]), &served(tls).await).await;
            assert!(why.contains(remedy), "{why}");
        }
    }
}

#[tokio::test]
async fn a_self_signed_certificate_is_pinned_itself() {
    // As `openssl req -x509` writes it: marked as a CA, and without names.
    let self_signed = |files: &mut TlsFiles| {
        let (key, mut params) = (KeyPair::generate().expect("a key"), CertificateParams::default());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).expect("signed");
        std::fs::write(&files.certificate, certificate.pem()).expect("written");
        std::fs::write(&files.key, key.serialize_pem()).expect("written");
    };
    let [tls, other] = [(); 2].map(|()| node_with(&authority(), |_| (), self_signed));
    let address = served(tls.clone()).await;
    assert_eq!(ask(&WorkerDial::new(pinning(&tls, &[]), None), &address).await, Ok(()));
    rejection(pinning(&other, &[]), &address).await;
}

#[tokio::test]
async fn a_token_covers_a_ca_rotation_but_not_a_bundle() {
    let (old, new) = (authority(), authority());
    let with = |others: String| {
        let all = others + &old.pem();
        node_with(&old, |_| (), |files| std::fs::write(&files.ca, all).expect("written"))
    };
    let dial = WorkerDial::new(pinning(&with(new.pem()), &[]), None);
    assert_eq!(ask(&dial, &served(node(&new, |_| ())).await).await, Ok(()));

    // More than the 64 KiB that rustls accepts in a handshake.
    let bundled = with(new.pem().repeat(300));
    assert_eq!(bundled.ca_sha256(), node(&old, |_| ()).ca_sha256());
    assert_eq!(ask(&dial, &served(bundled).await).await, Ok(()));
}

#[tokio::test]
async fn a_wrong_port_or_a_required_certificate_is_named() {
    let tls = node_with(&authority(), |_| (), |files| files.client_certificate_optional = false);
    assert!(tls.needs_client_certificate());
    let (trust, grpc) = (pinning(&tls, &[]), served(tls.clone()).await);
    let why = rejection(trust.clone(), &grpc).await;
    assert!(why.contains("client_certificate_optional"), "{why}");
    assert_eq!(ask(&WorkerDial::new(Trust::Node(tls.clone()), None), &grpc).await, Ok(()));

    let why = rejection(trust.clone(), &served_plain().await).await;
    assert!(why.contains("has no TLS"), "{why}");

    let (listener, http) = listener().await;
    let accept = async { tls.accept(Port::Http, listener.accept().await?.0).await };
    let (why, _) = tokio::join!(rejection(trust, &http), accept);
    assert!(why.contains("HTTP port"), "{why}");
}

fn variables(pairs: &[(&str, &str)]) -> Result<Option<Proxy>, ProxyError> {
    Proxy::from_variables(|name| pairs.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
}

/// Starts a proxy for one connection. It answers with a status, relays to `node` whatever the request
/// names, and returns the request.
async fn proxy(status: u16, node: &str) -> (Option<Proxy>, tokio::task::JoinHandle<String>) {
    let ((listener, address), node) = (listener().await, node.replace("http://", ""));
    let task = tokio::spawn(async move {
        let ((mut client, _), mut request) = (listener.accept().await.expect("it comes"), vec![]);
        while !request.ends_with(b"\r\n\r\n") {
            request.push(client.read_u8().await.expect("a request"));
        }
        client.write_all(format!("HTTP/1.1 {status} X\r\n\r\n").as_bytes()).await.expect("sent");
        if status == 200 {
            let mut node = TcpStream::connect(node).await.expect("it listens");
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut node).await },
            );
        }
        String::from_utf8(request).expect("text")
    });
    let url = address.replace("//", "//user:s%40cret@");
    (variables(&[("HTTPS_PROXY", &url)]).expect("valid"), task)
}

#[tokio::test]
async fn the_proxy_gets_the_name_and_the_password() {
    let tls = node(&authority(), |_| ());
    let secure = (pinning(&tls, &["127.0.0.1"]), served(tls).await);
    for (trust, node) in [secure, (Trust::Plain, served_plain().await)] {
        let (proxy, request) = proxy(200, &node).await;
        let named = node.replace("127.0.0.1", "localhost");
        assert_eq!(ask(&WorkerDial::new(trust, proxy), &named).await, Ok(()));
        let request = request.await.expect("it was used");
        assert!(request.starts_with("CONNECT localhost:"), "{request}");
        assert!(request.contains("Proxy-Authorization: Basic dXNlcjpzQGNyZXQ=\r\n"), "{request}");
    }
}

#[tokio::test]
async fn after_a_proxys_refusal_the_direct_connection_is_tried() {
    let node = served_plain().await;
    let (refusing, request) = proxy(403, &node).await;
    assert_eq!(ask(&WorkerDial::new(Trust::Plain, refusing), &node).await, Ok(()));
    request.await.expect("the proxy was asked");

    let closed = TcpSocket::new_v4().expect("a socket");
    closed.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let node = format!("http://{}", closed.local_addr().expect("it is bound"));
    for status in [403, 407] {
        let dial = WorkerDial::new(Trust::Plain, proxy(status, &node).await.0);
        let why = ask(&dial, &node).await.expect_err("both fail");
        assert!(why.contains(&format!("the proxy answered {status}")), "{why}");
        assert!(
            why.contains("without the proxy: cannot connect") && !why.contains("cret"),
            "{why}"
        );
    }
}

#[test]
fn the_variables_are_read_as_curl_reads_them() {
    let exceptions = ("NO_PROXY", "example.com, 10.0.0.0/8,::1");
    let both = [("HTTPS_PROXY", "http://upper:1"), ("https_proxy", "lower:3128"), exceptions];
    let proxy = variables(&both).expect("valid").expect("a proxy");
    assert_eq!(proxy.to_string(), "lower:3128");
    let places = ["a.example.com:1", "10.1.2.3:1", "[::1]:1", "notexample.com:1", "11.1.2.3:1"];
    assert_eq!(places.map(|place| proxy.is_for(place)), [false, false, false, true, true]);
    assert!(variables(&[("HTTPS_PROXY", "")]).expect("valid").is_none());
    assert!(variables(&[both[0], ("no_proxy", "*")]).expect("valid").is_none());
}

#[test]
fn an_unusable_proxy_is_refused_without_its_password() {
    for url in [
        "socks5://user:secret@host:1",
        "https://user:secret@host:1",
        "http://user:a@secret@host:1",
        "http://user:1/secret@host:1",
        "http://user:secret",
        "http://user:secret@",
        "not a secret URL",
    ] {
        let error = variables(&[("HTTPS_PROXY", url)]).expect_err(url).to_string();
        assert!(error.starts_with("HTTPS_PROXY ") && !error.contains("secret"), "{error}");
    }
}
