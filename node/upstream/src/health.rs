//! Checks an upstream's health, and finds its model in its list.

use crate::transport::Transport;
use crate::upstream::describe;
use crate::{Continuation, UpstreamSettings};
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Method, Response, StatusCode};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of a model list; a longer one fails the check.
const LIST_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The `owned_by` values of the servers that continue a final assistant message.
const CONTINUING_SERVERS: [&str; 3] = ["llamacpp", "vllm", "sglang"];

/// What requests to a healthy upstream need.
#[derive(Clone)]
pub(crate) struct Target {
    /// The upstream's own name for the model.
    pub(crate) model: String,
    /// One of [`CONTINUING_SERVERS`].
    pub(crate) server: Option<&'static str>,
    pub(crate) can_continue: bool,
    /// The API key, if there is one.
    pub(crate) headers: HeaderMap,
}

/// Checks `/health`, or `/v1/models` on a server without it. The error is the cause and its remedy.
///
/// A server that stays healthy keeps its `known` model.
pub(crate) async fn check(
    transport: &Transport,
    settings: &UpstreamSettings,
    known: Option<&Target>,
) -> Result<Target, String> {
    let headers = authorization(&settings.key_file).await?;
    let get = |path: &str| {
        let request = transport.request(Method::GET, format!("{}{path}", settings.url));
        transport.send(request.headers(headers.clone()).timeout(CHECK_TIMEOUT))
    };
    let health = get("/health").await.map_err(unreachable)?;
    let status = health.status();
    // Reading the body returns the connection to the pool.
    read(health).await?;
    if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
        return Err(format!("the upstream's /health returned {status}"));
    }
    if let Some(known) = known.filter(|known| status.is_success() && known.headers == headers) {
        return Ok(known.clone());
    }
    let list = get("/v1/models").await.map_err(unreachable)?;
    let list = match list.status() {
        StatusCode::OK => serde_json::from_slice(&read(list).await?).map_err(|_| {
            "the upstream's /v1/models is not JSON; check engine.upstream".to_owned()
        })?,
        // Some speech servers have no list.
        StatusCode::NOT_FOUND if status.is_success() => Value::Null,
        refused @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            return Err(format!("the upstream returned {refused}; check engine.upstream_key_file"));
        }
        other => {
            return Err(format!(
                "the upstream's /v1/models returned {other}; check engine.upstream"
            ));
        }
    };
    target(settings, &list, headers)
}

fn target(settings: &UpstreamSettings, list: &Value, headers: HeaderMap) -> Result<Target, String> {
    let entries = list["data"].as_array().map_or(&[][..], Vec::as_slice);
    let names: Vec<&str> = entries.iter().filter_map(|entry| entry["id"].as_str()).collect();
    let model = match names[..] {
        _ if !settings.model.is_empty() => &settings.model,
        [only] => only,
        _ if names.is_empty() || names.contains(&&*settings.serves) => &settings.serves,
        _ => {
            let (count, serves) = (names.len(), &settings.serves);
            return Err(format!(
                "none of the upstream's {count} models is named {serves}; set engine.upstream_model"
            ));
        }
    };
    let entry = entries.iter().find(|entry| entry["id"] == model).or(entries.first());
    let is_owner = |server: &&str| entry.is_some_and(|entry| entry["owned_by"] == *server);
    let server = CONTINUING_SERVERS.into_iter().find(is_owner);
    let can_continue = match settings.continuation {
        Continuation::Auto => server.is_some(),
        Continuation::Always => true,
        Continuation::Never => false,
    };
    Ok(Target { model: model.to_owned(), server, can_continue, headers })
}

/// Reads the key at each check, so that it can be rotated without a restart.
async fn authorization(key_file: &Path) -> Result<HeaderMap, String> {
    if key_file.as_os_str().is_empty() {
        return Ok(HeaderMap::new());
    }
    let text = tokio::fs::read_to_string(key_file).await;
    let text = text.map_err(|error| format!("cannot read engine.upstream_key_file: {error}"))?;
    let key = text.trim_start_matches('\u{feff}').trim();
    let value = HeaderValue::try_from(format!("Bearer {key}")).ok().filter(|_| !key.is_empty());
    let mut value = value.ok_or("engine.upstream_key_file must hold one line with the key")?;
    value.set_sensitive(true);
    Ok(HeaderMap::from_iter([(AUTHORIZATION, value)]))
}

async fn read(mut response: Response) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
        body.extend_from_slice(&chunk);
        if body.len() > LIST_BYTES_MAX {
            return Err("the upstream's response is too long; check engine.upstream".to_owned());
        }
    }
    Ok(body)
}

fn unreachable(error: reqwest::Error) -> String {
    format!("cannot reach the upstream: {}; start it, or check engine.upstream", describe(error))
}
