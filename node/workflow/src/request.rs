//! A workflow as a client sends it, and as it is stored.

use crate::error::{WorkflowError, excerpt, malformed, within};
use crate::graph::Graph;
use crate::json::{Object, check_size, replace_non_finite};
use atelier_files::text::to_utf8;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Bytes of a request.
pub const REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Bytes of a `client_id`.
pub const CLIENT_ID_BYTES_MAX: usize = 128;
/// Values of a request. The editor's own graph in `extra_data` has the most.
const VALUES_MAX: usize = 500_000;
/// The fields of `extra_data` that hold credentials for ComfyUI's paid nodes.
const CREDENTIALS: [&str; 2] = ["api_key_comfy_org", "auth_token_comfy_org"];

/// The body of ComfyUI's `POST /prompt`. It serializes as that.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Request {
    /// What runs.
    #[serde(rename = "prompt")]
    pub graph: Graph,
    /// Without credentials, which must not reach a backup.
    pub extra_data: Object,
    /// The output nodes to run; `None`: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial_execution_targets: Option<Vec<String>>,
    /// Names the WebSocket that gets its events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The id that the client has chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prompt_id: Option<String>,
    /// The fields that were removed from `extra_data`.
    #[serde(skip)]
    pub removed_credentials: Vec<&'static str>,
    /// The fields that it had besides these, such as `front`.
    #[serde(skip)]
    pub unknown_fields: Vec<String>,
}

impl Request {
    /// Parses the body of `POST /prompt`, or a graph alone, in UTF-8 or with a byte order mark.
    ///
    /// # Errors
    /// It is neither, or exceeds a limit.
    pub fn parse(bytes: &[u8]) -> Result<Request, WorkflowError> {
        within(bytes.len(), REQUEST_BYTES_MAX, "bytes")?;
        let text = to_utf8(bytes)
            .ok_or_else(|| WorkflowError::Malformed("its UTF-16 is damaged".to_owned()))?;
        check_size(&text, VALUES_MAX)?;
        let text = replace_non_finite(&text, |key| key == b"is_changed");
        let mut body: Object = serde_json::from_slice(&text).map_err(malformed("JSON"))?;
        let graph = match body.get("prompt").map(|it| serde_json::from_str::<Object>(it.get())) {
            // Unless it is a node with that id.
            Some(Ok(nodes)) if !is_node(&nodes) => nodes,
            Some(Err(error)) => return Err(malformed("prompt")(error)),
            _ if body.get("client_id").is_some() => return Err(WorkflowError::Empty),
            _ => std::mem::take(&mut body),
        };
        let graph = Graph::read(graph)?;
        body.remove("prompt");
        let mut extra_data: Object = take(&mut body, "extra_data")?.unwrap_or_default();
        let removed = CREDENTIALS.into_iter().filter(|key| extra_data.remove(key).is_some());
        let removed_credentials = removed.collect();
        let number = body.get("client_id").map(|it| it.get().to_owned());
        let client_id: Option<String> = match number.filter(|it| it.parse::<f64>().is_ok()) {
            Some(number) => body.remove("client_id").map(|_| number),
            None => take(&mut body, "client_id")?,
        };
        let client_id = client_id.or(take(&mut extra_data, "client_id")?);
        let client_id_bytes = client_id.as_ref().map_or(0, String::len);
        within(client_id_bytes, CLIENT_ID_BYTES_MAX, "bytes of client_id")?;
        let request = Request {
            graph,
            extra_data,
            partial_execution_targets: take(&mut body, "partial_execution_targets")?,
            client_id,
            prompt_id: take(&mut body, "prompt_id")?,
            removed_credentials,
            unknown_fields: body.0.iter().map(|(key, _)| excerpt(key)).collect(),
        };
        Ok(request)
    }

    /// Returns the body of `POST /prompt`.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("its keys are strings")
    }

    /// Returns what a job stores: the body without its two ids.
    ///
    /// # Errors
    /// A worker could not parse it, because it has grown beyond a limit.
    pub fn into_stored(self) -> Result<Vec<u8>, WorkflowError> {
        let bytes = Request { client_id: None, prompt_id: None, ..self }.to_bytes();
        within(bytes.len(), REQUEST_BYTES_MAX, "bytes")?;
        check_size(&bytes, VALUES_MAX).map(|()| bytes)
    }
}

/// Whether an object is a node, and not a graph in which a node has the id `class_type`.
fn is_node(object: &Object) -> bool {
    object.get("class_type").is_some_and(|class| !class.get().starts_with('{'))
}

/// Removes a field, and parses it. `null` counts as absent.
fn take<T: DeserializeOwned>(body: &mut Object, key: &str) -> Result<Option<T>, WorkflowError> {
    let Some(value) = body.remove(key) else { return Ok(None) };
    serde_json::from_str(value.get()).map_err(malformed(key))
}
