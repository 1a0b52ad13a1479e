//! Who may call each route and each RPC of a closed node, and what revocation does to open requests.

use super::*;
use atelier_auth::{Authenticator, AuthenticatorParts};
use atelier_auth::{Identity, Permission, Rule};
use atelier_net::system::SystemClock;
use atelier_proto::credentials::{Fingerprint, NODE_CREDENTIAL, new_key, node_credential};
use atelier_state::auth::{ApiKey, AuthChange, Role};
use atelier_state::command::ChangeAuth;
use atelier_state::{Author, Command, Digest};
use axum::body::{Body, to_bytes};
use axum::http::Request;
use axum::response::Response;
use prost::Message;
use tower::ServiceExt;

pub(super) const TOKEN: &str = "the token of a closed cluster";
/// Seeds of keys. The seed of a valid key is the number of its role.
const EXPIRED: u8 = 8;
const UNKNOWN: u8 = 9;
/// Everything that needs no key. An addition here deserves a security review.
const OPEN: &str = "/ /health /livez /readyz /startupz /entrancez /entrancez/active \
    /v2/health/live /v2/health/ready /v2/models/{model}/ready \
    /v2/models/{model}/versions/{version}/ready /api/v1/auth/whoami \
    Check Watch ServerLive ServerReady ModelReady WhoAmI Join";

/// What a `generate` key may use beyond [`OPEN`]: these RPCs, and the routes that begin so.
const FOR_TENANTS: &str = "Submit SubmitBatch Await GetJob ListJobs CancelJob RetryJob KeepJob \
    GetArtifact PutArtifact ModelInfer /api/v1/jobs /api/v1/events /api/v1/artifacts /v1/ /v2 \
    /prompt /queue /history /interrupt /view /upload/image /object_info /models /system_stats /ws \
    /upload/mask /jobs /free /embeddings /extensions /features \
    /sdapi/ /internal/ /controlnet/ /api/v1/kept SearchJobs ListKeptJobs DeleteJobs \
    /mcp /api/v1/workflows /api/v1/inputs SubmitWorkflow PutInput ImportParameters /api/v1/parameters \
    /api/v1/webhooks/secret GetWebhookSecret RedeliverWebhook";
/// What every role may read.
const FOR_ALL: &str = "/api/v1/usage GetUsage /api/v1/pools ListPools \
    Status ListMembers GetModels ListLoras ServerMetadata ModelMetadata \
    ServerReflectionInfo /openapi.json /api/v1/models /api/v1/loras /api/v1/capabilities \
    ListControlNets";
/// What a `view` key may read beyond that.
const FOR_VIEWERS: &str = "/api/v1/scaling GetScaling GetPoolScaling \
    /api/v1/inventory GetInventory QueueStats GetSettings SettingsHistory DigestAt Trail Examine \
    ListBackups GetRegions /metrics /api/v1/cluster /api/v1/queue /api/v1/regions /api/v1/config \
    /api/v1/config/history /api/v1/trail /api/v1/findings /api/v1/backups /sdapi/v1/memory";
/// What an `operate` key may change beyond jobs. All else needs an admin or a node.
const FOR_OPERATORS: &str = "TransferLeader TakeSnapshot PlaceMark SetSettings SetMember \
    /api/v1/queue/pause /api/v1/queue/resume /api/v1/members/{node}/drain \
    /api/v1/members/{node}/resume /api/v1/cluster/transfer-leader";

/// The parts of `google.protobuf.FileDescriptorSet` that name RPCs.
#[derive(Message)]
struct Descriptors {
    #[prost(message, repeated, tag = 1)]
    files: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(string, tag = 2)]
    package: String,
    #[prost(message, repeated, tag = 6)]
    services: Vec<Service>,
}

#[derive(Message)]
struct Service {
    #[prost(string, tag = 1)]
    name: String,
    #[prost(message, repeated, tag = 2)]
    methods: Vec<Method>,
}

#[derive(Message)]
struct Method {
    #[prost(string, tag = 1)]
    name: String,
}

pub(super) fn rpcs() -> Vec<String> {
    let sets = [
        atelier_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let mut paths = Vec::new();
    for file in sets.iter().flat_map(|set| Descriptors::decode(*set).expect("descriptors").files) {
        for Service { name, methods } in &file.services {
            paths
                .extend(methods.iter().map(|rpc| format!("/{}.{name}/{}", file.package, rpc.name)));
        }
    }
    paths
}

pub(super) fn secret(seed: u8) -> String {
    new_key(&[seed; 40])
}

fn stored(seed: u8, role: Role) -> ApiKey {
    let Fingerprint { id, hash } = Fingerprint::of_key(&secret(seed)).expect("a key");
    let (name, tenant, hash) = (format!("key{seed}"), "app".to_owned(), Digest(*hash.as_bytes()));
    ApiKey { id, name, role, tenant, created_ms: 1, expires_ms: u64::from(seed == EXPIRED), hash }
}

async fn change(node: &Running, change: AuthChange) {
    let command = Command::ChangeAuth(Box::new(ChangeAuth { change, author: Author::default() }));
    node.peer.raft().propose(vec![command]).await.expect("committed");
}

/// Starts a closed node without an engine, with a key of each role and an expired one.
async fn closed_node(data: &TempDir) -> Running {
    let mut config = config(1, data.path(), Vec::new());
    (config.cluster_token, config.engine.enabled) = (TOKEN.to_owned(), false);
    config.auth.admin_key = Fingerprint::of_key(&secret(Role::Admin as u8));
    let node = start(config, listeners().await).await;
    let mut view = node.peer.raft().view();
    let closed = view.wait_for(|view| view.state.auth().is_closed());
    drop(tokio::time::timeout(SOON, closed).await.expect("it closes").expect("it runs"));
    for role in [Role::Generate, Role::View, Role::Operate] {
        change(&node, AuthChange::Create(stored(role as u8, role))).await;
    }
    change(&node, AuthChange::Create(stored(EXPIRED, Role::Admin))).await;
    node
}

async fn send(node: &Running, method: &str, path: &str, key: &str, body: &str) -> Response {
    let request = Request::builder().method(method).uri(path);
    let request = request.header("authorization", format!("Bearer {key}"));
    let request = request.body(Body::from(body.to_owned())).expect("a request");
    let router = atelier_http::router(node.peer.servers.front.clone());
    router.oneshot(request).await.expect("infallible")
}

/// Calls an RPC without a message, so that it changes nothing; returns a refusal as HTTP would.
async fn refusal_of_rpc(node: &Running, path: &str, header: (&str, &str)) -> Option<u16> {
    let request = Request::post(path).header("content-type", "application/grpc");
    let request = request.header(header.0, header.1).body(Body::empty()).expect("a request");
    let response = node.peer.routes().oneshot(request).await.expect("infallible");
    match tonic::Status::from_header_map(response.headers())?.code() {
        tonic::Code::Unauthenticated => Some(401),
        tonic::Code::PermissionDenied => Some(403),
        _ => None,
    }
}

/// Returns each kind of credential with the refusal that it must get.
fn expectations(rule: Rule) -> Vec<(String, Option<u16>)> {
    let name = rule.route.split_once(' ').or(rule.route.rsplit_once('/')).expect("a route").1;
    let is_open = rule.permission == Permission::Open;
    assert!(!is_open || OPEN.split(' ').any(|open| open == name), "{} is open", rule.route);
    let is_read = rule.route.starts_with("GET ") || rule.route.starts_with('/');
    let is_in = |list: &str| list.split(' ').any(|it| it == name);
    let is_below = |it: &str| it.starts_with('/') && name.starts_with(it);
    let is_for_tenants =
        is_in(FOR_TENANTS) || name == "Watch" || FOR_TENANTS.split(' ').any(is_below);
    let describes_models =
        is_for_tenants && rule.route.starts_with("GET ") && !name.starts_with("/api/");
    let is_expected = match rule.permission {
        Permission::Any => is_read && is_in(FOR_ALL) || describes_models,
        Permission::Generate => is_for_tenants,
        Permission::View => is_read && is_in(FOR_VIEWERS),
        Permission::Operate => is_in(FOR_OPERATORS),
        Permission::Open | Permission::Admin | Permission::Node => true,
    };
    assert!(is_expected, "{} needs only {:?}", rule.route, rule.permission);
    let allowed = match rule.permission {
        Permission::Open | Permission::Any => "generate view operate admin",
        Permission::Generate => "generate operate admin",
        Permission::View => "view operate admin",
        Permission::Operate => "operate admin",
        Permission::Admin => "admin",
        Permission::Node => "",
    };
    let refusal = if rule.permission == Permission::Node { 401 } else { 403 };
    let of_role =
        |role: Role| (secret(role as u8), (!allowed.contains(role.code())).then_some(refusal));
    let is_probe = is_open && !name.to_lowercase().ends_with("whoami");
    let wrong = format!("{}{}", &secret(Role::Admin as u8)[..21], "0".repeat(64));
    let invalid = [wrong, secret(EXPIRED), secret(UNKNOWN), "atk_".to_owned()];
    let invalid = invalid.map(|key| (key, (!is_probe).then_some(401)));
    let anonymous = ["", "none"].map(|key| (key.to_owned(), (!is_open).then_some(401)));
    Role::ALL.map(of_role).into_iter().chain(invalid).chain(anonymous).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_and_rpc_has_a_rule_and_enforces_it() {
    let data = TempDir::new().expect("a directory");
    let node = closed_node(&data).await;
    let undocumented = [("get", "/"), ("get", "/openapi.json"), ("head", "/api/v1/jobs")];
    for (method, route) in atelier_http::paths_of_tests().into_iter().chain(undocumented) {
        let method = method.to_uppercase();
        let rule = Rule::of_http(&method, route);
        let rule = rule.unwrap_or_else(|| panic!("{method} {route} has no row in rules.rs"));
        let path = route.replace(['{', '}'], "");
        for (key, expected) in expectations(rule) {
            // The body is invalid, so that no admitted request changes anything.
            let response = send(&node, &method, &path, &key, "!").await;
            let status = response.status().as_u16();
            let refusal = [401, 403, 405].contains(&status).then_some(status);
            assert_eq!(refusal, expected, "{method} {route} with {key:?}");
            assert_eq!(response.headers().contains_key("www-authenticate"), status == 401);
        }
    }
    for (method, path, status) in [("GET", "/index.html", 200), ("OPTIONS", "/api/v1/jobs", 204)] {
        assert_eq!(send(&node, method, path, "", "").await.status(), status, "{method} {path}");
    }
    // `Workers` has its own credentials, and its own test.
    for path in rpcs().into_iter().filter(|path| !path.starts_with(workers::SERVICE)) {
        let rule = Rule::of_rpc(&path).unwrap_or_else(|| panic!("{path} has no row in rules.rs"));
        for (key, expected) in expectations(rule) {
            let header = ("authorization", &*format!("Bearer {key}"));
            assert_eq!(refusal_of_rpc(&node, &path, header).await, expected, "{path} with {key:?}");
        }
        if path.starts_with("/atelier.peer.") && !path.ends_with("/Join") {
            for (token, expected) in [(TOKEN, None), ("another token", Some(401))] {
                let header = (NODE_CREDENTIAL, &*node_credential(token));
                assert_eq!(refusal_of_rpc(&node, &path, header).await, expected, "{path}");
            }
        }
    }
    stop(node).await;
}

fn with_key<T>(role: Role, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let value = format!("Bearer {}", secret(role as u8)).parse().expect("ASCII");
    request.metadata_mut().insert("authorization", value);
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_pauses_the_queue_but_changes_no_other_setting() {
    let data = TempDir::new().expect("a directory");
    let mut node = closed_node(&data).await;
    let value = Some(wire::SettingValue { value: Some(wire::setting_value::Value::Flag(true)) });
    let denied = Some(tonic::Code::PermissionDenied);
    for (key, expected) in [("queue.paused", None), ("queue.jobs_max", denied)] {
        let changes = vec![wire::SettingChange { key: key.to_owned(), value }];
        let request = wire::SetSettingsRequest { changes, ..Default::default() };
        let reply = node.client.set_settings(with_key(Role::Operate, request)).await;
        assert_eq!(reply.err().map(|status| status.code()), expected, "{key}");
    }
    let lists = vec![wire::ListSetting { key: "comfy.pool".to_owned(), ..Default::default() }];
    let request = wire::SetSettingsRequest { lists, ..Default::default() };
    let reply = node.client.set_settings(with_key(Role::Operate, request)).await;
    assert_eq!(reply.err().map(|status| status.code()), denied);
    let labels_removed = vec!["region".to_owned()];
    let request = wire::SetMemberRequest { node: 1, labels_removed, ..Default::default() };
    let reply = node.client.set_member(with_key(Role::Operate, request)).await;
    assert_eq!(reply.err().map(|status| status.code()), denied);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_a_key_ends_its_requests_streams_and_signed_urls() {
    let data = TempDir::new().expect("a directory");
    let mut node = closed_node(&data).await;
    let (mut client, key) = (node.client.clone(), stored(Role::Generate as u8, Role::Generate));
    let accepted = node.client.submit(with_key(key.role, cat(1))).await.expect("accepted");
    let job_id = accepted.into_inner().job_id;
    let job = format!("/api/v1/jobs/{job_id}");
    let watch = with_key(key.role, wire::WatchRequest { job_id, ..Default::default() });
    let mut watch = client.watch(watch).await.expect("a stream").into_inner();

    let (view, clock) = (node.peer.raft().view(), Arc::new(SystemClock::new()));
    let parts = AuthenticatorParts { view, clock, cluster_token: TOKEN, admin_key: None };
    let identity = Identity::Key(Arc::new(key.clone()));
    let query = Authenticator::new(parts).sign(&identity, &format!("{job}/events"));
    let url = format!("{job}/events{query}");
    let events = send(&node, "GET", &url, "", "").await;
    assert_eq!(events.status(), 200);
    for other in [format!("{job}{query}"), format!("{job}/images/0{query}")] {
        assert_eq!(send(&node, "GET", &other, "", "").await.status(), 401, "{other}");
    }

    let (secret, body) = (secret(key.role as u8), r#"{"prompt": "a cat", "wait": true}"#);
    let revoke = async {
        let mut view = node.peer.raft().view();
        drop(view.wait_for(|view| view.state.queued_count() == 2).await.expect("it runs"));
        change(&node, AuthChange::Revoke(key.id)).await;
    };
    let ended = async {
        let (waiting, ()) =
            tokio::join!(send(&node, "POST", "/api/v1/jobs", &secret, body), revoke);
        assert_eq!(waiting.status(), 401);
        assert!(to_bytes(events.into_body(), usize::MAX).await.is_err());
        loop {
            match watch.message().await {
                Ok(event) => assert!(event.is_some(), "the stream ended without an error"),
                Err(status) => break assert_eq!(status.code(), tonic::Code::Unauthenticated),
            }
        }
    };
    tokio::time::timeout(SOON, ended).await.expect("everything ends");
    assert_eq!(send(&node, "GET", &url, "", "").await.status(), 401);
    stop(node).await;
}
