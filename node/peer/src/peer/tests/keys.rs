//! Managing API keys, closing a cluster, and the node credential.

use super::*;
use atelier_proto::client::v1::auth_client::AuthClient;
use atelier_proto::credentials::{Fingerprint, NODE_CREDENTIAL, new_key, node_credential};
use std::collections::BTreeMap;
use tonic::{Code, Request, Status};

const TOKEN: &str = "the-token-of-this-cluster";

fn key(seed: u8) -> String {
    new_key(&[seed; 40])
}

fn address(one: &Running) -> String {
    format!("http://{}", one.peer.grpc_address().expect("it listens"))
}

fn auth(one: &Running) -> AuthClient<Channel> {
    AuthClient::new(Channel::from_shared(address(one)).expect("an address").connect_lazy())
}

/// An empty key makes the request anonymous.
fn with_key<T>(key: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let value = format!("Bearer {key}").parse().expect("a header");
    request.metadata_mut().insert("authorization", value);
    request
}

fn creation(name: &str, role: &str, key: &str) -> wire::CreateKeyRequest {
    let fingerprint = Fingerprint::of_key(key).expect("a key").to_string();
    wire::CreateKeyRequest { name: name.into(), role: role.into(), fingerprint, ..<_>::default() }
}

async fn close(one: &Running, key: &str, dry_run: bool) -> Result<wire::SetAnonymousReply, Status> {
    let request = wire::SetAnonymousRequest { anonymous: "none".into(), dry_run, ..<_>::default() };
    Ok(auth(one).set_anonymous(with_key(key, request)).await?.into_inner())
}

async fn revoke(one: &Running, key: &str, name: &str) -> Result<wire::Key, Status> {
    let request = wire::RevokeKeyRequest { name: name.into(), ..<_>::default() };
    Ok(auth(one).revoke_key(with_key(key, request)).await?.into_inner())
}

async fn key_names(one: &Running, key: &str) -> Result<Vec<String>, Code> {
    let listed = auth(one).list_keys(with_key(key, wire::ListKeysRequest {})).await;
    let keys = listed.map_err(|status| status.code())?.into_inner().keys;
    Ok(keys.into_iter().map(|key| key.name).collect())
}

/// Starts a node without an engine, and waits until it is ready.
async fn node(id: u64, data: &TempDir, configure: impl FnOnce(&mut Config)) -> Running {
    let (mut config, sockets) = (config(id, data.path(), Vec::new()), listeners().await);
    config.listen.grpc = sockets.grpc.local_addr().expect("it is bound");
    (config.cluster_token, config.engine.enabled) = (TOKEN.to_owned(), false);
    configure(&mut config);
    let one = start(config, sockets).await;
    ready(&one).await;
    one
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_is_refused_until_nobody_would_be_locked_out() {
    let (data, admin) = (TempDir::new().expect("a directory"), key(1));
    let first = node(1, &data, |_| {}).await;
    let sockets = listeners().await;
    let at = sockets.grpc.local_addr().expect("it is bound");
    let add = wire::AddMemberRequest { address: format!("http://{at}"), ..<_>::default() };
    let id = first.client.clone().add_member(add).await.expect("added").into_inner().node;
    let mut other = config(id, data.path(), Vec::new());
    (other.join, other.engine.enabled, other.listen.grpc) = (true, false, at);
    other.cluster_token = "the-token-of-another-cluster".to_owned();
    let second = start(other, sockets).await;
    ready(&second).await;
    assert_eq!(key_names(&second, "").await, Ok(Vec::new()));

    let report = close(&first, "", true).await.expect("a dry run reports");
    let expected = ["does not expire", "has no admin key", "another cluster_token"];
    assert_eq!(report.obstacles.len(), expected.len(), "{report:?}");
    assert!(report.obstacles.iter().zip(expected).all(|(text, part)| text.contains(part)));
    assert!(report.callers.iter().any(|it| it.node == id && it.refused), "{report:?}");

    auth(&second).create_key(creation("root", "admin", &admin)).await.expect("created");
    let refused = close(&first, &admin, false).await.expect_err("the tokens differ");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let remove = wire::RemoveMemberRequest { node: id, force: true, ..<_>::default() };
    first.client.clone().remove_member(remove).await.expect("removed");
    assert_eq!(close(&first, &admin, false).await.expect("closed").before, "admin");
    assert_eq!(key_names(&first, "").await, Err(Code::Unauthenticated));
    let last = revoke(&first, &admin, "root").await.expect_err("the last admin key");
    assert_eq!(last.code(), Code::FailedPrecondition);
    drop(second);
    stop(first).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configured_admin_key_closes_a_cluster_that_nodes_can_still_join() {
    let (data, admin, app) = (TempDir::new().expect("a directory"), key(1), key(2));
    let first = node(1, &data, |config| config.auth.admin_key = Fingerprint::of_key(&admin)).await;
    assert_eq!(key_names(&first, "").await, Err(Code::Unauthenticated));
    let second = node(0, &data, |config| config.join_through = address(&first)).await;
    assert_eq!(key_names(&second, "").await, Err(Code::Unauthenticated));

    let create = async |request| auth(&second).create_key(with_key(&admin, request)).await;
    let created = create(creation("app", "generate", &app)).await.expect("created").into_inner();
    assert_eq!(created.tenant, "app");
    let retried = create(creation("app", "generate", &app)).await.expect("a retry");
    assert_eq!(retried.into_inner(), created);
    let taken = create(creation("app", "view", &key(3))).await.expect_err("the name is taken");
    assert_eq!(taken.code(), Code::AlreadyExists);
    let caller = auth(&second).who_am_i(with_key(&app, wire::WhoAmIRequest {})).await;
    assert_eq!(caller.expect("the key works at once").into_inner().key, Some(created));
    revoke(&second, &admin, "app").await.expect("revoked");
    assert_eq!(key_names(&second, &app).await, Err(Code::Unauthenticated));

    let recover = async |token: &str| {
        let mut request = Request::new(creation("spare", "", &key(4)));
        let credential = node_credential(token).parse().expect("a header");
        request.metadata_mut().insert(NODE_CREDENTIAL, credential);
        auth(&second).recover_admin(request).await.map(drop).map_err(|status| status.code())
    };
    assert_eq!(recover("another token").await, Err(Code::Unauthenticated));
    assert_eq!(recover(TOKEN).await, Ok(()));
    assert_eq!(key_names(&first, &key(4)).await.expect("an admin"), ["admin", "spare"]);

    let members = BTreeMap::from([(NodeId(1), address(&first))]);
    let mut offline = second.config.clone();
    let alive = liveness_probe::living(&offline, "test", &members).await;
    assert_eq!(alive.expect("the token is accepted").len(), 1);
    offline.cluster_token.clear();
    let alive = liveness_probe::living(&offline, "test", &members).await;
    assert!(matches!(alive, Err(StartError::CredentialRefused(_))), "it must not count as lost");
    stop(second).await;
    stop(first).await;
}
