//! Holds every answer that these tests get against `/openapi.json`.
//!
//! The document leaves room for fields that come later. Here an answer may have none that it does not tell of.

use super::*;
use std::sync::LazyLock;

static CONTRACT: LazyLock<Value> = LazyLock::new(|| {
    let mut document = crate::openapi::DOCUMENT.clone();
    close(&mut document["components"]["schemas"]);
    document
});

/// Forbids the fields that an object's schema does not name.
fn close(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if fields.contains_key("properties") {
                fields.entry("additionalProperties").or_insert(json!(false));
            }
            fields.values_mut().for_each(close);
        }
        Value::Array(list) => list.iter_mut().for_each(close),
        _ => {}
    }
}

/// What the contract says of the answers to a call; none for a path or a method that it has not.
fn answers(method: &Method, path: &str) -> Option<&'static Value> {
    let path = path.split('?').next().unwrap_or_default();
    let is_at = |template: &str| {
        let same = |(of, at): (&str, &str)| of == at || of.starts_with('{');
        template.split('/').count() == path.split('/').count()
            && template.split('/').zip(path.split('/')).all(same)
    };
    let paths = CONTRACT["paths"].as_object().expect("paths");
    let (_, operations) = paths.iter().find(|(template, _)| is_at(template))?;
    operations.get(method.as_str().to_lowercase()).map(|operation| &operation["responses"])
}

fn assert_is(value: &Value, schema: &Value, what: &str) {
    assert!(schema.is_object(), "{what}: /openapi.json tells of no such answer");
    let mut whole = schema.clone();
    whole["components"] = CONTRACT["components"].clone();
    let validator = jsonschema::validator_for(&whole).expect("a schema");
    let faults: Vec<String> = validator
        .iter_errors(value)
        .map(|fault| format!("{}: {fault}", fault.instance_path()))
        .collect();
    assert!(faults.is_empty(), "{what} is not as /openapi.json has it: {faults:#?}\n{value:#}");
}

/// Checks one answer.
pub(super) fn check(method: &Method, path: &str, told: &Told) {
    let Some(answers) = answers(method, path) else { return };
    let (kind, what) = (told.header("content-type"), format!("{} to {method} {path}", told.status));
    if kind.starts_with("text/event-stream") && path.starts_with("/api/v1/") {
        let text = String::from_utf8(told.body.to_vec()).expect("text");
        let events = text.split("\n\n").filter(|event| !event.contains("event: lost\n"));
        for data in events.filter_map(|event| event.split_once("\ndata: ")) {
            let data = serde_json::from_str(data.1).expect("JSON");
            assert_is(&data, &json!({ "$ref": "#/components/schemas/JobEvent" }), &what);
        }
    }
    if !kind.starts_with("application/json") || told.body.is_empty() {
        return;
    }
    let class = if told.status.is_success() { "2XX" } else { "default" };
    let answer = answers.get(told.status.as_str()).unwrap_or(&answers[class]);
    assert_is(&told.json(), &answer["content"]["application/json"]["schema"], &what);
}

#[tokio::test(start_paused = true)]
async fn the_contracts_bounds_are_those_that_are_enforced() {
    let door = door().risen();
    let schemas = &CONTRACT["components"]["schemas"];
    for name in ["width", "height", "steps", "count", "priority"] {
        let schema = &schemas["JobRequest"]["properties"][name];
        let most = schema["maximum"].as_u64().expect("a bound");
        let beyond = most + 1;
        for (asked, expect) in [(most, StatusCode::ACCEPTED), (beyond, StatusCode::BAD_REQUEST)] {
            let told =
                door.post("/api/v1/jobs", &json!({ "prompt": "a cat", (name): asked })).await;
            assert_eq!(told.status, expect, "{name} {asked}: {:?}", told.body);
        }
    }
}

/// Every response of these tests is checked against the document.
#[tokio::test(start_paused = true)]
async fn the_document_describes_the_json_rpc_errors_of_mcp() {
    let response = door().post("/mcp", &json!([])).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    assert_eq!(response.json()["jsonrpc"], "2.0");
}

#[test]
#[should_panic(expected = "is not as /openapi.json has it")]
fn an_answer_with_a_field_that_the_contract_has_not_is_found() {
    let body = Bytes::from(r#"{"ready": true, "reasons": [], "since": 7}"#);
    let mut headers = HeaderMap::new();
    headers.insert("content-type", "application/json".parse().expect("a value"));
    check(&Method::GET, "/readyz", &Told { status: StatusCode::OK, headers, body });
}

#[test]
fn every_schema_that_is_named_is_there_and_used() {
    let text = CONTRACT.to_string();
    let schemas = CONTRACT["components"]["schemas"].as_object().expect("schemas");
    let named =
        text.split("#/components/schemas/").skip(1).filter_map(|rest| rest.split('"').next());
    let named: BTreeSet<&str> = named.collect();
    assert_eq!(named, schemas.keys().map(String::as_str).collect());
}

#[tokio::test(start_paused = true)]
async fn capabilities_escaped_prompts_and_the_leased_alias_are_served() {
    let door = door().risen();
    let capabilities = door.get("/api/v1/capabilities").await.json();
    assert_eq!(capabilities, door.get("/api/v1/cluster").await.json()["takes"]);
    assert_eq!(capabilities["options"]["canny_low"]["maximum"], 255.0);
    assert_eq!(capabilities["parameters"]["width"]["multiple_of"], 1);
    assert_eq!(door.get("/api/v1/jobs?phase=leased").await.status, StatusCode::OK);
    let plain = door.post("/api/v1/jobs", &json!({ "prompt": "a cat" })).await.json();
    assert_eq!(plain.get("prompt_escaped"), None);
    let request = json!({ "prompt": "(a cat:1.2)", "raw_prompt": true });
    let raw = door.post("/api/v1/jobs", &request).await.json();
    let again = door.post("/api/v1/jobs", &json!({ "prompt": raw["prompt_escaped"] })).await.json();
    assert_eq!(again["prompt"], request["prompt"]);
}

#[test]
fn every_operation_has_its_own_id_and_a_permission() {
    let mut ids = BTreeSet::new();
    for operation in crate::operations() {
        let (method, path) = (operation.method.to_uppercase(), operation.path);
        assert!(!operation.id.is_empty() && ids.insert(operation.id), "{method} {path}");
        assert!(atelier_auth::Rule::of_http(&method, path).is_some(), "{method} {path}");
    }
}

/// The other APIs read some fields only under conditions, so their schemas are not derived.
#[tokio::test(start_paused = true)]
async fn every_documented_field_of_the_other_apis_is_read() {
    use base64::Engine as _;
    let png = base64::engine::general_purpose::STANDARD.encode(crate::png_of_tests(64, 64));
    let cases = [
        ("/v1/images/generations", "ImageGenerationRequest", json!({})),
        ("/sdapi/v1/txt2img", "Txt2ImgRequest", json!({ "enable_hr": true, "hr_scale": 1 })),
        ("/sdapi/v1/img2img", "Img2ImgRequest", json!({ "init_images": [&png], "mask": &png })),
    ];
    // These take a value of any type, so it does not show whether they were read.
    let lenient = ["model", "image_size", "aspect_ratio", "alwayson_scripts", "override_settings"];
    for (path, schema, mut valid) in cases {
        (valid["prompt"], valid["width"], valid["height"]) = (json!("a cat"), json!(64), json!(64));
        let (door, schema) = (door().risen(), &CONTRACT["components"]["schemas"][schema]);
        let names = schema["properties"].as_object().expect("fields").keys();
        for name in names.filter(|name| !lenient.contains(&name.as_str())) {
            let mut body = valid.clone();
            body[name] = json!([[1]]);
            let status = door.drawn(post(path, &body)).await.status;
            assert!(status.is_client_error(), "{path}: {name}: {status}");
        }
    }
}

#[test]
fn the_manual_lists_the_native_routes() {
    let mut table = "| Route | Permission | Purpose |\n|---|---|---|\n".to_owned();
    for operation in crate::operations().iter().filter(|it| it.path.starts_with("/api/v1/")) {
        let (method, path) = (operation.method.to_uppercase(), operation.path);
        let rule = atelier_auth::Rule::of_http(&method, path).expect("a rule");
        let permission = rule.permission.code();
        table += &format!("| `{method} {path}` | {permission} | {} |\n", operation.summary);
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/http-routes.md");
    let page = std::fs::read_to_string(path).expect("the page");
    let start = page.find("| Route | Permission |").expect("the table");
    let end = start + page[start..].find("\n\n").expect("its end") + 1;
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, [&page[..start], &table, &page[end..]].concat()).expect("written");
    } else {
        assert_eq!(page[start..end], table, "UPDATE_GOLDEN=1 rewrites the table");
    }
}
