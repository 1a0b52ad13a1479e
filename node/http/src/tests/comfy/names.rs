//! What the name of an upload means, and to whom.

use super::*;
use atelier_state::erasure::{ErasureStep, Scope};

/// Its `EmptyImage` has a text, and a path whose name sounds like one.
async fn studio_with_catalog() -> Studio {
    let catalog = r#"{"object_info":{"SaveImage":{"output_node":true},"EmptyImage":{"input":{"optional":
        {"caption":["STRING",{"multiline":true}],"context_image":["STRING",{}]}}}},"models":{}}"#;
    let door = studio();
    door.commit(Command::pools(PoolChange::ReportCatalog(WORKER, door.stored(catalog).await)));
    door
}

fn naming(inputs: Value) -> HttpRequest<Body> {
    let mut body = prompt(1);
    body["prompt"]["1"]["inputs"] = inputs;
    post("/prompt", &body)
}

fn overwrite(name: &str, content: &[u8]) -> HttpRequest<Body> {
    let rest = b"\r\n--b\r\nContent-Disposition: form-data; name=\"overwrite\"\r\n\r\ntrue";
    upload("/upload/image", name, &[content, rest].concat())
}

impl Studio {
    async fn name_of(&self, upload: HttpRequest<Body>) -> String {
        text(&self.send(upload).await.json()["name"])
    }

    /// Submits a prompt, and returns the inputs that its server gets and the codes of its warnings.
    async fn bound(&self, request: HttpRequest<Body>) -> (Value, Vec<String>) {
        let (id, job) = self.accepted(request).await;
        let queue = self.get("/queue").await.json();
        let mut items = queue["queue_pending"].as_array().expect("a list").iter();
        let inputs = items.find(|it| it[1] == id).expect("it waits")[2]["1"]["inputs"].clone();

        let job = self.get(&format!("/api/v1/jobs/{job}")).await.json();
        let warnings = job["warnings"].as_array().into_iter().flatten();
        (inputs, warnings.map(|it| text(&it["code"])).collect())
    }

    async fn content_of(&self, name: &Value) -> Bytes {
        self.get(&format!("/view?type=input&filename={}", text(name))).await.body
    }
}

#[tokio::test(start_paused = true)]
async fn every_string_that_equals_a_name_is_bound_unless_the_catalog_declares_text() {
    let door = studio_with_catalog().await;
    door.send(overwrite("logo", b"new")).await;
    let inputs = json!({ "context_image": "logo", "undeclared_text": "logo", "caption": "logo" });
    let request = || with(naming(inputs.clone()), "idempotency-key", "k");

    let (bound, warnings) = door.bound(request()).await;

    for input in ["context_image", "undeclared_text"] {
        assert!(bound[input] != "logo" && door.content_of(&bound[input]).await == "new", "{bound}");
    }
    assert_eq!((&bound["caption"], warnings), (&json!("logo"), vec!["upload_name_is_text".into()]));

    // Neither a later upload nor another catalog changes a retry.
    door.send(overwrite("logo", b"newer")).await;
    door.report_catalog().await;
    assert_eq!((door.bound(request()).await.0, door.jobs()), (bound, 1));
}

#[tokio::test(start_paused = true)]
async fn a_name_that_is_bound_without_a_catalog_warns() {
    let door = studio();
    door.send(overwrite("logo", b"new")).await;

    let (bound, warnings) = door.bound(naming(json!({ "text_g": "logo" }))).await;

    assert_eq!(door.content_of(&bound["text_g"]).await, "new");
    assert_eq!(warnings, ["upload_name_assumed"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_warns_only_if_an_overwritten_file_was_never_used() {
    let door = studio_with_catalog().await;
    for (contents, is_warned) in [(&["a"][..], false), (&["b"], false), (&["c", "d"], true)] {
        for content in contents {
            door.send(overwrite("in.png", content.as_bytes())).await;
        }

        let (_, warnings) = door.bound(naming(json!({ "image": "in.png" }))).await;

        assert_eq!(warnings == ["upload_overwritten"], is_warned, "{contents:?}: {warnings:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_follows_from_the_content_never_changes_its_meaning() {
    let door = studio_with_catalog().await;
    let changes = door
        .gateway
        .replica
        .view()
        .state
        .settings()
        .list_changes("comfy.upload_names", &["content"]);
    door.change_settings(changes.expect("a value"));

    let first = door.name_of(overwrite("in.png", b"first")).await;
    let second = door.name_of(overwrite("in.png", b"second")).await;

    for (name, content) in [(first, "first"), (second, "second")] {
        let (bound, warnings) = door.bound(naming(json!({ "image": name }))).await;
        assert_eq!((door.content_of(&bound["image"]).await, warnings), (content.into(), vec![]));
    }
}

/// Uploads as Ada, and returns the name that follows from the content.
async fn adas_upload(door: &Studio, content: &'static [u8]) -> String {
    let request = HttpRequest::post("/api/v1/inputs?name=in.png").body(content.into());
    door.name_of(by(ADA, request.expect("a request"))).await
}

#[tokio::test(start_paused = true)]
async fn another_tenants_upload_looks_like_no_file() {
    let door = shared_studio();
    let name = adas_upload(&door, SVG).await;
    let as_bob = async |name: &str| {
        let viewed = door.send(by(BOB, get(&format!("/view?type=input&filename={name}")))).await;
        let used = door.send(by(BOB, naming(json!({ "image": name })))).await;
        [viewed, used].map(|it| (it.status, String::from_utf8_lossy(&it.body).replace(name, "")))
    };
    let absent = name.replace(&blake3::hash(SVG).to_hex()[..8], "00000000");

    assert_ne!(absent, name);
    assert_eq!(as_bob(&name).await, as_bob(&absent).await);
    door.accepted(by(ADA, naming(json!({ "image": name })))).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_is_neither_served_nor_usable_while_its_erasure_waits() {
    let door = shared_studio();
    let name = adas_upload(&door, SVG).await;
    let statuses = async || {
        let viewed = door.send(by(ADA, get(&format!("/view?type=input&filename={name}")))).await;
        let used = door.send(by(ADA, naming(json!({ "image": name })))).await;
        [viewed, used].map(|it| it.status.as_u16())
    };
    assert_eq!(statuses().await, [200, 200]);

    door.commit(Command::erase(&Scope::new("ada", None), ErasureStep::Begin(0, Author::default())));
    assert_eq!(statuses().await, [404, 404]);

    adas_upload(&door, SVG).await;
    assert_eq!(statuses().await, [200, 200], "a later upload is not covered");
}
