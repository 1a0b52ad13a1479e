//! Two tenants with `generate` keys on a closed cluster, in every API.

mod limits;
mod privacy;
mod workflows;

use super::*;
use atelier_proto::credentials::{Fingerprint, new_key};
use atelier_state::Author;
use atelier_state::auth::{Anonymous, ApiKey, AuthChange, Role};
use atelier_state::command::ChangeAuth;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// A key's name and tenant, and the byte that its secret is made of.
pub(super) type User = (&'static str, u8);
pub(super) const ADA: User = ("ada", 1);
pub(super) const BOB: User = ("bob", 2);
const ROOT: User = ("root", 3);

const JOBS: &str = "/api/v1/jobs";
const TXT2IMG: &str = "/sdapi/v1/txt2img";
const GENERATIONS: &str = "/v1/images/generations";

pub(super) fn closed() -> Door {
    close(door().risen())
}

/// Creates the users' keys, and refuses anonymous callers.
pub(super) fn close(door: Door) -> Door {
    let create = |(name, byte): User, role| {
        let Fingerprint { id, hash } = Fingerprint::of_key(&new_key(&[byte; _])).expect("a key");
        let (name, tenant, hash) = (name.to_owned(), name.to_owned(), Digest(*hash.as_bytes()));
        AuthChange::Create(ApiKey { id, name, role, tenant, created_ms: 1, expires_ms: 0, hash })
    };
    let changes = [
        create(ADA, Role::Generate),
        create(BOB, Role::Generate),
        create(ROOT, Role::Admin),
        AuthChange::SetAnonymous(Anonymous::None),
    ];
    let author = Author::default;
    door.log.apply(
        &changes.map(|change| Command::ChangeAuth(ChangeAuth { change, author: author() }.into())),
    );
    door
}

pub(super) fn by((_, byte): User, request: HttpRequest<Body>) -> HttpRequest<Body> {
    with(request, "authorization", &format!("Bearer {}", new_key(&[byte; _])))
}

fn empty(method: &str, path: &str) -> HttpRequest<Body> {
    HttpRequest::builder().method(method).uri(path).body(Body::empty()).expect("a request")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn a_cat() -> Value {
    json!({ "prompt": "a cat" })
}

impl Door {
    async fn get_as(&self, user: User, path: &str) -> Told {
        self.send(by(user, empty("GET", path))).await
    }

    async fn post_as(&self, user: User, path: &str, body: &Value) -> Told {
        self.send(by(user, post(path, body))).await
    }

    /// Returns a job of Ada's that has succeeded.
    async fn adas_job(&self) -> Value {
        let body = json!({ "prompt": "a cat", "wait": true });
        self.drawn(by(ADA, post(JOBS, &body))).await.json()
    }

    async fn upload_as(&self, user: User, png: Bytes) -> Told {
        let request =
            HttpRequest::post("/api/v1/artifacts").body(Body::from(png)).expect("a request");
        self.send(by(user, request)).await
    }

    /// Waits until a job is queued, and returns the first.
    async fn first_queued(&self) -> atelier_state::Job {
        let mut view = self.log.view();
        let view = view.wait_for(|view| view.state.queued_count() > 0).await.expect("a log");
        view.state.queued().next().expect("a job").1.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn the_key_decides_the_tenant_in_every_api() {
    let door = closed();
    let prompt = json!({ "name": "prompt", "datatype": "BYTES", "shape": [1], "data": ["a cat"] });
    for (path, body) in [
        (JOBS, json!({ "prompt": "a cat", "tenant": "bob", "wait": true })),
        (GENERATIONS, a_cat()),
        (TXT2IMG, a_cat()),
        ("/v2/models/z-image-turbo/infer", json!({ "inputs": [prompt] })),
    ] {
        let response = door.drawn(with(by(ADA, post(path, &body)), "x-tenant", "bob")).await;
        assert_eq!(response.status, StatusCode::OK, "{path}: {:?}", response.body);
    }
    assert_eq!(door.get_as(ADA, JOBS).await.json()["total"], 4);
    assert_eq!(door.get_as(BOB, JOBS).await.json()["total"], 0);
    assert_eq!(door.post_as(ROOT, JOBS, &a_cat()).await.json()["tenant"], "root");
}

#[tokio::test(start_paused = true)]
async fn another_tenants_job_and_image_look_like_missing_ones() {
    let (door, without) = (closed(), closed());
    let job = door.adas_job().await;
    let (id, digest) = (text(&job["id"]), text(&job["images"][0]["digest"]));
    let (job, artifact) = (format!("{JOBS}/{id}"), format!("/api/v1/artifacts/{digest}"));
    let plain = ("accept", "*/*");
    for (method, path, (name, value)) in [
        ("GET", job.clone(), plain),
        ("DELETE", job.clone(), plain),
        ("POST", format!("{job}/cancel"), plain),
        ("POST", format!("{job}/retry"), plain),
        ("GET", format!("{job}/events?previews=1"), plain),
        ("GET", format!("{job}/events"), ("last-event-id", "1-end")),
        ("GET", format!("/api/v1/events?jobs={id}"), plain),
        ("GET", format!("{job}/images/0"), ("if-none-match", "*")),
        ("GET", format!("{artifact}?format=jpeg"), plain),
        ("HEAD", artifact.clone(), plain),
        ("GET", artifact.clone(), ("if-none-match", "*")),
        ("GET", artifact, ("range", "bytes=0-9")),
    ] {
        let request = |user| with(by(user, empty(method, &path)), name, value);
        let (hidden, missing) = (door.send(request(BOB)).await, without.send(request(BOB)).await);
        assert_eq!((hidden.status, hidden.body), (StatusCode::NOT_FOUND, missing.body), "{path}");
        for user in [ADA, ROOT] {
            let status = door.send(request(user)).await.status;
            assert!(status.as_u16() < 400 || status == StatusCode::CONFLICT, "{path}: {status}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn job_ids_and_idempotency_keys_do_not_lead_to_another_tenants_job() {
    let door = closed();
    let request = |user| with(by(user, post(JOBS, &a_cat())), "idempotency-key", "first");
    let (adas, bobs) = (door.send(request(ADA)).await.json(), door.send(request(BOB)).await.json());
    assert_ne!(adas["id"], bobs["id"]);
    let guess = json!({ "id": adas["id"], "prompt": "a cat", "seed": adas["seed"] });
    let right = door.post_as(BOB, JOBS, &guess).await;
    let wrong = door.post_as(BOB, JOBS, &json!({ "id": adas["id"], "prompt": "a dog" })).await;
    assert!(right.status.is_client_error());
    assert_eq!((right.status, right.body), (wrong.status, wrong.body));
}

#[tokio::test(start_paused = true)]
async fn an_upload_serves_only_its_tenant_as_an_input_or_a_mask() {
    let door = closed();
    let png = crate::png_of_tests(64, 64);
    let adas = door.upload_as(ADA, png.clone()).await.json()["digest"].clone();
    let bobs = door.upload_as(BOB, png.clone()).await.json()["digest"].clone();
    for (path, body) in [
        (JOBS, json!({ "prompt": "a cat", "image": adas })),
        (JOBS, json!({ "prompt": "a cat", "image": bobs, "mask": adas })),
        ("/sdapi/v1/img2img", json!({ "init_images": [STANDARD.encode(png)], "mask": adas })),
    ] {
        assert_eq!(door.post_as(BOB, path, &body).await.status, StatusCode::NOT_FOUND, "{body}");
    }
    // The resized copy has no tenant of its own; the job that names it grants access.
    let body = json!({ "prompt": "a cat", "image": adas, "width": 128, "height": 128 });
    let resized = door.post_as(ADA, JOBS, &body).await.json()["image"].clone();
    assert_ne!(resized, adas);
    for digest in [resized, adas] {
        let path = format!("/api/v1/artifacts/{}", text(&digest));
        assert_eq!(door.get_as(ADA, &path).await.status, StatusCode::OK);
        assert_eq!(door.get_as(BOB, &path).await.status, StatusCode::NOT_FOUND);
    }
}

#[tokio::test(start_paused = true)]
async fn urls_in_responses_work_without_the_key() {
    let door = closed();
    let job = door.adas_job().await;
    let upload = door.upload_as(ADA, crate::png_of_tests(64, 64)).await;
    let body = json!({ "prompt": "a cat", "response_format": "url", "output_format": "jpeg" });
    let openai = door.drawn(by(ADA, post(GENERATIONS, &body))).await.json();
    let absolute = text(&openai["data"][0]["url"]);
    let image = &job["images"][0];
    for (url, media_type) in [
        (text(&image["url"]), "image/png"),
        (text(&image["artifact_url"]), "image/png"),
        (upload.header("location"), "image/png"),
        (&absolute[absolute.find("/api/").expect("a path")..], "image/jpeg"),
    ] {
        let response = door.get(url).await;
        assert_eq!(response.header("content-type"), media_type, "{url}");
        assert!(response.header("cache-control").starts_with("private"));
    }
    let events = door.get(text(&job["events_url"])).await;
    let events = String::from_utf8_lossy(&events.body);
    assert!(events.contains("/images/0?key=") && !events.contains("events_url"), "{events}");
}

#[tokio::test(start_paused = true)]
async fn sdapi_controls_only_the_callers_jobs_and_returns_its_preview() {
    let door = closed();
    let body = json!({ "prompt": "a cat", "force_task_id": "mine", "width": 64, "height": 64 });
    let meanwhile = async {
        door.first_queued().await;
        let (job, token) = door.with_worker().lease();
        let writer = door.board.begin(job, token);
        let preview = atelier_engine::port::Preview::new(crate::png_of_tests(16, 16));
        writer.publish(EngineStep { preview, ..step(4) });
        for (user, is_own) in [(BOB, false), (ADA, true)] {
            let progress = door.get_as(user, "/sdapi/v1/progress").await.json();
            assert_eq!(progress["current_image"].is_string(), is_own);
            for task in ["mine".to_owned(), job.to_string()] {
                let body = json!({ "id_task": task });
                let progress = door.post_as(user, "/internal/progress", &body).await.json();
                assert_eq!(progress["active"], is_own);
            }
        }
        for path in ["/sdapi/v1/skip", "/sdapi/v1/interrupt"] {
            assert_eq!(door.post_as(BOB, path, &json!({})).await.status, StatusCode::OK);
        }
        assert_eq!(door.gateway.replica.view().state.leased_count(), 1);
        door.post_as(ADA, "/sdapi/v1/interrupt", &json!({})).await;
    };
    let (response, ()) = tokio::join!(door.post_as(ADA, TXT2IMG, &body), meanwhile);
    assert_eq!(response.json()["images"].as_array().map(Vec::len), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_copied_idempotency_key_does_not_make_a_job_the_callers() {
    for path in [TXT2IMG, GENERATIONS] {
        let (door, other, body) = (closed(), closed(), a_cat());
        let key = tokio::select! {
            job = other.first_queued() => job.submit.idempotency_key.expect("a key"),
            _ = other.post_as(ADA, path, &body) => panic!("no worker runs it"),
        };
        let (tenant, idempotency_key) = ("bob".to_owned(), key.to_string());
        let bobs = wire::SubmitRequest { tenant, idempotency_key, ..cat() };
        let context = atelier_api::RequestContext::new(atelier_api::Principal::default());
        let bobs =
            door.gateway.submissions.submit_job(&context, bobs).await.expect("accepted").job_id;
        assert_eq!(door.get_as(ADA, "/internal/pendingTasks").await.json()["size"], 0);
        let retry = with(by(ADA, post(path, &body)), "x-stainless-retry-count", "1");
        let response = door.drawn(retry).await;
        assert_eq!(response.status, StatusCode::OK);
        assert_ne!(response.header("x-job-id"), bobs);
    }
}

#[tokio::test(start_paused = true)]
async fn the_audit_log_and_the_settings_history_name_the_key() {
    let door = closed();
    door.with_worker();
    let claim = json!({ "who": "somebody else" });
    for path in ["/api/v1/queue/pause", "/api/v1/members/1/drain"] {
        assert_eq!(door.post_as(ROOT, path, &claim).await.status, StatusCode::OK, "{path}");
    }
    let state = door.gateway.replica.view().state;
    assert_eq!(state.settings_history().next_back().expect("a change").author.who, "key root");
    assert_eq!(state.trail().next_back().expect("a record").author.who, "key root");
}
