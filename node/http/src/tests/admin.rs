//! `/api/v1`, the operator's part.

use super::*;
use atelier_proto::client::v1::atelier_server::AtelierServer;

const CONFIG: &str = "/api/v1/config";

/// A door of a cluster whose members all know settings.
fn newest_door() -> Door {
    let door = door();
    door.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: 3 })]);
    door
}

fn patch(body: &Value) -> HttpRequest<Body> {
    let mut call = post(CONFIG, body);
    *call.method_mut() = Method::PATCH;
    call
}

#[tokio::test(start_paused = true)]
async fn settings_are_changed_by_compare_and_set_and_the_history_tells_who_and_why() {
    let door = newest_door();
    let set = json!({ "queue.jobs_max": 5000, "queue.paused": true });
    let body = json!({ "set": set, "expect_version": 0, "why": "new disks", "who": "ada" });
    let told = door.send(patch(&body)).await;
    assert_eq!((told.status, &told.json()["version"]), (StatusCode::OK, &json!(1)));
    let late =
        door.send(patch(&json!({ "set": { "queue.paused": null }, "expect_version": 0 }))).await;
    assert_eq!(late.status, StatusCode::CONFLICT);
    let back = json!({ "set": { "queue.jobs_max": null }, "why": "enough" });
    assert_eq!(door.send(patch(&back)).await.status, StatusCode::OK);

    let history = door.get("/api/v1/config/history").await.json();
    let newest = &history["versions"][0];
    assert_eq!((&newest["version"], &newest["why"]), (&json!(2), &json!("enough")));
    let change = json!({ "key": "queue.jobs_max", "before": 5000, "after": null });
    assert_eq!(newest["changes"], json!([change]));
    let oldest = &history["versions"][1];
    assert_eq!((&oldest["who"], &oldest["changes"][1]["before"]), (&json!("ada"), &Value::Null));
    assert_eq!(oldest["changes"][1]["after"], json!(true));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_cannot_be_read_changes_nothing() {
    let door = newest_door();
    let check = async |body: Value, expect: &str| {
        let told = door.send(patch(&body)).await;
        assert_eq!(told.status, StatusCode::BAD_REQUEST, "{body}");
        let message = told.json()["error"]["message"].as_str().expect("text").to_owned();
        assert!(message.contains(expect), "{body}: {message}");
    };
    check(json!({}), "set: expected an object").await;
    check(json!({ "set": { "queue.paused": "yes" } }), "queue.paused: expected a non-negative")
        .await;
    check(json!({ "set": { "queue.jobs_max": -1 } }), "queue.jobs_max: expected a non-negative")
        .await;
    check(json!({ "set": { "no.such": 1 } }), "no.such").await;
    assert_eq!(door.get(CONFIG).await.json()["version"], json!(0));
}

#[tokio::test(start_paused = true)]
async fn the_queue_is_paused_and_a_member_drained_with_a_reason_in_the_trail() {
    let door = newest_door();
    door.with_worker();
    let paused = door.post("/api/v1/queue/pause", &json!({ "why": "new disks" })).await;
    assert_eq!(paused.json()["paused"], json!(true));
    let again = door.post("/api/v1/queue/resume", &json!({})).await;
    assert_eq!(again.json()["paused"], json!(false));
    let drained = door.post("/api/v1/members/1/drain", &json!({ "reason": "hot" })).await;
    assert_eq!((drained.status, &drained.json()["draining"]), (StatusCode::OK, &json!(true)));
    let resumed = door.post("/api/v1/members/1/resume", &json!({})).await;
    assert_eq!(resumed.json()["draining"], json!(false));
    assert_eq!(door.post("/api/v1/members/one/drain", &json!({})).await.status, 400);
    assert_eq!(door.post("/api/v1/members/9/drain", &json!({})).await.status, 404);

    let records = door.get("/api/v1/trail").await.json()["records"].clone();
    let whys: Vec<_> = records.as_array().expect("a list").iter().map(|one| &one["why"]).collect();
    assert!(whys.contains(&&json!("hot")), "{records}");
    let one = door.get("/api/v1/trail?limit=1").await.json();
    assert_eq!(one["records"].as_array().map(Vec::len), Some(1));
    assert_eq!(door.get("/api/v1/trail?limit=x").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test(start_paused = true)]
async fn an_act_that_another_site_could_send_is_refused() {
    let door = door();
    let call = HttpRequest::post("/api/v1/queue/pause").header("content-type", "text/plain");
    let told = door.send(call.body(Body::from("{}")).expect("a call")).await;
    assert_eq!(told.status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
    assert_eq!(door.get("/api/v1/queue").await.json()["paused"], json!(false));
}

/// Whoever owns a name can have it lead to a peer, and his page is then one of the peer's own to the browser.
#[tokio::test(start_paused = true)]
async fn a_page_acts_only_by_a_name_that_no_other_site_can_have() {
    let door = newest_door();
    door.log.status.send_modify(|status| {
        status.addresses.insert(NodeId(2), "http://gpu-2.example.org:7861".to_owned());
    });
    let paused = async |host: &str, origin: Option<&str>| {
        let call = with(post("/api/v1/queue/pause", &json!({})), "host", host);
        let call = origin.into_iter().fold(call, |call, origin| with(call, "origin", origin));
        door.send(call).await
    };
    let ours = ["127.0.0.1:7860", "[::1]:7860", "10.0.0.7", "localhost:7860", "peer-1:7860"];
    let named = ["gpu.local:7860", "Draw.example.com", "gpu-2.example.org:7860"];
    for host in ours.into_iter().chain(named) {
        let page = format!("http://{host}");
        assert_eq!(paused(host, Some(&page)).await.status, StatusCode::OK, "{host}");
    }
    for host in [
        "evil.example:7860",
        "127.0.0.1.evil.example",
        "example.com",
        "draw.example.com.evil.example",
    ] {
        let told = paused(host, Some(&format!("http://{host}"))).await;
        assert_eq!(
            (told.status, &told.json()["error"]["code"]),
            (StatusCode::FORBIDDEN, &json!("unknown_host")),
            "{host}"
        );
        let message = told.json()["error"]["message"].as_str().expect("text").to_owned();
        assert!(message.contains("listen.hosts"), "{message}");
        assert_eq!(paused(host, None).await.status, StatusCode::OK, "a program is no page");
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_tells_what_it_finds() {
    let found = door().get("/api/v1/findings").await.json();
    let findings = found["findings"].as_array().expect("a list");
    assert!(!findings.is_empty());
    let levels = ["ok", "warn", "fail"];
    assert!(findings.iter().all(|one| levels.contains(&one["level"].as_str().expect("a word"))));
}

/// Serves what a peer answers to clients, and returns where.
async fn served(gateway: Gateway) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("it is bound"));
    let router = atelier_net::grpc_server::grpc_server().add_service(AtelierServer::new(gateway));
    let incoming = tonic::transport::server::TcpIncoming::from(listener);
    tokio::spawn(router.serve_with_incoming(incoming));
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn what_another_peer_finds_is_told_and_a_silent_one_once() {
    let (door, other) = (door(), world());
    other.log.status.send_modify(|status| {
        status.node = NodeId(2);
        status.stopped = Some("no space is left".to_owned());
    });
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent_address = format!("http://{}", silent.local_addr().expect("it is bound"));
    drop(silent);
    // The other one finds the silent one silent as well.
    other.log.status.send_modify(|status| {
        status.addresses.insert(NodeId(3), silent_address.clone());
    });
    let address = served(other.gateway).await;
    door.log.status.send_modify(|status| {
        status.addresses.extend([(NodeId(2), address), (NodeId(3), silent_address.clone())]);
    });

    let told = door.get("/api/v1/findings").await.json();
    let findings = told["findings"].as_array().expect("a list");
    let stopped = findings.iter().find(|one| one["node"] == 2 && one["check"] == "raft");
    let found = stopped.expect("it was examined")["found"].as_str().expect("text");
    assert!(found.ends_with("no space is left"), "{found}");
    let of_silent: Vec<_> =
        findings.iter().filter(|one| one["node"] == 3 || one["check"] == "to node 3").collect();
    let [only] = of_silent[..] else { panic!("{of_silent:?}") };
    assert_eq!((&only["check"], &only["level"]), (&json!("answers"), &json!("fail")));
    assert!(only["found"].as_str().expect("text").starts_with(&silent_address), "{only}");
    let coded = json!([{ "code": "raft_stopped", "args": { "reason": "no space is left" } }]);
    assert_eq!(stopped.expect("it was examined")["found_details"], coded, "codes cross nodes");
    let versions: Vec<_> = (0..3).map(|at| told["peers"][at]["version"].clone()).collect();
    let own = json!(env!("CARGO_PKG_VERSION"));
    assert_eq!(versions, [own.clone(), own, Value::Null]);
}

#[tokio::test(start_paused = true)]
async fn the_lead_is_handed_over_by_whoever_asks_from_an_address() {
    let door = newest_door();
    let mut call = post("/api/v1/cluster/transfer-leader", &json!({ "to": 2 }));
    let caller = std::net::SocketAddr::from(([10, 0, 0, 7], 999));
    call.extensions_mut().insert(axum::extract::ConnectInfo(caller));
    let told = door.send(call).await;
    assert_eq!((told.status, told.json()), (StatusCode::OK, json!({ "leader": 2 })));
    let newest = door.get("/api/v1/trail?limit=1").await.json()["records"][0].clone();
    assert_eq!(newest["who"], "10.0.0.7:999", "{newest}");
    let call = post("/api/v1/cluster/transfer-leader", &json!({ "to": 3, "why": "a new disk" }));
    let told = door.send(with(call, "x-forwarded-for", "10.0.0.1, 192.0.2.9")).await;
    assert_eq!(told.status, StatusCode::OK);
    let newest = door.get("/api/v1/trail?limit=1").await.json()["records"][0].clone();
    assert_eq!((&newest["who"], &newest["why"]), (&json!("192.0.2.9"), &json!("a new disk")));
}
