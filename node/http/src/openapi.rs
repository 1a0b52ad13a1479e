//! `/openapi.json`, the OpenAPI 3.1 document that is built from the routes' declarations.
//!
//! Tests compare it with its golden file, and check every response that they get against it.

use crate::error::schema_at;
use crate::routes::{Content, JSON, Operation};
use crate::schema::{Schema, at_least, string};
use crate::{HttpState, ok};
use atelier_auth::{Permission, Rule};
use axum::Router;
use axum::routing::get;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

pub(super) static DOCUMENT: LazyLock<Value> = LazyLock::new(|| document(&crate::operations()));

pub(super) fn router() -> Router<HttpState> {
    Router::new().route("/openapi.json", get(async || ok(&*DOCUMENT)))
}

fn document(operations: &[Operation]) -> Value {
    let (mut paths, mut schemas) = (json!({}), Map::new());
    for operation in operations {
        paths[operation.path][operation.method] = describe(operation);
    }
    extract_named(&mut paths, &mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Atelier",
            "description": "Any node handles any request. Errors give the cause and the remedy.",
            "version": "1",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "bearer": { "type": "http", "scheme": "bearer", "description": "An API key" },
                "basic": {
                    "type": "http",
                    "scheme": "basic",
                    "description": "Any user name, and an API key as the password",
                },
            },
        },
    })
}

fn describe(operation: &Operation) -> Value {
    let error = json!({ JSON: { "schema": schema_at(operation.path).json() } });
    let mut described = json!({
        "operationId": operation.id,
        "tags": [operation.tag],
        "summary": operation.summary,
        "parameters": parameters(operation),
        "responses": {
            "default": { "description": "An error, in this API's format", "content": error },
        },
    });
    for (status, description, content) in &operation.responses {
        let response = &mut described["responses"][*status];
        response["description"] = json!(description);
        content.iter().for_each(|content| add_content(response, content));
    }
    for content in &operation.bodies {
        described["requestBody"]["required"] = json!(true);
        add_content(&mut described["requestBody"], content);
    }
    let rule = Rule::of_http(&operation.method.to_uppercase(), operation.path);
    if let Some(rule) = rule.filter(|rule| !rule.ignores_keys()) {
        // The empty requirement stands for clusters that admit anonymous callers.
        described["security"] = json!([{ "bearer": [] }, { "basic": [] }, {}]);
        if rule.permission != Permission::Open {
            described["x-permission"] = json!(rule.permission.code());
        }
    }
    described
}

fn add_content(message: &mut Value, (media_type, schema): &Content) {
    message["content"][*media_type] = json!({ "schema": schema().json() });
}

fn parameters(operation: &Operation) -> Vec<Value> {
    let names = operation.path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let path = names.map(|name| parameter("path", name, &path_schema(name).required()));
    let query = operation.query.iter().map(|(name, schema)| parameter("query", name, schema));
    let headers = operation.headers.iter().map(|(name, schema)| parameter("header", name, schema));
    path.chain(query).chain(headers).collect()
}

fn parameter(place: &str, name: &str, schema: &Schema) -> Value {
    let mut parameter = json!({ "name": name, "in": place, "required": schema.is_required() });
    let mut keywords = schema.json().as_object().cloned().unwrap_or_default();
    for keyword in ["description", "allowEmptyValue"] {
        if let Some(value) = keywords.remove(keyword) {
            parameter[keyword] = value;
        }
    }
    if schema.json()["type"] == "boolean" {
        // `?stale` and `?stale=` mean true.
        parameter["allowEmptyValue"] = json!(true);
    }
    parameter["schema"] = keywords.into();
    parameter
}

/// A name in a path means the same in every route.
fn path_schema(name: &str) -> Schema {
    match name {
        "id" => crate::native::job_id(),
        "index" => at_least(0).about("The image's number, counted from 0"),
        "digest" => string().with("pattern", "^[0-9A-Fa-f]{64}$").about("BLAKE3, in hexadecimal"),
        "node" => at_least(1).about("A member's id"),
        "name" => crate::keys::key_name(),
        "pool" => crate::pools::pool_name(),
        _ => string().with("minLength", 1),
    }
}

/// Moves each schema that has a `title` to `schemas`, and leaves a reference. `$defs` lists the
/// named schemas that a derived one refers to.
fn extract_named(value: &mut Value, schemas: &mut Map<String, Value>) {
    let fields = match value {
        Value::Array(list) => return list.iter_mut().for_each(|it| extract_named(it, schemas)),
        Value::Object(fields) => fields,
        _ => return,
    };
    fields.values_mut().for_each(|field| extract_named(field, schemas));
    fields.remove("$defs");
    let Some(name) = fields.get("title").and_then(Value::as_str).map(str::to_owned) else { return };
    fields.remove("title");
    let schema =
        std::mem::replace(value, json!({ "$ref": format!("#/components/schemas/{name}") }));
    let known = schemas.entry(name.clone()).or_insert_with(|| schema.clone());
    assert!(*known == schema, "two different schemas are named {name}");
}
