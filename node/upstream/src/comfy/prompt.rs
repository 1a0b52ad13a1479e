//! Turns a stored request into the body of `POST /prompt`.
//!
//! The server caches a node's result by its inputs, and that result names files:
//!
//! 1. A job saves `a_00001_.png`, which is then deleted.
//! 2. Another job saves its image under that name.
//! 3. The first job's graph is sent again, and succeeds with the cached name.
//!
//! So each node that may write or send files gets an input that differs for each prompt. The nodes before it
//! stay cached.
//!
//! Servers that share an output directory can choose the same name at the same time, and overwrite each
//! other's files. So all but the first add a suffix to each `filename_prefix`. Results do not show it.

use super::excerpt::{node_name, quoted};
use super::refused;
use atelier_engine::port::WorkError;
use atelier_workflow::json::{Object, raw};
use atelier_workflow::{InputName, Request};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

/// Holds each worker's folder in the server's `input`. Release 0.3 also used it in `output` and `temp`.
pub(super) const FOLDER: &str = "atelier";
/// Begins the `client_id` of every worker's prompts.
pub(super) const CLIENT_PREFIX: &str = "atelier-";
const PREFIX_INPUT: &str = "filename_prefix";
/// An input that no class declares. The server passes it to no node, but its cache compares it.
pub(super) const UNIQUE_INPUT: &str = "atelier_prompt";
/// The field of `extra_data` from which paid nodes take their key.
const PAID_KEY: &str = "api_key_comfy_org";

/// The class of each node, by its id.
pub(super) type Classes = BTreeMap<String, String>;

/// One prompt. Its ids are never used again, because the server does not deduplicate them.
pub(super) struct Prompt {
    pub(super) id: String,
    pub(super) client_id: String,
    pub(super) body: Vec<u8>,
    /// The files that must be uploaded to the worker's folder.
    pub(super) inputs: BTreeSet<InputName>,
    pub(super) classes: Classes,
    /// The nodes that are to run with a `filename_prefix`.
    pub(super) savers: Vec<String>,
    /// The nodes that no other links to.
    pub(super) last_nodes: BTreeSet<String>,
    pub(super) made: SystemTime,
    /// What its prefixes have got, if they have got anything.
    pub(super) suffix: String,
}

impl Prompt {
    /// Makes a prompt of a `worker`, for a server on which the classes `writers` write files.
    pub(super) fn new(
        stored: &[u8],
        worker: &str,
        writers: &BTreeSet<String>,
        paid_key: Option<String>,
        shares_directory: bool,
    ) -> Result<Prompt, WorkError> {
        let mut request = Request::parse(stored).map_err(refused)?;
        let (id, inputs) = (random_id(), request.graph.input_files());
        let last_nodes = request.graph.last_nodes();
        let suffix = format!("-{FOLDER}{}", &worker[..worker.len().min(8)]);

        let (mut classes, mut uncached, mut savers) = (Classes::new(), Vec::new(), Vec::new());
        for node in request.graph.nodes() {
            classes.insert(node.id.clone(), node.class_type.clone());
            let prefix = node.inputs.get(PREFIX_INPUT);
            if let Some(prefix) =
                prefix.and_then(|it| serde_json::from_str::<String>(it.get()).ok())
            {
                let refusal = |why| refused(format!("{}: {why}", node_name(&node.id, &classes)));
                check_prefix(&prefix).map_err(refusal)?;
                savers.push(node.id.clone());
            }
            if prefix.is_some()
                || writers.contains(&node.class_type)
                || last_nodes.contains(&node.id)
            {
                uncached.push(node.id.clone());
            }
        }

        request.graph.replace_strings(|_, text| {
            Some(format!("{}/{}", folder(worker), InputName::parse(text)?.file_name()))
        });
        for node in uncached {
            request.graph.inputs_mut(&node).expect("it is a node").insert(UNIQUE_INPUT, raw(&id));
        }
        if shares_directory {
            request = with_suffix(request, &suffix)?;
        }
        if let Some(key) = paid_key {
            request.extra_data.insert(PAID_KEY, raw(&key));
        }

        if let Some(targets) = &request.partial_execution_targets {
            let targets = BTreeSet::from_iter(targets);
            savers.retain(|node| targets.contains(node));
        }
        let client_id = format!("{}{id}", client_prefix(worker));
        // Without a `client_id`, the history can lack the outputs of cached nodes.
        request.client_id = Some(client_id.clone());
        request.prompt_id = Some(id.clone());
        let (body, made) = (request.to_bytes(), SystemTime::now());
        Ok(Prompt { id, client_id, body, inputs, classes, savers, last_nodes, made, suffix })
    }
}

/// Adds a suffix to each `filename_prefix`. For one that is a link, a built-in node does that.
fn with_suffix(mut request: Request, suffix: &str) -> Result<Request, WorkError> {
    let prefixes = request.graph.nodes().iter().filter_map(|node| {
        let prefix: Value = serde_json::from_str(node.inputs.get(PREFIX_INPUT)?.get()).ok()?;
        Some((node.id.clone(), prefix))
    });

    let mut added = Vec::new();
    for (node, prefix) in Vec::from_iter(prefixes) {
        let prefix = match prefix {
            Value::String(prefix) => json!(prefix + suffix),
            link @ Value::Array(_) => {
                let id = format!("{}{suffix}", added.len());
                let inputs = json!({ "string_a": link, "string_b": suffix, "delimiter": "" });
                let joiner = json!({ "class_type": "StringConcatenate", "inputs": inputs });
                added.push((id.clone(), raw(&joiner)));
                json!([id, 0])
            }
            other => other,
        };
        request.graph.inputs_mut(&node).expect("it is a node").insert(PREFIX_INPUT, raw(&prefix));
    }

    if !added.is_empty() {
        let mut nodes: Object = serde_json::from_str(raw(&request.graph).get()).map_err(refused)?;
        nodes.0.extend(added);
        request.graph = Request::parse(raw(&nodes).get().as_bytes()).map_err(refused)?.graph;
    }
    Ok(request)
}

/// Returns a version 4 UUID, in the only form that the server accepts.
pub(super) fn random_id() -> String {
    let hex = format!("{:032x}", rand::random::<u128>());
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

/// Whether a name has the form that [`random_id`] returns.
pub(super) fn is_id(name: &str) -> bool {
    let is_hex = |part: &str| part.bytes().all(|it| it.is_ascii_hexdigit());
    name.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && name.split('-').all(is_hex)
}

/// Returns the subfolder of a worker's inputs.
pub(super) fn folder(id: &str) -> String {
    format!("{FOLDER}/{id}")
}

/// Returns the start of the `client_id` of one worker's prompts.
pub(super) fn client_prefix(worker: &str) -> String {
    format!("{CLIENT_PREFIX}{worker}-")
}

fn check_prefix(prefix: &str) -> Result<(), String> {
    let has_drive = matches!(prefix.as_bytes(), [_, b':', b'/' | b'\\', ..]);
    // `/view` also refuses a name that only contains the two dots.
    if prefix.contains("..") || prefix.starts_with(['/', '\\']) || has_drive {
        let prefix = quoted(prefix);
        return Err(format!(
            "{PREFIX_INPUT} {prefix} is absolute or contains \"..\"; use a name such as \
             \"portraits/a\""
        ));
    }
    Ok(())
}
