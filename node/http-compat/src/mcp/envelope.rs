//! Reads a JSON-RPC request, checks it against its headers, and wraps its result or error.

use crate::reply;
use crate::request::HttpRequest;
use atelier_api::json;
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The supported revisions. The first is *modern*, and the others have a handshake.
pub(super) const VERSIONS: [&str; 4] = ["2026-07-28", "2025-11-25", "2025-06-18", "2025-03-26"];

const PARSE_ERROR: i32 = -32700;
const INVALID_REQUEST: i32 = -32600;
pub(super) const METHOD_NOT_FOUND: i32 = -32601;
pub(super) const INVALID_PARAMS: i32 = -32602;
const HEADER_MISMATCH: i32 = -32020;
const UNSUPPORTED_VERSION: i32 = -32022;

const VERSION_KEY: &str = "io.modelcontextprotocol/protocolVersion";
const CAPABILITIES_KEY: &str = "io.modelcontextprotocol/clientCapabilities";

/// A request that expects a response.
pub(super) struct Envelope {
    id: Value,
    pub(super) method: String,
    pub(super) params: Value,
    pub(super) is_modern: bool,
}

impl Envelope {
    /// Reads a request; `None` for a notification, of which this server needs none.
    pub(super) fn read(request: &HttpRequest, body: &[u8]) -> Result<Option<Self>, Box<Response>> {
        let refuse = |code, text| refusal(None, json!({ "code": code, "message": text }));
        let Ok(mut message) = json::parse::<Value>(body) else {
            return Err(refuse(PARSE_ERROR, "the body is not JSON, or has too many values"));
        };
        let invalid = || refuse(INVALID_REQUEST, "expected one JSON-RPC 2.0 request, not a batch");
        let method = message["method"].as_str().filter(|_| message["jsonrpc"] == "2.0");
        let method = method.ok_or_else(invalid)?.to_owned();
        let id = match message.get("id") {
            None => return Ok(None),
            Some(id) if id.is_string() || id.is_number() => id.clone(),
            Some(_) => return Err(invalid()),
        };

        let params = message["params"].take();
        let (header, stated) =
            (request.header("mcp-protocol-version"), &params["_meta"][VERSION_KEY]);
        if let Some(requested) =
            header.filter(|it| !VERSIONS.contains(it) && method != "initialize")
        {
            let data = json!({ "supported": VERSIONS, "requested": requested });
            let text = "unsupported protocol version";
            let error = json!({ "code": UNSUPPORTED_VERSION, "message": text, "data": data });
            return Err(refusal(Some(&id), error));
        }

        let is_modern = header == Some(VERSIONS[0]) || !stated.is_null();
        let envelope = Envelope { id, method, params, is_modern };
        match envelope.mismatch(request).filter(|_| is_modern) {
            Some((code, text)) => Err(Box::new(envelope.error(code, &text))),
            None => Ok(Some(envelope)),
        }
    }

    /// Checks what a modern request must have. A proxy may route by its headers.
    fn mismatch(&self, request: &HttpRequest) -> Option<(i32, String)> {
        let meta = &self.params["_meta"];
        if !meta[VERSION_KEY].is_string() || !meta[CAPABILITIES_KEY].is_object() {
            return Some((
                INVALID_PARAMS,
                format!("_meta needs {VERSION_KEY} and {CAPABILITIES_KEY}"),
            ));
        }

        let name = self.params["name"].as_str().filter(|_| self.method == "tools/call");
        let mirrored = [
            ("mcp-protocol-version", meta[VERSION_KEY].as_str()),
            ("mcp-method", Some(self.method.as_str())),
            ("mcp-name", name),
        ];
        let differs = |(header, value): &(&str, Option<&str>)| {
            value.is_some_and(|value| request.header(header).map(decoded) != Some(value.into()))
        };
        let (header, _) = mirrored.into_iter().find(differs)?;
        Some((HEADER_MISMATCH, format!("the header {header} is missing, or differs from the body")))
    }

    /// Returns the revision that a handshake asks for, or else the newest one that has a handshake.
    pub(super) fn handshake_version(&self) -> &'static str {
        let known = VERSIONS.into_iter().skip(1).find(|it| self.params["protocolVersion"] == *it);
        known.unwrap_or(VERSIONS[1])
    }

    pub(super) fn progress_token(&self) -> Option<&Value> {
        Some(&self.params["_meta"]["progressToken"]).filter(|it| it.is_string() || it.is_number())
    }

    pub(super) fn result(&self, mut result: Value) -> Value {
        if self.is_modern {
            result["resultType"] = "complete".into();
            result["_meta"] = json!({ "io.modelcontextprotocol/serverInfo": server_info() });
        }
        json!({ "jsonrpc": "2.0", "id": self.id, "result": result })
    }

    pub(super) fn error(&self, code: i32, text: &str) -> Response {
        let mut response = *refusal(Some(&self.id), json!({ "code": code, "message": text }));
        match code {
            // After a handshake, 404 would mean that the session has ended.
            _ if !self.is_modern => *response.status_mut() = StatusCode::OK,
            METHOD_NOT_FOUND => *response.status_mut() = StatusCode::NOT_FOUND,
            _ => {}
        }
        response
    }
}

pub(super) fn server_info() -> Value {
    json!({ "name": "atelier", "version": env!("CARGO_PKG_VERSION") })
}

fn refusal(id: Option<&Value>, error: Value) -> Box<Response> {
    let mut body = json!({ "jsonrpc": "2.0" });
    body["error"] = error;
    if let Some(id) = id {
        body["id"] = id.clone();
    }
    Box::new(reply(StatusCode::BAD_REQUEST, &body))
}

/// Decodes a header of the form `=?base64?…?=`, and returns any other as it is.
fn decoded(header: &str) -> Vec<u8> {
    let encoded = header.strip_prefix("=?base64?").and_then(|it| it.strip_suffix("?="));
    encoded.and_then(|it| STANDARD.decode(it).ok()).unwrap_or_else(|| header.into())
}
