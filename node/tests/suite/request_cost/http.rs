//! Sends hostile bodies to every HTTP route that may have one, and hostile values in every field.

use super::Subject;
use crate::support::PATIENCE;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const JSON: &str = "application/json";
const MULTIPART: &str = "multipart/form-data";
/// Parsed without a guard, so many bytes of small objects take more memory than the rule allows.
const LARGE_BYTES: usize = 1_500_000;
/// Just within the smallest limit on a body.
const SMALL_BYTES: usize = 1_000_000;
/// Just within the limit on the values of a body, so that the handler gets them.
const MANY: usize = 9_900;
/// The `/sdapi` routes repeat up to 64 KiB of a request's fields.
const RESPONSE_BYTES_MAX: usize = 128 * 1024;
/// A black PNG of 64 by 64 pixels.
const IMAGE: &str = "data:image/png;base64,iVBORw0KGgoAAAANSUhEUgAAAEAAAABACAAAAACPAi4CAAAAG0lEQVR4\
                     2u3BgQAAAADDoPlT3+AEVQEAAAB8AxBAAAG9PLePAAAAAElFTkSuQmCC";

pub(super) struct Route {
    pub(super) address: String,
    /// The method and the path.
    pub(super) line: String,
    content_type: String,
}

impl Route {
    /// Returns the status and the body; `None` if the node closed the connection without reading.
    async fn send(&self, body: &[u8]) -> Option<(u16, Vec<u8>)> {
        self.send_as(&self.address, "", body).await
    }

    pub(super) async fn send_as(
        &self,
        host: &str,
        headers: &str,
        body: &[u8],
    ) -> Option<(u16, Vec<u8>)> {
        let Route { address, line, content_type } = self;
        let boundary = if content_type == MULTIPART { "; boundary=b" } else { "" };
        let head = format!(
            "{line} HTTP/1.0\r\nHost: {host}\r\n{headers}Content-Type: {content_type}{boundary}\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        let (mut socket, mut response) = (TcpStream::connect(address).await.unwrap(), Vec::new());
        socket.write_all(&[head.as_bytes(), body].concat()).await.ok()?;
        let read = tokio::time::timeout(PATIENCE, socket.read_to_end(&mut response)).await;
        read.unwrap_or_else(|_| panic!("{line} does not respond")).ok()?;
        let status = std::str::from_utf8(response.get(9..12)?).ok()?.parse().ok()?;
        Some((status, response))
    }

    /// Encodes an otherwise valid request with further fields, whose values are JSON.
    fn body(&self, fields: &[(String, String)]) -> Vec<u8> {
        let tensor = |name: &str, datatype: &str, value: Value| json!({ "name": name, "datatype": datatype, "data": [value] });
        let mut valid = match &self.line {
            line if line.ends_with("/infer") => json!({ "inputs": [
                tensor("prompt", "BYTES", "a cat".into()),
                tensor("width", "INT32", 64.into()),
                tensor("height", "INT32", 64.into()),
                tensor("steps", "INT32", 1.into()),
            ] }),
            _ => json!({ "prompt": "a cat", "width": 64, "height": 64, "steps": 1 }),
        };
        if self.line.ends_with("/img2img") {
            valid["init_images"] = json!([IMAGE]);
        } else if self.line.ends_with("/edits") && self.content_type == JSON {
            valid["image"] = json!(IMAGE);
        }
        let valid = valid.as_object().unwrap().iter().map(|(k, v)| (k.clone(), v.to_string()));
        let fields = valid.chain(fields.iter().cloned());
        if self.content_type != MULTIPART {
            let fields: Vec<_> =
                fields.map(|(name, value)| format!("\"{name}\":{value}")).collect();
            return format!("{{{}}}", fields.join(",")).into_bytes();
        }
        let part = |(name, value): (String, String)| {
            let text = serde_json::from_str::<String>(&value).unwrap_or(value);
            format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{text}\r\n")
        };
        let image = ("image".to_owned(), "no image".to_owned());
        let parts: String = fields.chain([image]).map(part).collect();
        format!("{parts}--b--\r\n").into_bytes()
    }
}

/// Lists the fields of a schema, including those of the schemas that it extends.
fn properties(document: &Value, schema: &Value) -> Vec<String> {
    if let Some(reference) = schema["$ref"].as_str() {
        return properties(document, document.pointer(&reference[1..]).unwrap());
    }
    let own = schema["properties"].as_object().into_iter().flat_map(|it| it.keys().cloned());
    let bases = schema["allOf"].as_array().into_iter().flatten();
    own.chain(bases.flat_map(|base| properties(document, base))).collect()
}

/// Returns the cases for a body of about so many bytes, each with its name and its fields.
fn hostile(names: &[String], bytes: usize) -> Vec<(String, Vec<(String, String)>)> {
    let keys = |count: usize| -> Vec<(String, String)> {
        (0..count).map(|at| (format!("{at:x}"), "1".to_owned())).collect()
    };
    let objects = format!("[{}0]", r#"{"":0},"#.repeat(bytes / 7));
    let nesting = "[".repeat(bytes / 2) + &"]".repeat(bytes / 2);
    let mut cases = vec![
        ("small objects".to_owned(), vec![("x".to_owned(), objects)]),
        ("deep nesting".to_owned(), vec![("x".to_owned(), nesting)]),
        ("a long key".to_owned(), vec![("x".repeat(bytes), "1".to_owned())]),
        ("too many keys".to_owned(), keys(bytes / 64)),
        ("many keys".to_owned(), keys(MANY)),
    ];
    // One long string, which some fields parse as JSON.
    let text = json!(format!("[{}0]", r#"{"":0},"#.repeat(bytes / 9))).to_string();
    let object = Value::from_iter(keys(MANY)).to_string();
    let list = json!(vec!["x"; MANY]).to_string();
    for name in names {
        for (case, value) in [("long", &text), ("many keys", &object), ("many entries", &list)] {
            cases.push((format!("{name}: {case}"), vec![(name.clone(), value.clone())]));
        }
    }
    cases
}

async fn check(subject: &mut Subject, route: &Route, names: &[String]) {
    let probe = route.send(&vec![b'x'; LARGE_BYTES]).await;
    let is_large = probe.is_some_and(|(status, _)| status != 413);
    for (name, fields) in hostile(names, if is_large { LARGE_BYTES } else { SMALL_BYTES }) {
        let (case, body) = (format!("{} {name}", route.line), route.body(&fields));
        match subject.measure(&case, body.len(), route.send(&body)).await {
            Some((500, _)) => subject.broken.push(format!("{case}: 500")),
            // KServe's protocol repeats the id of a request.
            Some((200, _)) if route.line.ends_with("/infer") && name == "id: long" => {}
            Some((_, response)) => subject.check_length(&case, response.len(), RESPONSE_BYTES_MAX),
            None if names.is_empty() => {}
            None => subject.broken.push(format!("{case}: no response")),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_refuses_foreign_pages_and_has_a_bounded_cost() {
    let mut subject = Subject::start().await;
    let document: Value =
        serde_json::from_str(&subject.cluster.get(1, "/openapi.json").await.1).unwrap();
    let address = subject.cluster.http(1);
    let route = |line: String, content_type: &str| Route {
        address: address.clone(),
        line,
        content_type: content_type.to_owned(),
    };
    subject.cluster.cli(&["config", "set", "pools.tenants.pool=*"]);
    let resume = route("POST /api/v1/queue/resume".to_owned(), JSON);
    let add_pool = route("PUT /api/v1/pools/pool".to_owned(), JSON);
    for (path, operations) in document["paths"].as_object().unwrap() {
        let path = path.replace("{model}", "z-image-turbo").replace("{version}", "1");
        let path = path.replace("{node}", "9").replace(['{', '}'], "");
        for (method, operation) in operations.as_object().unwrap() {
            // One route pauses the queue, and one removes the pool that ComfyUI's routes need.
            assert_eq!(resume.send(b"{}").await.unwrap().0, 200);
            assert_eq!(add_pool.send(br#"{"protocol":"comfyui"}"#).await.unwrap().0, 200);

            let line = format!("{} {path}", method.to_uppercase());
            super::pages::check(&mut subject, &route(line.clone(), JSON)).await;
            if method == "get" {
                continue;
            }
            // A route may read a body that it does not describe.
            let undescribed = json!({ JSON: {} });
            let content = operation.pointer("/requestBody/content").unwrap_or(&undescribed);
            for (content_type, body) in content.as_object().unwrap() {
                let route = route(line.clone(), content_type);
                check(&mut subject, &route, &properties(&document, &body["schema"])).await;
            }
        }
    }
    subject.finish(900);
}
