//! Checks an upstream's health, and finds its model in its list.

use crate::UpstreamSettings;
use crate::transport::{Transport, Unavailable};
use reqwest::StatusCode;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// Above the 20 s for which SGLang's `/health` waits during a long step.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(22);
/// The `owned_by` values that appear in a worker's class.
const SERVERS: [&str; 3] = ["llamacpp", "vllm", "sglang"];

/// What a healthy upstream says about its model. When it changes, the upstream is probed again.
#[derive(Clone, PartialEq)]
pub(crate) struct Listing {
    /// The upstream's own name for the model.
    pub(crate) model: String,
    /// Whether the list has that name; `None` without a list.
    pub(crate) is_listed: Option<bool>,
    /// Describes the weights, without what depends on the machine or the context size.
    pub(crate) weights: String,
    /// One of [`SERVERS`].
    pub(crate) server: Option<&'static str>,
    /// The API key, if there is one.
    pub(crate) headers: HeaderMap,
}

/// Checks `/health` and `/v1/models`, of which a server needs at least one.
pub(crate) async fn check(
    transport: &Transport,
    settings: &UpstreamSettings,
) -> Result<Listing, Unavailable> {
    let headers = authorization(&settings.key_file).await.map_err(Unavailable::Misconfigured)?;
    let (status, _) = transport.fetch(transport.get("/health", &headers), CHECK_TIMEOUT).await?;
    if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
        return Err(Unavailable::Down(format!("the upstream's /health returned {status}")));
    }
    list(transport, settings, headers, status.is_success()).await
}

/// Reads `/v1/models`. If that `is_optional`, 404 counts as an empty list.
pub(crate) async fn list(
    transport: &Transport,
    settings: &UpstreamSettings,
    headers: HeaderMap,
    is_optional: bool,
) -> Result<Listing, Unavailable> {
    let request = transport.get("/v1/models", &headers);
    let (status, body) = transport.fetch(request, CHECK_TIMEOUT).await?;
    check_key(status)?;
    let list = match status {
        StatusCode::OK => serde_json::from_slice(&body)
            .map_err(|_| "the upstream's /v1/models is not JSON; check engine.upstream".to_owned()),
        // Some speech servers have no list.
        StatusCode::NOT_FOUND if is_optional => Ok(Value::Null),
        other => Err(format!("the upstream's /v1/models returned {other}; check engine.upstream")),
    };
    listing(settings, &list.map_err(Unavailable::Down)?, headers)
        .map_err(Unavailable::Misconfigured)
}

pub(crate) fn check_key(status: StatusCode) -> Result<(), Unavailable> {
    match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            Err(Unavailable::Misconfigured(format!(
                "the upstream returned {status}; check the API key in engine.upstream_key_file"
            )))
        }
        _ => Ok(()),
    }
}

/// Removes the directories from a model's path. A hub id keeps its owner.
pub(crate) fn without_directories(name: &str) -> &str {
    let is_path = name.starts_with(['/', '.']) || name.ends_with(".gguf");
    name.rsplit('/').find(|part| is_path && !part.is_empty()).unwrap_or(name)
}

fn listing(
    settings: &UpstreamSettings,
    list: &Value,
    headers: HeaderMap,
) -> Result<Listing, String> {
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
    let listed = entries.iter().find(|entry| entry["id"] == model);
    let is_listed = (!names.is_empty()).then_some(listed.is_some());
    // llama.cpp and SGLang run their only model under any name.
    let entry = listed.or(entries.first().filter(|_| entries.len() == 1)).unwrap_or(&Value::Null);
    let server = SERVERS.into_iter().find(|server| entry["owned_by"] == *server);
    // vLLM has the path behind an alias in `root`, and llama.cpp the sizes in `meta`.
    let source = entry["root"].as_str().or(entry["id"].as_str()).unwrap_or(model);
    // Its router, whose entries have a `status`, has them only while the model is loaded.
    let meta = if entry["status"].is_null() { &entry["meta"] } else { &Value::Null };
    let sizes = ["n_params", "n_embd", "n_vocab", "size"].map(|name| &meta[name]);
    let weights = json!([without_directories(source), sizes]).to_string();
    Ok(Listing { model: model.to_owned(), is_listed, weights, server, headers })
}

/// Reads the key at each check, so that it can be rotated without a restart.
pub(crate) async fn authorization(key_file: &Path) -> Result<HeaderMap, String> {
    let Some(key) = read_key(key_file, "engine.upstream_key_file").await? else {
        return Ok(HeaderMap::new());
    };

    let mut value =
        HeaderValue::try_from(format!("Bearer {key}")).expect("the key has no control characters");
    value.set_sensitive(true);
    Ok(HeaderMap::from_iter([(AUTHORIZATION, value)]))
}

/// Reads the key in the file that a `setting` names; `None` if the path is empty.
pub(crate) async fn read_key(file: &Path, setting: &str) -> Result<Option<String>, String> {
    if file.as_os_str().is_empty() {
        return Ok(None);
    }

    let bytes = tokio::fs::read(file).await;
    let bytes = bytes.map_err(|error| format!("cannot read {setting}: {error}"))?;
    let text = atelier_files::text::decode(&bytes);

    let key = text.trim();
    let is_text = !key.contains(char::REPLACEMENT_CHARACTER) && HeaderValue::try_from(key).is_ok();
    if key.is_empty() || !is_text {
        return Err(format!("{setting} must hold one line with the key"));
    }
    Ok(Some(key.to_owned()))
}
