//! ComfyUI's API, with a pool whose worker the tests play.

mod masks;
mod names;
mod sockets;

use super::tenants::{ADA, BOB, by, closed};
use super::*;
use atelier_state::pools::{PoolChange, Protocol};
use atelier_state::{Author, Fail, Phase, SetSettings, SettingChange, SettingValue};
use atelier_workflow::{Manifest, media};

const POOL: &str = "studio";
/// The node itself, so that a test can publish its steps.
const WORKER: NodeId = NodeId(1);
const PREFIXES: [&str; 4] = ["", "/api", "/pools/studio", "/pools/studio/api"];
const CHOSEN: &str = "0F8FAD5B-D9CB-469F-A165-70867728950E";
const SVG: &[u8] = b"<svg xmlns=\"http://www.w3.org/2000/svg\"><script>alert(1)</script></svg>";

type Leased = (JobId, FencingToken);

/// A node of a cluster with one pool.
struct Studio(Door);

impl std::ops::Deref for Studio {
    type Target = Door;

    fn deref(&self) -> &Door {
        &self.0
    }
}

fn graph(color: u32) -> Value {
    json!({
        "1": { "class_type": "EmptyImage", "inputs": { "color": color } },
        "9": { "class_type": "SaveImage", "inputs": { "images": ["1", 0] } },
    })
}

fn prompt(color: u32) -> Value {
    json!({ "prompt": graph(color), "client_id": "me" })
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

fn get(path: &str) -> HttpRequest<Body> {
    HttpRequest::get(path).body(Body::empty()).expect("a request")
}

/// A request of another caller in the same tenant.
fn by_other(mut request: HttpRequest<Body>) -> HttpRequest<Body> {
    let address = std::net::SocketAddr::from(([10, 0, 0, 7], 1));
    request.extensions_mut().insert(axum::extract::ConnectInfo(address));
    request
}

fn upload(path: &str, name: &str, content: &[u8]) -> HttpRequest<Body> {
    let head = format!(
        "--b\r\nContent-Disposition: form-data; name=\"image\"; filename=\"{name}\"\r\n\r\n"
    );
    let body = Body::from([head.as_bytes(), content, b"\r\n--b--\r\n"].concat());
    let request = HttpRequest::post(path).header("content-type", "multipart/form-data; boundary=b");
    request.body(body).expect("a request")
}

/// Returns the status and the type of an error, after checking its shape.
fn refusal(told: &Told) -> (u16, String) {
    let body = told.json();
    assert_eq!((&body["node_errors"], &body["error"]["extra_info"]), (&json!({}), &json!({})));
    assert!(!text(&body["error"]["message"]).is_empty());
    (told.status.as_u16(), text(&body["error"]["type"]))
}

fn studio() -> Studio {
    Studio(door().risen()).with_pool()
}

/// A closed cluster whose pool admits Ada and Bob.
fn shared_studio() -> Studio {
    let door = Studio(closed()).with_pool();
    door.admit_to_studio(&["ada", "bob"]);
    door
}

impl Studio {
    fn with_pool(self) -> Studio {
        let register = RegisterNode {
            node: WORKER,
            address: "http://127.0.0.1:1".to_owned(),
            incarnation: 1,
            slots: 4,
            class: "comfyui".to_owned(),
            model: String::new(),
            witness: false,
            serves: Some(POOL.into()),
        };
        self.commit(Command::pools(PoolChange::Register(register, Protocol::ComfyUi)));
        self
    }

    fn commit(&self, command: Command) -> Reply {
        let reply = self.log.apply(&[command]).replies.remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        reply
    }

    fn admit_to_studio(&self, tenants: &[&str]) {
        let state = self.gateway.replica.view().state;
        let changes = state.settings().list_changes("pools.tenants.studio", tenants);
        self.change_settings(changes.expect("tenants"));
    }

    fn change_settings(&self, changes: Vec<SettingChange>) {
        let (expected_version, author) =
            (self.gateway.replica.view().state.settings_version(), Author::default());
        self.commit(Command::SetSettings(SetSettings { expected_version, changes, author }));
    }

    async fn stored(&self, content: impl Into<Bytes>) -> ArtifactRef {
        let content: Bytes = content.into();
        let (bytes, media_type) = (content.len() as u64, media::media_type(&content).to_owned());
        let digest = self.gateway.artifact_store().put(content).await.expect("stored");
        ArtifactRef { digest, bytes, media_type, holders: vec![NodeId(1)] }
    }

    async fn report_catalog(&self) {
        let catalog = r#"{"object_info":{"SaveImage":{"input":{}},"EmptyImage":{}},
            "models":{"vae":["a.pt"]},"system_stats":{"system":{"os":"linux"}}}"#;
        self.commit(Command::pools(PoolChange::ReportCatalog(WORKER, self.stored(catalog).await)));
    }

    /// Submits a prompt, and returns its id and its job.
    async fn accepted(&self, request: HttpRequest<Body>) -> (String, JobId) {
        let told = self.send(request).await;
        assert_eq!(told.status, StatusCode::OK, "{:?}", told.body);
        (text(&told.json()["prompt_id"]), told.header("x-job-id").parse().expect("a job id"))
    }

    async fn prompted(&self, color: u32) -> (String, JobId) {
        self.accepted(post("/prompt", &prompt(color))).await
    }

    fn start(&self, job: JobId) -> Leased {
        match self.commit(Command::Assign(Assign { job, node: WORKER, incarnation: 1 })) {
            Reply::Assigned { token } => (job, token),
            other => panic!("expected a lease, got {other:?}"),
        }
    }

    /// Stores a result with a PNG and an SVG.
    async fn result(&self) -> Vec<ArtifactRef> {
        let outputs = r#"{"9":{"images":[{"filename":"a.png","subfolder":"x","type":"output"},
            {"filename":"../b.svg","type":"output"}],"text":["done"]}}"#;
        let manifest = Manifest::of(serde_json::from_str(outputs).expect("JSON")).expect("small");
        vec![
            self.stored(crate::png_of_tests(8, 8)).await,
            self.stored(SVG).await,
            self.stored(manifest.to_bytes().expect("small")).await,
        ]
    }

    async fn succeed(&self, (job, token): Leased) {
        let (artifacts, finished_ms) = (self.result().await, self.gateway.clock().wall_ms());
        let complete = Complete { job, token, artifacts, finished_ms, warnings: Vec::new() };
        self.commit(Command::Complete(complete));
    }

    fn fail(&self, (job, token): Leased) {
        let (error, finished_ms) = ("out of paper".to_owned(), self.gateway.clock().wall_ms());
        self.commit(Command::Fail(Fail { job, token, error, permanent: true, finished_ms }));
    }

    fn phase_of(&self, job: JobId) -> Option<Phase> {
        self.gateway.replica.view().state.job(job).map(|job| job.phase.clone())
    }

    /// Returns the ids of the running prompts, and of the pending ones.
    async fn queue_ids(&self) -> [Vec<String>; 2] {
        let queue = self.get("/queue").await.json();
        ["queue_running", "queue_pending"].map(|list| {
            queue[list].as_array().expect("a list").iter().map(|item| text(&item[1])).collect()
        })
    }

    /// Returns the ids of a page of the history in their order.
    async fn history_ids(&self, request: HttpRequest<Body>) -> Vec<String> {
        let page: atelier_workflow::json::Object =
            serde_json::from_slice(&self.send(request).await.body).expect("an object");
        page.0.into_iter().map(|(id, _)| id).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_prompt_passes_through_the_queue_to_the_history_under_every_prefix() {
    let door = studio();
    for prefix in PREFIXES {
        let at = |path: &str| format!("{prefix}{path}");
        let request = post(&at("/prompt"), &prompt(1));
        let form = with(request, "content-type", "application/x-www-form-urlencoded");
        let (id, job) = door.accepted(form).await;
        assert_eq!((id.len(), id.replace('-', "")), (36, format!("{:032x}", job.0)));
        let item = &door.get(&at("/queue")).await.json()["queue_pending"][0];
        assert_eq!(
            (&item[1], &item[2], &item[3]["client_id"]),
            (&json!(id), &graph(1), &json!("me"))
        );
        assert_eq!(door.get(&at("/prompt")).await.json()["exec_info"]["queue_remaining"], 1);
        let lease = door.start(job);
        assert_eq!(door.get(&at("/queue")).await.json()["queue_running"][0][1], id);
        assert_eq!(door.get(&at(&format!("/history/{id}"))).await.json(), json!({}));

        door.succeed(lease).await;

        let entry = &door.get(&at(&format!("/history/{id}"))).await.json()[&id];
        let (number, check) = (&entry["prompt"][0], job.0 % 10_000);
        let files = json!([
            { "filename": format!("a_{number}0000{check:04}_.png"), "subfolder": "x", "type": "output" },
            { "filename": format!("b_{number}0001{check:04}_.svg"), "subfolder": "", "type": "output" },
        ]);
        assert_eq!(entry["outputs"], json!({ "9": { "images": files, "text": ["done"] } }));
        assert_eq!((&entry["prompt"][2], &entry["status"]["completed"]), (&graph(1), &json!(true)));
        for path in ["/history".to_owned(), format!("/history?prompt_id={id}")] {
            assert_eq!(&door.get(&at(&path)).await.json()[&id], entry);
        }
        // The second name is that of release 0.3.
        for name in [text(&files[0]["filename"]), format!("{job}-0.png")] {
            let image =
                door.get(&at(&format!("/view?filename={name}&subfolder=&type=output"))).await;
            assert_eq!(image.header("content-type"), "image/png");
            assert_eq!(image.body, crate::png_of_tests(8, 8));
        }
    }
    let metrics = String::from_utf8(door.get("/metrics").await.body.into()).expect("text");
    assert!(metrics.contains("api=\"/pools/{pool}/api/history/{prompt_id}\""), "{metrics}");
}

#[tokio::test(start_paused = true)]
async fn a_failure_has_the_fields_that_clients_read() {
    let door = studio();
    let (id, job) = door.prompted(1).await;
    door.fail(door.start(job));
    let status = &door.get(&format!("/history/{id}")).await.json()[&id]["status"];
    assert_eq!((&status["status_str"], &status["completed"]), (&json!("error"), &json!(false)));
    let (kind, error) = (&status["messages"][2][0], &status["messages"][2][1]);
    assert_eq!(
        (kind, &error["exception_message"]),
        (&json!("execution_error"), &json!("out of paper"))
    );
    for field in ["node_id", "node_type", "exception_type", "traceback"] {
        assert!(!error[field].is_null(), "{field}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lags_waits_instead_of_denying_a_prompt() {
    let door = studio();
    let (id, job) = door.prompted(1).await;
    let lease = door.start(job);
    door.log.lag();
    door.succeed(lease).await;
    let catch_up = async {
        // Longer than a read of the native API waits.
        door.gateway.clock().sleep(Duration::from_secs(9)).await;
        door.log.catch_up();
    };
    let (path, file) = (format!("/history/{id}"), format!("/view?filename={job}-0.png"));
    let (entry, all, image, ()) =
        tokio::join!(door.get(&path), door.get("/history"), door.get(&file), catch_up);
    assert!(entry.json()[&id].is_object() && all.json()[&id].is_object());
    assert_eq!(image.status, StatusCode::OK);

    door.log.lag();
    door.commit(Command::pools(PoolChange::Add(
        "b".into(),
        Protocol::OpenAiImages,
        Author::default(),
    )));
    assert_eq!(refusal(&door.get("/queue").await), (503, "unavailable".into()));
    assert!(door.get(&path).await.json()[&id].is_object(), "an end needs no leader");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_the_history_first_finds_its_prompt_in_the_queue() {
    let door = studio();
    let (id, job) = door.prompted(1).await;
    let (job, token) = door.start(job);
    let pause = || door.gateway.clock().sleep(Duration::from_secs(2));
    pause().await;
    assert_eq!(door.get(&format!("/history/{id}")).await.json(), json!({}));
    // An election has delayed the commit, so the worker's time is long past.
    let (artifacts, warnings) = (door.result().await, Vec::new());
    door.commit(Command::Complete(Complete { job, token, artifacts, finished_ms: 1, warnings }));
    assert_eq!(door.queue_ids().await, [vec![id], vec![]]);
    pause().await;
    assert!(door.queue_ids().await.concat().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_long_queue_names_every_prompt_and_leaves_out_graphs() {
    let door = studio();
    let (mut large, mut ids) = (prompt(1), Vec::new());
    large["prompt"]["1"]["inputs"]["note"] = "x".repeat(200_000).into();
    for _ in 0..20 {
        ids.push(door.accepted(post("/prompt", &large)).await.0);
    }
    assert_eq!(door.queue_ids().await, [vec![], ids]);
    let queue = door.get("/queue").await;
    assert!(queue.body.len() < 2_200_000, "{}", queue.body.len());
    let pending = &queue.json()["queue_pending"];
    assert!(pending[0][2] == large["prompt"] && pending[19][2] == json!({}));
}

#[tokio::test(start_paused = true)]
async fn the_history_is_paged_and_others_do_not_push_out_the_callers_prompt() {
    let door = studio();
    let (own, job) = door.prompted(0).await;
    door.fail(door.start(job));
    let mut ids = vec![own];
    for _ in 0..70 {
        let (id, job) = door.accepted(by_other(post("/prompt", &prompt(1)))).await;
        door.fail(door.start(job));
        ids.push(id);
    }
    assert_eq!(door.history_ids(get("/history")).await, [&ids[..1], &ids[7..]].concat());
    assert_eq!(door.history_ids(get("/history?max_items=2")).await, ids[69..]);
    assert_eq!(door.history_ids(get("/history?max_items=2&offset=3")).await, ids[3..5]);
    assert_eq!(refusal(&door.get("/api/history?max_items=x").await).0, 400);
}

#[tokio::test(start_paused = true)]
async fn a_chosen_id_is_echoed_makes_retries_safe_and_belongs_to_its_tenant() {
    let door = shared_studio();
    let named =
        |id: &str, color| post("/prompt", &json!({ "prompt": graph(color), "prompt_id": id }));
    let first = door.accepted(by(ADA, named(CHOSEN, 1))).await;
    assert_eq!(first.0, CHOSEN);
    assert_eq!(door.accepted(by(ADA, named(CHOSEN, 1))).await, first);
    for request in [named(CHOSEN, 2), named("", 1), named(&"x".repeat(200), 1)] {
        assert_eq!(refusal(&door.send(by(ADA, request)).await).1, "invalid_prompt_id");
    }
    let given = door.accepted(by(ADA, post("/prompt", &json!({ "prompt": graph(3) })))).await;
    assert_eq!(door.accepted(by(ADA, named(&given.0, 3))).await, given);
    for (id, job) in [&first, &given] {
        door.fail(door.start(*job));
        let entry = format!("/history/{id}");
        assert_eq!(door.history_ids(by(ADA, get(&entry))).await, [id.as_str()]);
        assert_eq!(door.send(by(BOB, get(&entry))).await.json(), json!({}));
        let bobs = door.accepted(by(BOB, named(id, 2))).await;
        assert!(bobs.0 == *id && bobs.1 != *job);
    }
    door.send(by(ADA, post("/history", &json!({ "delete": [CHOSEN] })))).await;
    assert_eq!(refusal(&door.send(by(ADA, named(CHOSEN, 1))).await).1, "invalid_prompt_id");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_a_proxy_resends_is_one_prompt() {
    let door = studio();
    let request = || with(post("/prompt", &prompt(1)), "x-atelier-request-id", "r");
    assert_eq!(door.accepted(request()).await, door.accepted(request()).await);
}

#[tokio::test(start_paused = true)]
async fn requests_that_share_a_request_id_are_a_prompt_and_a_workflow_each() {
    let door = studio();
    let workflow = json!({ "workflow": graph(1) });
    for (path, body) in [("/prompt", prompt(1)), ("/api/v1/workflows", workflow)] {
        let before = door.jobs();
        for _ in 0..3 {
            let told = door.send(with(post(path, &body), "x-request-id", "r")).await;
            assert!(told.status.is_success(), "{path}: {:?}", told.body);
        }
        assert_eq!(door.jobs(), before + 3, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_header_that_is_no_api_key_does_not_change_the_owner() {
    let door = studio();
    for placeholder in ["Basic dW5kZWZpbmVk", "Bearer none"] {
        let (_, job) = door.prompted(0).await;
        door.start(job);

        door.send(with(post("/interrupt", &json!({})), "authorization", placeholder)).await;

        assert_eq!(door.phase_of(job), Some(Phase::Cancelled), "{placeholder}");
    }
}

#[tokio::test(start_paused = true)]
async fn cancelling_and_deleting_touch_only_the_callers_prompts() {
    let door = studio();
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for color in 0..5 {
        others.push(door.accepted(by_other(post("/prompt", &prompt(color)))).await);
        own.push(door.prompted(color).await);
    }
    door.start(own[1].1);
    door.start(others[0].1);
    door.fail(door.start(others[1].1));
    let is_cancelled = |(_, job): &(String, JobId)| door.phase_of(*job) == Some(Phase::Cancelled);
    let interrupt = || HttpRequest::post("/interrupt").body(Body::empty()).expect("a request");
    let steps = [
        (post("/queue", &json!({ "delete": [own[1].0, own[3].0, "unknown"] })), "00010"),
        (interrupt(), "01010"),
        (interrupt(), "11010"),
        (post("/interrupt", &json!({ "prompt_id": own[4].0 })), "11011"),
        (post("/queue", &json!({ "clear": true })), "11111"),
    ];
    for (request, expected) in steps {
        assert_eq!(door.send(request).await.status, StatusCode::OK);
        let flags = own.iter().map(|it| if is_cancelled(it) { '1' } else { '0' });
        assert_eq!(String::from_iter(flags), expected);
    }
    let foreign = [
        ("/interrupt", json!({ "prompt_id": others[0].0 })),
        ("/history", json!({ "delete": [others[1].0] })),
        ("/queue", json!({ "delete": [others[2].0] })),
    ];
    for (path, body) in foreign {
        assert_eq!(refusal(&door.post(path, &body).await).0, 403, "{path}");
    }
    assert!(!others.iter().any(is_cancelled));

    assert_eq!(door.post("/history", &json!({ "clear": true })).await.status, StatusCode::OK);
    assert!(own.iter().all(|(_, job)| door.phase_of(*job).is_none()));
    assert_eq!(door.jobs(), others.len());
}

#[tokio::test(start_paused = true)]
async fn files_are_for_their_tenant_and_never_active_content() {
    let door = shared_studio();
    let uploaded = door.send(by(ADA, upload("/api/upload/image", "Logo.SVG", SVG))).await.json();
    let name = text(&uploaded["name"]);
    assert_eq!(uploaded, json!({ "name": "Logo.SVG", "subfolder": "", "type": "input" }));
    let mut body = prompt(1);
    body["prompt"]["1"]["inputs"]["image"] = json!(name);
    let (_, job) = door.accepted(by(ADA, post("/prompt", &body))).await;
    door.succeed(door.start(job)).await;

    let result = format!("b_10001{:04}_.svg", job.0 % 10_000);
    let released = [format!("{job}-1.svg"), format!("{job}-1.html")];
    for query in [format!("{name}&type=input"), name, result].into_iter().chain(released) {
        let path = format!("/view?filename={query}");
        let own = door.send(by(ADA, get(&path))).await;
        let names = ["content-type", "content-disposition", "x-content-type-options"];
        assert_eq!(names.map(|it| own.header(it)), [media::UNKNOWN, "attachment", "nosniff"]);
        assert_eq!(own.body, SVG);
        assert_eq!(refusal(&door.send(by(BOB, get(&path))).await).0, 404, "{path}");
    }
    let part = with(get(&format!("/view?filename={job}-1.svg")), "range", "bytes=1-3");
    assert_eq!(door.send(by(ADA, part)).await.body, "svg");
    let refused = [
        (format!("filename={job}-2.json"), 404),
        ("filename=../a.png".to_owned(), 404),
        (format!("filename={job}-1.svg&channel=a"), 400),
        (String::new(), 400),
    ];
    for (query, status) in refused {
        assert_eq!(refusal(&door.send(by(ADA, get(&format!("/view?{query}")))).await).0, status);
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_means_only_its_own_tenants_upload_and_is_refused_once_that_has_expired() {
    let door = shared_studio();
    let (key, value) = ("uploads.tenant_mb_max".to_owned(), Some(SettingValue::Number(1)));
    door.change_settings(vec![SettingChange { key, value }]);
    door.send(by(ADA, upload("/upload/image", "logo.svg", &[1; 300_000]))).await;
    let mut body = prompt(1);
    body["prompt"]["1"]["inputs"] = json!({ "image": "logo.svg" });

    for (key, is_replaced) in [(ADA, true), (BOB, false)] {
        let (id, job) = door.accepted(by(key, post("/prompt", &body))).await;
        door.fail(door.start(job));
        let entry = door.send(by(key, get(&format!("/history/{id}")))).await.json();
        let inputs = &entry[&id]["prompt"][2]["1"]["inputs"];
        assert_eq!(inputs["image"] != "logo.svg", is_replaced);
    }

    door.send(by(ADA, upload("/upload/image", "newer.svg", &[2; 300_000]))).await;
    let told = door.send(by(ADA, post("/prompt", &body))).await;
    assert_eq!(refusal(&told).0, 404);
    assert!(text(&told.json()["error"]["message"]).contains("upload it again"));

    door.send(by(ADA, upload("/upload/image", "logo.svg", &[1; 300_000]))).await;
    door.accepted(by(ADA, post("/prompt", &body))).await;
}

#[tokio::test(start_paused = true)]
async fn a_graph_with_too_many_names_of_one_file_is_refused() {
    let door = studio();
    let mut body = prompt(1);
    for number in 0..66 {
        let name = format!("{number}.svg");
        door.send(upload("/upload/image", &name, SVG)).await;
        body["prompt"]["1"]["inputs"][format!("image{number}")] = name.into();
    }

    assert_eq!(refusal(&door.post("/prompt", &body).await), (400, "invalid_prompt".into()));
}

#[tokio::test(start_paused = true)]
async fn the_first_pool_keeps_the_root_when_another_is_added() {
    let door = studio();
    door.commit(Command::pools(PoolChange::Add("a".into(), Protocol::ComfyUi, Author::default())));

    let (id, _) = door.prompted(1).await;

    assert_eq!(door.get("/pools/studio/queue").await.json()["queue_pending"][0][1], id);
}

#[tokio::test(start_paused = true)]
async fn the_catalog_is_served_and_an_unknown_class_is_refused() {
    let door = studio();
    assert_eq!(door.get("/system_stats").await.json()["devices"], json!([]));
    assert_eq!(door.get("/object_info").await.json(), json!({}));
    door.report_catalog().await;
    for (path, expected) in [
        ("/object_info", r#"{"SaveImage":{"input":{}},"EmptyImage":{}}"#),
        ("/pools/studio/object_info/EmptyImage", r#"{"EmptyImage":{}}"#),
        ("/object_info/Nope", "{}"),
        ("/api/models", r#"["vae"]"#),
        ("/models/vae", r#"["a.pt"]"#),
        ("/system_stats", r#"{"system":{"os":"linux"}}"#),
    ] {
        assert_eq!(door.get(path).await.body, expected, "{path}");
    }
    assert_eq!(refusal(&door.get("/models/nope").await).0, 404);
    let of_class = |class: &str| json!({ "prompt": { "1": { "class_type": class } } });
    for (body, kind) in [
        (of_class("Nope"), "missing_node_type"),
        (of_class("SaveImageWebsocket"), "invalid_prompt"),
        (json!({ "prompt": { "nodes": [], "links": [] } }), "invalid_prompt"),
        (json!({ "client_id": "me" }), "no_prompt"),
    ] {
        assert_eq!(refusal(&door.post("/prompt", &body).await), (400, kind.into()));
    }
}

#[tokio::test(start_paused = true)]
async fn every_refusal_has_comfyuis_shape() {
    let door = Studio(closed()).with_pool();
    door.admit_to_studio(&["ada"]);
    let (key, value) = ("queue.tenant_jobs_max".to_owned(), Some(SettingValue::Number(1)));
    door.change_settings(vec![SettingChange { key, value }]);
    door.accepted(by(ADA, post("/prompt", &prompt(1)))).await;
    for prefix in PREFIXES {
        let at = |path: &str| format!("{prefix}{path}");
        let submit = || post(&at("/prompt"), &prompt(1));
        let large = HttpRequest::post(at("/prompt")).body(Body::from(vec![b' '; 9 << 20]));
        let cases = [
            (get(&at("/queue")), 401),
            (by(BOB, submit()), 403),
            (by(BOB, get(&at("/object_info"))), 403),
            (by(BOB, upload(&at("/upload/image"), "a.svg", SVG)), 403),
            (by(ADA, with(submit(), "origin", "http://elsewhere.example")), 403),
            (by(ADA, get(&at("/interrupt"))), 405),
            (by(ADA, large.expect("a request")), 413),
            (by(ADA, submit()), 429),
            (by(ADA, get(&at("/ws"))), 400),
            (by(ADA, post(&at("/queue"), &json!({ "delete": 7 }))), 400),
        ];
        for (request, status) in cases {
            let uri = request.uri().clone();
            assert_eq!(refusal(&door.send(request).await).0, status, "{uri}");
        }
        let told = door.send(by(ADA, post(&at("/users"), &json!({})))).await;
        assert_eq!(refusal(&told).0, 404);
        assert!(text(&told.json()["error"]["message"]).contains("editor"));
    }
    assert_eq!(refusal(&door.send(by(ADA, get("/pools/nope/queue"))).await).0, 404);
    assert_eq!(door.send(by(ADA, get("/api/v1/nope"))).await.json()["error"]["code"], "not_found");
}

#[tokio::test(start_paused = true)]
async fn only_a_page_of_the_node_itself_can_run_a_workflow() {
    let door = studio();
    let native = json!({ "workflow": graph(1) });
    for (path, body) in [("/prompt", prompt(1)), ("/api/v1/workflows", native)] {
        for (host, origin, site, is_allowed) in [
            ("rebound.example", "http://rebound.example", "same-origin", false),
            ("localhost:7860", "http://localhost:8000", "same-site", false),
            ("localhost:7860", "http://localhost:7860", "same-origin", true),
        ] {
            let request = with(with(post(path, &body), "host", host), "origin", origin);
            let status = door.send(with(request, "sec-fetch-site", site)).await.status;
            let outcome = (status.is_success(), status.as_u16() == 403);
            assert_eq!(outcome, (is_allowed, !is_allowed), "{path} from {origin}");
        }
    }
}
