//! Holds every answer that these tests get against `/openapi.json`.
//!
//! The document leaves room for fields that come later. Here an answer may have none that it does not tell of.

use super::*;
use std::sync::LazyLock;

static CONTRACT: LazyLock<Value> = LazyLock::new(|| {
    let mut document = crate::contract_of_tests();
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
        let mut schema = &schemas["Order"]["properties"][name];
        if let Some(named) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
            schema = &schemas[named];
        }
        let most = schema["maximum"].as_u64().expect("a bound");
        let beyond = most + schema["multipleOf"].as_u64().unwrap_or(1);
        for (asked, expect) in [(most, StatusCode::ACCEPTED), (beyond, StatusCode::BAD_REQUEST)] {
            let told =
                door.post("/api/v1/jobs", &json!({ "prompt": "a cat", (name): asked })).await;
            assert_eq!(told.status, expect, "{name} {asked}: {:?}", told.body);
        }
    }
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
    let mut named: BTreeSet<&str> = named.collect();
    // The data of events, which no answer as a whole is.
    named.insert("JobEvent");
    assert_eq!(named, schemas.keys().map(String::as_str).collect());
}

#[tokio::test(start_paused = true)]
async fn capabilities_escaped_prompts_and_the_leased_alias_are_served() {
    let door = door().risen();
    let capabilities = door.get("/api/v1/capabilities").await.json();
    assert_eq!(capabilities, door.get("/api/v1/cluster").await.json()["takes"]);
    assert_eq!(capabilities["options"]["canny_low"]["maximum"], 255.0);
    assert_eq!(capabilities["parameters"]["width"]["multiple_of"], 16);
    assert_eq!(door.get("/api/v1/jobs?phase=leased").await.status, StatusCode::OK);
    let plain = door.post("/api/v1/jobs", &json!({ "prompt": "a cat" })).await.json();
    assert_eq!(plain.get("prompt_escaped"), None);
    let request = json!({ "prompt": "(a cat:1.2)", "raw_prompt": true });
    let raw = door.post("/api/v1/jobs", &request).await.json();
    let again = door.post("/api/v1/jobs", &json!({ "prompt": raw["prompt_escaped"] })).await.json();
    assert_eq!(again["prompt"], request["prompt"]);
}
