//! What a worker key opens, and what opens `Workers`.

use super::super::access::rpcs;
use super::*;
use atelier_auth::Rule;
use atelier_proto::peer::v1::peer_client::PeerClient;
use atelier_proto::worker_token::WorkerToken;
use atelier_state::fleet::{Admission, Enrollment};
use atelier_state::limits::WORKERS_MAX;
use base64::Engine as _;

/// What a worker key may call. An addition here deserves a security review, and its own test.
const FOR_KEYS: &str = "Enroll Attach Report PutImage GetImage SaveCheckpoint LoadCheckpoint \
    GetFileOutline GetFilePiece";
/// What a worker may call only with the cluster token.
const FOR_THE_TOKEN: &str = "BeginFile PutFilePiece FinishFiles";
/// What responds to anybody. `Join` checks the token in its request.
const FOR_ANYBODY: &str = "Health/Check Health/Watch GRPCInferenceService/ServerLive \
    GRPCInferenceService/ServerReady GRPCInferenceService/ModelReady Auth/WhoAmI Peer/Join";

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|it| it == name)
}

/// Returns the status in the response's headers.
async fn call(
    node: &Running,
    path: &str,
    headers: &[Header],
    body: axum::body::Body,
) -> Option<Status> {
    let mut request = http::Request::post(path).header("content-type", "application/grpc");
    for (name, value) in headers {
        request = request.header(*name, value);
    }
    let response = node.peer.routes().oneshot(request.body(body).expect("a request"));
    let response = tokio::time::timeout(SOON, response).await.expect("it responds");
    Status::from_header_map(response.expect("infallible").headers())
}

/// Calls with a body that never arrives, so only a refusal that does not read it comes back.
async fn refusal(node: &Running, path: &str, headers: &[Header]) -> Status {
    let never = futures_util::stream::pending::<Result<Bytes, Status>>();
    let status = call(node, path, headers, axum::body::Body::from_stream(never)).await;
    status.unwrap_or_else(|| panic!("{path} is open to {headers:?}"))
}

async fn assert_admitted(node: &Running, path: &str, headers: &[Header]) {
    let status = call(node, path, headers, axum::body::Body::empty()).await;
    // The request has no message.
    let is_handled = |it: &Status| [Code::Internal, Code::InvalidArgument].contains(&it.code());
    assert!(status.as_ref().is_none_or(is_handled), "{path}: {status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_key_opens_no_rpc_but_its_own() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let worker = Worker::enroll(&node, key(RENTED), 1).await;
    let trusted = Worker::enroll(&node, cluster_token(), 2).await;
    let (secret, token) = (secret(RENTED), WorkerToken::new(vec!["a:1".into()], [RENTED; 40]));
    let basic = base64::engine::general_purpose::STANDARD.encode(format!("worker:{secret}"));
    let elsewhere = [
        ("authorization", format!("Bearer {secret}")),
        ("authorization", format!("Basic {basic}")),
        ("authorization", secret.clone()),
        ("authorization", format!("Bearer {}", token.encode())),
        (NODE_CREDENTIAL, secret.clone()),
        (NODE_CREDENTIAL, node_credential(&secret)),
        (NODE_CREDENTIAL, blake3::hash(secret.as_bytes()).to_string()),
    ];
    for path in rpcs() {
        assert!(Rule::of_rpc(&path).is_some(), "{path} has no row in rules.rs");
        if is_in(FOR_ANYBODY, path.rsplit('.').next().expect("a path")) {
            continue;
        }
        for header in &elsewhere {
            let status = refusal(&node, &path, &[header.clone(), worker.headers[1].clone()]).await;
            assert_eq!(status.code(), Code::Unauthenticated, "{path} with {header:?}");
        }
        let expected = match path.strip_prefix(SERVICE) {
            Some(name) if is_in(FOR_KEYS, name) => None,
            Some(name) if is_in(FOR_THE_TOKEN, name) => DENIED,
            Some(_) => panic!("{path} is not classified"),
            None => Some(Code::Unauthenticated),
        };
        match expected {
            Some(code) => {
                assert_eq!(refusal(&node, &path, &worker.headers).await.code(), code, "{path}")
            }
            None => assert_admitted(&node, &path, &worker.headers).await,
        }
        if path.starts_with(SERVICE) {
            assert_admitted(&node, &path, &trusted.headers).await;
        }
    }
    let (token, address) = (secret, "http://127.0.0.1:1".to_owned());
    let join = pb::JoinRequest { token, address, features: FEATURES, ephemeral: None };
    assert_eq!(
        code(PeerClient::new(node.peer.routes()).join(join).await),
        Some(Code::Unauthenticated)
    );
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rpc_of_workers_checks_the_key_the_id_and_the_nonce() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let own = Worker::enroll(&node, key(RENTED), 1).await;
    let sibling = Worker::enroll(&node, key(RENTED), 2).await;
    let revoked = Worker::enroll(&node, key(OTHER), 3).await;
    let trusted = Worker::enroll(&node, cluster_token(), 4).await;
    let id = |seed| Fingerprint::of_key(&secret(seed)).expect("a key").id;
    let late =
        Enrollment::new(Admission::new(Some(id(EXPIRED)), [0; 32]), 5, "a".into(), "".into());
    let changes = [FleetChange::Enroll(late), FleetChange::RevokeKey(id(OTHER), Author::default())];
    let open = revoked.attach(None).await;
    let replies = commit(&node, changes.map(Command::ChangeFleet).into()).await;
    let Reply::NodeAllocated { node: expired } = replies[0] else { panic!("{replies:?}") };
    let ended = open.end().await;
    assert_eq!(ended.code(), Code::Unauthenticated);
    assert!(
        ended.message().contains("revoked") && ended.message().contains("atelier worker token")
    );

    let claim = |node: NodeId, nonce: u64| (WORKER, format!("{}:{nonce}", node.0));
    let wrong = (WORKER_KEY, format!("{}{}", &secret(RENTED)[..21], "0".repeat(64)));
    let bad_credentials = [
        revoked.headers.clone(),
        vec![key(EXPIRED), claim(expired, 5)],
        vec![wrong, claim(own.id, 1)],
        vec![key(ADMIN), claim(own.id, 1)],
        vec![key(OTHER), cluster_token(), claim(trusted.id, 4)],
        vec![claim(own.id, 1)],
    ];
    let bad_claims = [
        [key(RENTED), claim(sibling.id, 1)],
        [key(RENTED), claim(trusted.id, 4)],
        [cluster_token(), claim(own.id, 1)],
        [key(RENTED), claim(NodeId(1), 0)],
    ];
    for path in rpcs().into_iter().filter(|path| path.starts_with(SERVICE)) {
        for headers in &bad_credentials {
            let status = refusal(&node, &path, headers).await;
            assert_eq!(status.code(), Code::Unauthenticated, "{path} with {headers:?}");
        }
        for headers in bad_claims.iter().filter(|_| !path.ends_with("/Enroll")) {
            let status = refusal(&node, &path, headers).await;
            assert_eq!(status.code(), Code::FailedPrecondition, "{path} with {headers:?}");
        }
    }
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_cluster_without_a_token_admits_only_keys() {
    let data = TempDir::new().expect("a directory");
    let node = nodes(&data, 1, |config| config.cluster_token.clear()).await.remove(0);
    let path = format!("{SERVICE}Enroll");
    for headers in [vec![], vec![cluster_token()], vec![(NODE_CREDENTIAL, node_credential(""))]] {
        assert_eq!(refusal(&node, &path, &headers).await.code(), Code::Unauthenticated);
    }
    Worker::enroll(&node, key(RENTED), 1).await;
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_enrolment_is_repeatable_and_refused_with_its_cause() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let client = connect(&node, vec![key(RENTED)], Arc::default());
    let enroll = async |request| client.clone().enroll(request).await.map(|it| it.into_inner());
    let first = enroll(enrollment(0)).await.expect("enrolled");
    assert_eq!((&*first.cluster, first.lease_ms, first.nodes.len()), ("test", 20_000, 1));
    let old = pb::EnrollRequest { features: FEATURES - 1, ..enrollment(1) };
    assert_eq!(code(enroll(old).await), Some(Code::FailedPrecondition));
    for (host, region) in [("a/b", ""), ("a", "\x1b[2J")] {
        let bad = pb::EnrollRequest { host: host.into(), region: region.into(), ..enrollment(1) };
        assert_eq!(code(enroll(bad).await), Some(Code::InvalidArgument));
    }
    let other = |nonce: &u64| {
        let enrollment =
            Enrollment::new(Admission::new(None, [0; 32]), *nonce, "a".into(), "".into());
        Command::ChangeFleet(FleetChange::Enroll(enrollment))
    };
    for nonces in Vec::from_iter(2..=WORKERS_MAX as u64).chunks(200) {
        commit(&node, nonces.iter().map(other).collect()).await;
    }
    let full = enroll(enrollment(1)).await.expect_err("the roster is full");
    assert_eq!(full.code(), Code::ResourceExhausted);
    assert!(full.message().contains(&WORKERS_MAX.to_string()), "{full}");
    assert_eq!(enroll(enrollment(0)).await.expect("a repeat").node, first.node);
    stop(node).await;
}
