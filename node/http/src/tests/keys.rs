//! Managing API keys over HTTP.

use super::*;

#[tokio::test]
async fn a_key_is_shown_once_and_works_until_it_is_revoked() {
    let door = door().risen();
    let created = door.post("/api/v1/keys", &json!({ "name": "app", "role": "generate" })).await;
    assert_eq!(created.status, StatusCode::CREATED);
    assert_eq!(created.header("cache-control"), "no-store");
    let mut described = created.json();
    let secret = described.as_object_mut().expect("an object").remove("key").expect("the key");
    assert_eq!(door.get("/api/v1/keys").await.json()["keys"], json!([described]));

    let bearer = format!("Bearer {}", secret.as_str().expect("text"));
    let who_am_i = async || {
        let call = HttpRequest::get("/api/v1/auth/whoami").body(Body::empty()).expect("a request");
        door.send(with(call, "authorization", &bearer)).await
    };
    assert_eq!(who_am_i().await.json()["tenant"], "app");
    for expected in [StatusCode::OK, StatusCode::NOT_FOUND] {
        let call = HttpRequest::delete("/api/v1/keys/app").body(Body::empty()).expect("a request");
        assert_eq!(door.send(call).await.status, expected);
    }
    assert_eq!(who_am_i().await.status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn a_bad_request_creates_no_key() {
    let door = door().risen();
    for body in [
        json!({ "role": "view" }),
        json!({ "name": "a b", "role": "view" }),
        json!({ "name": "app", "role": "root" }),
        json!({ "name": "app", "role": "worker", "tenant": "shop" }),
        json!({ "name": "app", "role": "view", "expires": 60 }),
        json!({ "name": "app", "role": "view", "expires_in_s": u64::MAX }),
        json!({ "name": "app", "role": "view", "tenant": "t".repeat(1_000) }),
    ] {
        let told = door.post("/api/v1/keys", &body).await;
        assert_eq!(told.status, StatusCode::BAD_REQUEST, "{body}");
    }
    let body = json!({ "name": "app", "role": "view" });
    for expected in [StatusCode::CREATED, StatusCode::CONFLICT] {
        assert_eq!(door.post("/api/v1/keys", &body).await.status, expected);
    }
}

#[tokio::test]
async fn a_worker_key_comes_with_its_token_and_is_no_api_key() {
    let door = door().risen();
    let created = door.post("/api/v1/keys", &json!({ "name": "rented", "role": "worker" })).await;
    assert_eq!(created.status, StatusCode::CREATED);
    let created = created.json();
    let token = created["token"].as_str().expect("a token");
    let token: atelier_proto::worker_token::WorkerToken = token.parse().expect("valid");
    assert_eq!(created["key"], token.key());
    assert_eq!(door.get("/api/v1/keys").await.json()["keys"][0]["role"], "worker");

    let call = HttpRequest::get("/api/v1/auth/whoami").body(Body::empty()).expect("a request");
    let told = door.send(with(call, "authorization", &format!("Bearer {}", token.key()))).await;
    assert_eq!(told.status, StatusCode::UNAUTHORIZED);
    let call = HttpRequest::delete("/api/v1/keys/rented").body(Body::empty()).expect("a request");
    assert_eq!(door.send(call).await.json()["role"], "worker");
    assert_eq!(door.get("/api/v1/keys").await.json()["keys"], json!([]));
}
