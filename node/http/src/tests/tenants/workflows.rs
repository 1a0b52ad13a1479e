//! Pools, workflows and their files in the native API.

use super::*;
use atelier_state::pools::{PoolChange, Protocol};
use atelier_workflow::media::media_type;

const WORKFLOWS: &str = "/api/v1/workflows";
const POOLS: &str = "/api/v1/pools";
const STUDIO: &str = "/api/v1/pools/studio";
const MANIFEST: &[u8] = br#"{"files":[],"outputs":{"9":{"text":["a cat"]}}}"#;

fn with_method(method: Method, path: &str, body: &Value) -> HttpRequest<Body> {
    let mut request = post(path, body);
    *request.method_mut() = method;
    request
}

pub(super) fn workflow(prompt: &str) -> Value {
    json!({ "workflow": { "6": { "class_type": "CLIPTextEncode", "inputs": { "text": prompt } } } })
}

/// Returns an error's status and its first detail.
fn refusal(response: &Told) -> (u16, String) {
    let code = text(&response.json()["error"]["details"][0]["code"]).to_owned();
    (response.status.as_u16(), code)
}

fn coded(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

fn jpeg() -> Bytes {
    atelier_imaging::to_jpeg(&image::RgbImage::new(64, 64), 90, None)
}

/// A closed cluster whose pool `studio` admits Ada and Bob, and has no worker.
pub(super) async fn with_pool() -> Door {
    let door = closed();
    let add = with_method(Method::PUT, STUDIO, &json!({ "protocol": "comfyui" }));
    assert_eq!(door.send(by(ROOT, add)).await.json()["tenants"], json!(["default"]));
    door.configure(json!({ "pools.tenants.studio": "bob, ada" })).await;
    door
}

impl Door {
    pub(super) async fn configure(&self, set: Value) -> Told {
        let request = with_method(Method::PATCH, "/api/v1/config", &json!({ "set": set }));
        self.send(by(ROOT, request)).await
    }

    async fn input_as(&self, user: User, content: Bytes) -> Told {
        let request = HttpRequest::post("/api/v1/inputs?name=photo.PNG").body(Body::from(content));
        self.send(by(user, request.expect("a request"))).await
    }

    /// Registers a worker of the pool, and leases the next workflow to it.
    fn lease_workflow(&self) -> (JobId, FencingToken) {
        let register = RegisterNode {
            node: NodeId(1),
            address: "http://127.0.0.1:1".to_owned(),
            incarnation: 1,
            slots: 1,
            class: "comfyui".to_owned(),
            model: String::new(),
            witness: false,
            serves: Some("studio".into()),
        };
        self.log.apply(&[Command::pools(PoolChange::Register(register, Protocol::ComfyUi))]);
        let job =
            *self.gateway.replica.view().state.queued_in(Some("studio")).next().expect("a job").0;
        let assign = Assign { job, node: NodeId(1), incarnation: 1 };
        match self.log.apply(&[Command::Assign(assign)]).replies.remove(0) {
            Reply::Assigned { token } => (job, token),
            other => panic!("expected a lease, got {other:?}"),
        }
    }

    async fn complete_workflow(&self, (job, token): (JobId, FencingToken), files: &[Bytes]) {
        let mut artifacts = Vec::new();
        for file in files.iter().cloned().chain([Bytes::from_static(MANIFEST)]) {
            let (bytes, media_type) = (file.len() as u64, media_type(&file).to_owned());
            let digest = self.gateway.artifact_store().put(file).await.expect("stored");
            artifacts.push(ArtifactRef { digest, bytes, media_type, holders: vec![NodeId(1)] });
        }
        let complete = Complete { job, token, artifacts, finished_ms: 1, warnings: Vec::new() };
        self.log.apply(&[Command::Complete(complete)]);
    }

    /// Runs a workflow of Ada's that produces these files, while she waits for it.
    async fn adas_workflow(&self, files: &[Bytes]) -> Value {
        let mut body = workflow("a cat");
        body["wait"] = json!(true);
        let worker = async {
            drop(self.log.view().wait_for(|it| it.state.queued_count() > 0).await.expect("a log"));
            self.complete_workflow(self.lease_workflow(), files).await;
        };
        tokio::join!(self.post_as(ADA, WORKFLOWS, &body), worker).0.json()
    }
}

#[tokio::test(start_paused = true)]
async fn a_workflow_is_stored_as_written_and_shown_only_to_its_tenant() {
    let door = with_pool().await;
    let input = door.input_as(ADA, jpeg()).await.json();
    let name = text(&input["name"]);
    assert!(name.ends_with(".png") && input["bytes"] == jpeg().len(), "{input}");
    let inputs =
        format!(r#"{{"text":"a cat","seed":123456789012345678901,"cfg":1.10,"a":"{name}"}}"#);
    let body =
        format!(r#"{{"priority":9,"workflow":{{"6":{{"class_type":"T","inputs":{inputs}}}}}}}"#);
    let request = HttpRequest::post(WORKFLOWS).body(Body::from(body)).expect("a request");
    let accepted = door.send(by(ADA, request)).await;
    let job = accepted.json();
    assert_eq!((accepted.status.as_u16(), accepted.header("x-model-version")), (202, "studio"));
    let shown =
        [&job["pool"], &job["priority"], &job["waiting_reason"], &job["workflow"]["inputs"]];
    assert_eq!(json!(shown), json!(["studio", 9, "no_worker", [name]]));
    // Released clients require these.
    assert_eq!(json!([&job["prompt"], &job["seed"], &job["images"]]), json!(["", 0, []]));
    assert_eq!((job.get("served_model"), &job["workflow"]["manifest_url"]), (None, &Value::Null));

    let stored = door.get(text(&job["workflow"]["request_url"])).await;
    assert!(String::from_utf8_lossy(&stored.body).contains(&inputs), "{:?}", stored.body);
    let path = format!("{JOBS}/{}", text(&job["id"]));
    let early = door.get_as(ADA, &format!("{path}/outputs")).await;
    assert_eq!(refusal(&early), coded(404, "workflow_without_outputs"));
    door.complete_workflow(door.lease_workflow(), &[]).await;
    let job = door.get_as(ADA, &path).await.json();
    assert_eq!((&job["phase"], &job["images"]), (&json!("succeeded"), &json!([])));
    assert_eq!(door.get(text(&job["workflow"]["manifest_url"])).await.body, MANIFEST);
    for part in ["", "/workflow", "/outputs"] {
        let hidden = door.get_as(BOB, &format!("{path}{part}")).await;
        assert_eq!(refusal(&hidden), coded(404, "job_not_found"), "{part}");
    }
    let deleted = door.post_as(ADA, "/api/v1/jobs/delete", &json!({ "ids": [&job["id"]] })).await;
    assert_eq!(deleted.json()["deleted"], json!([&job["id"]]));
}

#[tokio::test(start_paused = true)]
async fn a_bad_workflow_is_refused_with_its_cause() {
    let door = with_pool().await;
    let named = json!({ "pool": "other", "workflow": workflow("a cat")["workflow"] });
    for (body, status, code) in [
        (json!({}), 400, "invalid_request"),
        (json!([]), 400, "invalid_request"),
        (json!({ "workflow": "portrait.json" }), 400, "invalid_request"),
        (json!({ "workflow": workflow("a cat")["workflow"], "seed": 7 }), 400, "invalid_request"),
        (json!({ "workflow": {} }), 400, "workflow_empty"),
        (json!({ "workflow": { "nodes": [], "links": [] } }), 400, "workflow_in_editor_format"),
        (json!({ "workflow": { "1": { "inputs": {} } } }), 400, "workflow_invalid"),
        (named, 404, "pool_unknown"),
    ] {
        let response = door.post_as(ADA, WORKFLOWS, &body).await;
        assert_eq!(refusal(&response), coded(status, code), "{body}");
    }
    let forbidden = door.post_as(ROOT, WORKFLOWS, &workflow("a cat")).await;
    assert_eq!(refusal(&forbidden), coded(403, "pool_forbids_tenant"));
    let args = &forbidden.json()["error"]["details"][0]["args"];
    assert_eq!(*args, json!({ "pool": "studio", "tenant": "root" }));
    assert_eq!(refusal(&door.input_as(ADA, Bytes::new()).await), coded(400, "input_empty"));
    let without = closed().post_as(ADA, WORKFLOWS, &workflow("a cat")).await;
    assert_eq!((refusal(&without), door.jobs()), (coded(404, "comfy_pool_missing"), 0));
}

#[tokio::test(start_paused = true)]
async fn a_workflow_beyond_a_limit_stores_nothing_and_a_retry_passes() {
    for (setting, status) in [
        ("limits.jobs_per_minute.ada", 429),
        ("limits.images_per_day.ada", 429),
        ("queue.tenant_jobs_max", 429),
        ("queue.jobs_max", 503),
        ("uploads.tenant_mb_max", 429),
    ] {
        let door = with_pool().await;
        assert_eq!(door.configure(json!({ (setting): 1 })).await.status, StatusCode::OK);
        let request = |key: &str| {
            with(by(ADA, post(WORKFLOWS, &workflow(&key.repeat(200_000)))), "idempotency-key", key)
        };
        let first = door.send(request("one")).await.json();
        let used = || {
            (
                door.gateway.replica.view().applied,
                door.gateway.artifact_store().upload_usage().bytes,
            )
        };
        let before = used();
        assert_eq!(door.send(request("two")).await.status.as_u16(), status, "{setting}");
        let again = door.send(request("one")).await;
        assert_eq!(
            (again.header("idempotent-replayed"), &again.json()["id"]),
            ("true", &first["id"])
        );
        assert_eq!(used(), before, "{setting}");
    }
    let door = with_pool().await;
    door.configure(json!({ "uploads.tenant_mb_max": 1 })).await;
    for (user, byte, status) in [(ADA, 1, 201), (ADA, 2, 429), (BOB, 2, 201)] {
        assert_eq!(door.input_as(user, vec![byte; 600_000].into()).await.status.as_u16(), status);
    }
}

#[tokio::test(start_paused = true)]
async fn files_are_served_as_stored_and_only_images_are_converted() {
    let door = with_pool().await;
    let video = Bytes::from_static(b"\0\0\0\x18ftypisom\0\0\0\0isommp41");
    let page = Bytes::from_static(b"<html><script>alert(1)</script>");
    let mut huge = crate::png_of_tests(64, 64).to_vec();
    huge[16..24].copy_from_slice(&[0, 1, 0, 0, 0, 1, 0, 0]);
    let files = [crate::png_of_tests(64, 64), jpeg(), video, page, huge.into()];
    let job = door.adas_workflow(&files).await;
    let types = ["image/png", "image/jpeg", "video/mp4", "application/octet-stream", "image/png"];
    assert_eq!(job["images"].as_array().map(Vec::len), Some(files.len()));
    for (index, (file, media_type)) in files.iter().zip(types).enumerate() {
        for url in ["url", "artifact_url"].map(|it| text(&job["images"][index][it])) {
            let response = door.get(url).await;
            assert_eq!((&response.body, response.header("content-type")), (file, media_type));
            assert_eq!(response.header("x-content-type-options"), "nosniff");
            assert_eq!(response.header("content-disposition") == "attachment", index == 3);
            let unsigned = url.split('?').next().expect("a path");
            assert_eq!(door.get_as(BOB, unsigned).await.status, StatusCode::NOT_FOUND);
            for (query, converted) in
                [("thumbnail=16", "image/jpeg"), ("format=webp", "image/webp")]
            {
                let response = door.get(&format!("{url}&{query}")).await;
                match index {
                    0 | 1 => assert_eq!(media_type_of(&response), converted),
                    2 | 3 => assert_eq!(refusal(&response), coded(400, "file_not_convertible")),
                    _ => assert_eq!(response.status, StatusCode::BAD_REQUEST),
                }
            }
        }
    }
    let as_png = door.get(&format!("{}&format=png", text(&job["images"][1]["url"]))).await;
    assert_eq!(media_type_of(&as_png), "image/png");
}

/// Returns the media type that a response both declares and has.
fn media_type_of(response: &Told) -> &str {
    assert_eq!(response.header("content-type"), media_type(&response.body));
    response.header("content-type")
}

#[tokio::test(start_paused = true)]
async fn no_raw_file_passes_for_an_upload() {
    let door = with_pool().await;
    let bobs = atelier_imaging::normalize(&jpeg(), usize::MAX, Some("bob")).expect("an image");
    let forged = door.input_as(ADA, bobs.clone()).await;
    assert_eq!(refusal(&forged), coded(400, "input_of_other_tenant"));

    let job = door.adas_workflow(&[bobs, jpeg()]).await;
    let path = format!("/api/v1/artifacts/{}", text(&job["images"][0]["digest"]));
    assert_eq!(door.get_as(BOB, &path).await.status, StatusCode::NOT_FOUND);
    let body = json!({ "prompt": "a cat", "image": job["images"][1]["digest"] });
    let image = door.post_as(ADA, JOBS, &body).await.json()["image"].clone();
    let input = door.get_as(ADA, &format!("/api/v1/artifacts/{}", text(&image))).await;
    assert!(atelier_imaging::is_plain(&input.body));
}

#[tokio::test(start_paused = true)]
async fn lists_and_counts_of_a_pool_show_a_tenant_only_its_own() {
    let door = with_pool().await;
    for (user, path, body) in [
        (BOB, WORKFLOWS, workflow("a dog")),
        (BOB, JOBS, a_cat()),
        (ADA, WORKFLOWS, workflow("A blue cat")),
        (ADA, WORKFLOWS, workflow("a bird")),
        (ADA, JOBS, a_cat()),
    ] {
        assert_eq!(door.post_as(user, path, &body).await.status, StatusCode::ACCEPTED);
    }
    let positions = async |user, query: &str| -> Value {
        let page = door.get_as(user, &format!("{JOBS}?{query}")).await.json();
        page["jobs"].as_array().expect("jobs").iter().map(|job| job["position"].clone()).collect()
    };
    assert_eq!(positions(ADA, "").await, json!([1, 2, 1]));
    assert_eq!(positions(ADA, "pool=studio").await, json!([2, 1]));
    assert_eq!(positions(ADA, "pool=studio&search=CAT").await, json!([1]));
    assert_eq!(positions(ROOT, "pool=other").await, json!([]));
    let both = door.get_as(ROOT, &format!("{JOBS}?pool=studio&served_model=qwen")).await;
    assert_eq!(both.status, StatusCode::BAD_REQUEST);

    let shown = async |user, path: &str| {
        let pool = door.get_as(user, path).await.json()["pools"][0].clone();
        json!([pool["tenants"], pool["queued"]])
    };
    assert_eq!(shown(BOB, POOLS).await, json!([["bob"], 1]));
    for path in [POOLS, "/api/v1/queue"] {
        assert_eq!(shown(ROOT, path).await, json!([["ada", "bob"], 3]));
    }
    door.configure(json!({ "pools.tenants.studio": ["ada"] })).await;
    assert_eq!(door.get_as(BOB, POOLS).await.json()["pools"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn events_name_the_running_node_and_carry_its_jpeg() {
    let door = with_pool().await;
    let job = door.post_as(ADA, WORKFLOWS, &workflow("a cat")).await.json();
    let (id, token) = door.lease_workflow();
    let writer = door.board.begin(id, token);
    let preview = atelier_engine::port::Preview::new(jpeg());
    writer.publish(EngineStep { stage: "node:3".to_owned(), preview, ..step(2) });
    let url = format!("{}&previews", text(&job["events_url"]));
    let request = HttpRequest::get(url).body(Body::empty()).expect("a request");
    let response = door.router.clone().oneshot(request).await.expect("infallible");
    let mut chunks = response.into_body().into_data_stream();
    let step = loop {
        let chunk = futures_util::StreamExt::next(&mut chunks).await.expect("more").expect("bytes");
        if let Some((_, data)) = String::from_utf8_lossy(&chunk).split_once("step\ndata: ") {
            break serde_json::from_str::<Value>(data.trim()).expect("JSON");
        }
    };
    assert_eq!(step["progress"]["stage"], "node:3");
    assert_eq!(step["preview"], format!("data:image/jpeg;base64,{}", STANDARD.encode(jpeg())));
}

#[tokio::test(start_paused = true)]
async fn a_pool_is_added_once_and_removed_only_when_unused() {
    let door = with_pool().await;
    let add = async |path: &str, protocol: &str| {
        door.send(by(ROOT, with_method(Method::PUT, path, &json!({ "protocol": protocol })))).await
    };
    assert_eq!(add(STUDIO, "comfyui").await.json()["name"], "studio");
    assert_eq!(refusal(&add(STUDIO, "openai-images").await), coded(409, "pool_protocol_differs"));
    assert_eq!(refusal(&add(STUDIO, "openai").await), coded(400, "pool_protocol_unknown"));
    assert_eq!(add("/api/v1/pools/-a", "comfyui").await.status, StatusCode::BAD_REQUEST);

    let job = door.post_as(ADA, WORKFLOWS, &workflow("a cat")).await.json();
    let remove = async || door.send(by(ROOT, empty("DELETE", STUDIO))).await;
    assert_eq!(refusal(&remove().await), coded(409, "pool_in_use"));
    door.send(by(ADA, empty("DELETE", &format!("{JOBS}/{}", text(&job["id"]))))).await;
    assert_eq!(remove().await.json()["name"], "studio");
    assert_eq!(refusal(&remove().await), coded(404, "pool_unknown"));

    add(STUDIO, "comfyui").await;
    door.post_as(ADA, WORKFLOWS, &workflow("a cat")).await;
    door.lease_workflow();
    let member = door.get_as(ROOT, "/api/v1/cluster").await.json()["members"][0].clone();
    assert_eq!(json!([member["serves"], member["protocol"]]), json!(["studio", "comfyui"]));
}

#[tokio::test(start_paused = true)]
async fn a_list_setting_is_replaced_reset_and_recorded() {
    let door = with_pool().await;
    let lists = |config: &Value| -> Value {
        let lists = config["lists"].as_array().expect("lists").iter();
        let lists = lists.filter(|list| list["key"].to_string().contains("pool"));
        lists.map(|list| json!([list["key"], list["items"]])).collect()
    };
    let set = json!({ "comfy.pool": "studio", "pools.tenants.studio": ["*", "ada"] });
    let changed = door.configure(set.clone()).await.json();
    let expected = json!([["comfy.pool", ["studio"]], ["pools.tenants.studio", ["*", "ada"]]]);
    assert_eq!(lists(&changed), expected);
    assert_eq!(door.configure(set).await.json()["version"], changed["version"]);
    let history = door.get_as(ROOT, "/api/v1/config/history").await.json();
    let removed = json!({ "key": "pools.tenants.studio=bob", "before": true, "after": null });
    assert_eq!(history["versions"][0]["changes"][2], removed);

    for bad in [json!("a,b"), json!(7), json!([7]), json!("no pool")] {
        let response = door.configure(json!({ "comfy.pool": bad })).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{bad}");
    }
    let reset = door.configure(json!({ "pools.tenants.studio": null, "comfy.pool": "" })).await;
    assert_eq!(lists(&reset.json()), json!([["comfy.pool", []]]));
}

#[tokio::test(start_paused = true)]
async fn only_a_worker_key_has_a_pool() {
    let door = closed();
    let key = |role: &str| json!({ "name": "rented", "role": role, "pool": "studio" });
    let refused = door.post_as(ROOT, "/api/v1/keys", &key("generate")).await;
    assert_eq!(refusal(&refused), coded(400, "key_pool_needs_worker_role"));
    assert_eq!(door.post_as(ROOT, "/api/v1/keys", &key("worker")).await.json()["pool"], "studio");
    let keys = door.get_as(ROOT, "/api/v1/keys").await.json();
    let pools: Value =
        keys["keys"].as_array().expect("keys").iter().map(|it| it["pool"].clone()).collect();
    assert_eq!(pools, json!([null, null, "studio", null]));
}
