//! CORS, `OPTIONS` and path prefixes, through the whole router.

use super::*;
use crate::{AllowedOrigins, TrustedProxies};

const JOBS: &str = "/api/v1/jobs";

fn allowing(origins: &str) -> Door {
    let door = door();
    let origins = AllowedOrigins::parse(origins).expect("valid origins");
    let front = door.front.clone().with_access(origins, TrustedProxies::default());
    Door { router: router(front), ..door }
}

fn options(path: &str) -> HttpRequest<Body> {
    HttpRequest::options(path).body(Body::empty()).expect("a request")
}

fn preflight(origin: &str) -> HttpRequest<Body> {
    let request = with(options(JOBS), "access-control-request-method", "POST");
    let request = with(request, "access-control-request-headers", "authorization,content-type");
    with(request, "origin", origin)
}

fn submit(origin: &str) -> HttpRequest<Body> {
    let request = with(post(JOBS, &json!({ "prompt": "a cat" })), "origin", origin);
    with(request, "sec-fetch-site", "cross-site")
}

#[tokio::test(start_paused = true)]
async fn an_unlisted_origin_is_rejected_with_the_name_of_the_setting() {
    for door in [door(), allowing("https://app.example")] {
        for request in [preflight, submit].map(|request| request("https://app.example.org")) {
            let reply = door.send(request).await;
            assert_eq!(reply.status, StatusCode::FORBIDDEN);
            assert!(reply.json().to_string().contains("listen.cors_origins"));
            assert_eq!(reply.header("access-control-allow-origin"), "");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_listed_origin_submits_jobs_and_reads_the_response_headers() {
    let door = allowing("https://app.example,app://.,tauri://localhost,moz-extension://*");
    for origin in ["https://app.example", "app://.", "tauri://localhost", "moz-extension://1-a"] {
        let reply = door.send(preflight(origin)).await;
        assert_eq!(reply.status, StatusCode::NO_CONTENT, "{origin}");
        assert_eq!(reply.header("access-control-allow-origin"), origin);
        assert_eq!(reply.header("access-control-allow-headers"), "authorization,content-type");
        let reply = door.send(submit(origin)).await;
        assert_eq!(reply.status, StatusCode::ACCEPTED, "{origin}");
        assert_eq!(reply.header("access-control-allow-origin"), origin);
        assert_eq!(reply.header("vary"), "origin");
        let exposed = reply.header("access-control-expose-headers");
        assert!(exposed.contains("x-job-id") && exposed.contains("location"), "{exposed}");
    }
}

#[tokio::test(start_paused = true)]
async fn options_lists_the_methods_and_fails_with_a_probe() {
    let door = door();
    for (path, allow) in [
        ("/v1/images/generations", "POST,OPTIONS"),
        (JOBS, "GET,HEAD,POST,OPTIONS"),
        ("/livez", "GET,HEAD,OPTIONS"),
        ("/metrics", "GET,HEAD,OPTIONS"),
    ] {
        let reply = door.send(options(path)).await;
        assert_eq!((reply.status, reply.header("allow")), (StatusCode::NO_CONTENT, allow));
    }
    assert_eq!(door.send(options("/missing")).await.status, StatusCode::NOT_FOUND);
    door.leaving.send_replace(true);
    assert_eq!(door.send(options("/readyz")).await.status, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test(start_paused = true)]
async fn every_generated_url_has_the_path_prefix() {
    let door = door();
    let proxied = |request| with(with(request, "host", "a.lan"), "x-forwarded-prefix", "/draw");
    let body = json!({ "prompt": "a cat", "wait": true });
    let reply = door.drawn(proxied(post(JOBS, &body))).await;
    let job = format!("{JOBS}/{}", reply.header("x-job-id"));
    assert_eq!(reply.header("location"), format!("/draw{job}"));
    let events = HttpRequest::get(format!("{job}/events")).body(Body::empty()).expect("a request");
    for reply in [reply, door.send(proxied(events)).await] {
        let text = String::from_utf8_lossy(&reply.body);
        assert!(text.contains(&format!("\"/draw{job}/images/0\"")), "{text}");
    }
    let body = json!({ "prompt": "a cat", "response_format": "url" });
    let reply = door.drawn(proxied(post("/v1/images/generations", &body))).await.json();
    let url = reply["data"][0]["url"].as_str().expect("a URL");
    assert!(url.starts_with("http://a.lan/draw/api/v1/"), "{url}");
}

#[tokio::test(start_paused = true)]
async fn a_conversion_that_the_client_has_decodes_nothing() {
    let door = door();
    let damaged = b"\x89PNG\r\n\x1a\n, and not decodable".to_vec();
    let digest = door.gateway.artifact_store().put(damaged.into()).await.expect("stored");
    for query in ["thumbnail=64", "format=jpeg"] {
        let path = format!("/api/v1/artifacts/{digest}?{query}");
        assert!(!door.get(&path).await.status.is_success());
        let request = HttpRequest::get(path).body(Body::empty()).expect("a request");
        let response = door.send(with(request, "if-none-match", "*")).await;
        assert_eq!(response.status, StatusCode::NOT_MODIFIED, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_a_proxy_may_have_added_allows_no_workflow_under_a_foreign_name() {
    let door = super::tenants::closed();
    let page = |request| {
        let request =
            with(super::tenants::by(super::tenants::ADA, request), "host", "evil.example");
        with(request, "user-agent", "Mozilla/5.0 Gecko/20100101 Firefox/140.0")
    };
    let read = |path| HttpRequest::get(path).body(Body::empty()).expect("a request");

    assert_eq!(door.send(page(read(JOBS))).await.status, StatusCode::OK);
    for request in
        [read("/history"), post("/prompt", &json!({})), post("/api/v1/workflows", &json!({}))]
    {
        let reply = door.send(page(request)).await;
        assert!(reply.json().to_string().contains("listen.hosts"), "{}", reply.json());
    }
}

#[tokio::test(start_paused = true)]
async fn programs_that_resemble_browsers_pass_under_any_name() {
    let door = door();
    for (name, value) in [
        ("user-agent", "Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1"),
        ("user-agent", "Mozilla/5.0"),
        ("sec-fetch-mode", "cors"),
    ] {
        let request = with(post(JOBS, &json!({ "prompt": "a cat" })), "host", "images.example");
        assert_eq!(door.send(with(request, name, value)).await.status, StatusCode::ACCEPTED);
    }

    // Python's websocket-client, behind a proxy that drops the port.
    let socket = HttpRequest::get("/ws").header("upgrade", "websocket").header("host", "a.example");
    let socket = socket.header("origin", "http://a.example:8188").body(Body::empty());
    assert_ne!(door.send(socket.expect("a request")).await.status, StatusCode::FORBIDDEN);
}
