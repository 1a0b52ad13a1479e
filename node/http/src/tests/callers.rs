//! What one caller can take of a peer, and what is left for the next.

use super::*;
use crate::arriving;
use atelier_api::limits::guarded_body::kept_while_read;
use atelier_proto::client::v1::atelier_server::AtelierServer;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::Response;
use tonic::service::Routes;

fn by_grpc(door: &Door) -> Router {
    let routes = Routes::new(AtelierServer::from_arc(door.gateway.clone())).into_axum_router();
    routes
        .layer(from_fn(kept_while_read))
        .layer(from_fn_with_state(door.front.bodies.clone(), arriving))
}

/// Sends an empty message, and reads nothing of the answer.
async fn unread(router: &Router, method: &str, caller: &str) -> Result<Response, Code> {
    let call = HttpRequest::post(format!("/atelier.client.v1.Atelier/{method}"));
    let call = call.header("authorization", caller).body(Body::from(vec![0; 5])).expect("a call");
    let answer = router.clone().oneshot(call).await.expect("infallible");
    Status::from_header_map(answer.headers()).map_or(Ok(answer), |status| Err(status.code()))
}

#[tokio::test(start_paused = true)]
async fn only_so_many_calls_by_grpc_are_open() {
    let door = door();
    let (router, mut open) = (by_grpc(&door), Vec::new());
    for _ in 0..6_144 {
        open.push(unread(&router, "Await", "ada").await.expect("let in"));
    }
    assert_eq!(unread(&router, "Await", "ada").await.err(), Some(Code::ResourceExhausted));
    assert!(unread(&router, "Await", "bob").await.is_ok());
    open.pop();
    assert!(unread(&router, "Await", "ada").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_long_list_has_room_until_it_was_read() {
    let door = door();
    for _ in 0..20 {
        door.post("/api/v1/jobs", &json!({ "prompt": "x".repeat(8_000) })).await;
    }
    let taken = || {
        atelier_api::limits::response_budget::ANSWERS_KIB_MAX
            - door.gateway.requests.response_budget().kib_left()
    };
    let answer = unread(&by_grpc(&door), "ListJobs", "ada").await.expect("a list");
    assert!(taken() > 150, "{} KiB", taken());
    let read = to_bytes(answer.into_body(), usize::MAX).await.expect("whole");
    assert!(read.len() > 160_000 && taken() == 0);
}

#[tokio::test(start_paused = true)]
async fn who_sends_many_pictures_holds_up_no_other_caller() {
    let door = door().risen();
    let turn = || Box::pin(door.gateway.requests.turn());
    let _taken = futures_util::future::join_all((0..3).map(|_| turn())).await;
    let mut waiting: Vec<_> = (0..20).map(|_| turn()).collect();
    assert!(waiting.iter_mut().all(|turn| turn.now_or_never().is_none()));
    let put =
        HttpRequest::post("/api/v1/artifacts").body(Body::from(vec![7; 2 << 20])).expect("a call");
    let told = door.send(put).await;
    assert_eq!(told.status, StatusCode::BAD_REQUEST, "it was read, and is no picture");
}

#[tokio::test(start_paused = true)]
async fn a_long_wrong_value_is_not_quoted_whole() {
    let wrong = json!({ "prompt": "a cat", "steps": "猫".repeat(100_000) });
    let told = door().post("/api/v1/jobs", &wrong).await;
    assert!(told.body.len() < 4_096, "{} bytes", told.body.len());
    assert!(told.json().to_string().contains("steps: expected a non-negative integer"));
}

fn with_bytes(
    mut request: HttpRequest<Body>,
    name: &'static str,
    value: &[u8],
) -> HttpRequest<Body> {
    let value = axum::http::HeaderValue::from_bytes(value).expect("a value");
    request.headers_mut().insert(name, value);
    request
}

#[tokio::test(start_paused = true)]
async fn headers_are_read_as_utf8_or_refused() {
    let door = door();
    let cat = || post("/api/v1/jobs", &json!({ "prompt": "a cat" }));
    for _ in 0..2 {
        let request = with_bytes(cat(), "x-tenant", "工作室".as_bytes());
        let response = door.send(with_bytes(request, "idempotency-key", "订单-1".as_bytes())).await;
        assert_eq!(response.json()["tenant"], "工作室");
    }
    for name in ["x-tenant", "idempotency-key"] {
        let response = door.send(with_bytes(cat(), name, b"caf\xe9")).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST);
        assert_eq!(response.json()["error"]["details"][0]["code"], "header_not_utf8");
    }
    assert_eq!(door.jobs(), 1);
}

#[tokio::test(start_paused = true)]
async fn grpc_metadata_is_read_as_utf8() {
    let door = door();
    for is_repeat in [false, true] {
        let request =
            with_bytes(HttpRequest::new(Body::empty()), "idempotency-key", "订单".as_bytes());
        let reply =
            Atelier::submit(&*door.gateway, Request::from_http(request.map(|_| cat()))).await;
        assert_eq!(reply.expect("accepted").into_inner().duplicate, is_repeat);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenants_label_is_escaped_once() {
    let door = door().risen();
    let body = json!({ "prompt": "a cat", "tenant": r#"CORP\a "A""#, "wait": true });
    door.drawn(post("/api/v1/jobs", &body)).await;
    let metrics = String::from_utf8(door.get("/metrics").await.body.into()).expect("text");
    assert!(metrics.contains(r#"atelier_usage_jobs{tenant="CORP\\a \"A\""}"#), "{metrics}");
}

#[tokio::test(start_paused = true)]
async fn a_key_cannot_have_a_tenant_that_jobs_refuse() {
    let door = door().risen();
    let context = atelier_api::RequestContext::new(atelier_api::Principal::default());
    let (name, role, tenant) = ("shop".into(), "generate".into(), "shop\r".into());
    let request = wire::CreateKeyRequest { name, role, tenant, ..Default::default() };
    let refused = door.gateway.access.generate_key(&context, request).await.expect_err("refused");
    assert!(refused.message().contains("control character"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn an_upload_below_64_kib_a_second_gives_way_to_a_request_that_waits() {
    for (kib_per_s, expected) in [(64, false), (63, true)] {
        let clock = atelier_ports::testing::TokioClock(tokio::time::Instant::now());
        let clock: Arc<dyn atelier_ports::Clock> = Arc::new(clock);
        let intake = crate::Intake::new(crate::Senders::Clients, clock.clone());
        let [sender, waiter] = ["sender", "waiter"].map(|name| intake.pieces.of(name));
        let mut upload = intake.pace.begins(&clock, sender, 0, || ());

        let mut has_given_way = false;
        for _ in 0..600 {
            tokio::time::advance(Duration::from_secs(1)).await;
            upload.moved(kib_per_s * 1024);
            has_given_way |= intake.pace.make_room(clock.now(), &waiter, 1);
        }
        assert_eq!(has_given_way, expected, "at {kib_per_s} KiB/s");
    }
}
