//! Turns a stored request into the body of `POST /prompt`.
//!
//! The server caches a node's result by its inputs, and that result names files:
//!
//! 1. A job saves `a_00001_.png`, which is then deleted.
//! 2. Another job saves its image under that name.
//! 3. The first job's graph is sent again, and succeeds with the cached name.
//!
//! So each node that writes files gets an input that differs for each prompt. The nodes before it
//! stay cached.

use super::excerpt::{node_name, quoted};
use super::refused;
use atelier_engine::port::WorkError;
use atelier_workflow::json::raw;
use atelier_workflow::{InputName, Request};
use std::collections::{BTreeMap, BTreeSet};

/// Holds Atelier's folders, in each of the server's `input`, `output` and `temp`.
pub(super) const FOLDER: &str = "atelier";
/// Begins the `client_id` of every worker's prompts.
pub(super) const CLIENT_PREFIX: &str = "atelier-";
const PREFIX_INPUT: &str = "filename_prefix";
/// An input that no class declares. The server passes it to no node, but its cache compares it.
const UNIQUE_INPUT: &str = "atelier_prompt";

/// The class of each node, by its id.
pub(super) type Classes = BTreeMap<String, String>;

/// One prompt. Its ids are never used again, because the server does not deduplicate them.
#[derive(Debug)]
pub(super) struct Prompt {
    /// Also names the folder of its outputs.
    pub(super) id: String,
    pub(super) client_id: String,
    pub(super) body: Vec<u8>,
    /// The files that must be uploaded to the worker's folder.
    pub(super) inputs: BTreeSet<InputName>,
    pub(super) classes: Classes,
    /// The nodes that are to run with a `filename_prefix`, and so write to the prompt's folder.
    pub(super) savers: Vec<String>,
}

impl Prompt {
    /// Makes a prompt of a `worker`, for a server on which the classes `writers` write files.
    pub(super) fn new(
        stored: &[u8],
        worker: &str,
        writers: &BTreeSet<String>,
    ) -> Result<Prompt, WorkError> {
        let mut request = Request::parse(stored).map_err(refused)?;
        let (id, inputs) = (random_id(), request.graph.input_files());
        let (mut classes, mut changes, mut savers) = (Classes::new(), Vec::new(), Vec::new());
        for node in request.graph.nodes() {
            classes.insert(node.id.clone(), node.class_type.clone());
            let prefix = node.inputs.get(PREFIX_INPUT);
            if let Some(prefix) = prefix.and_then(|it| serde_json::from_str(it.get()).ok()) {
                let refusal = |why| refused(format!("{}: {why}", node_name(&node.id, &classes)));
                let prefix = prefix_in(&folder(&id), prefix).map_err(refusal)?;
                changes.push((node.id.clone(), PREFIX_INPUT, prefix));
                savers.push(node.id.clone());
            } else if writers.contains(&node.class_type) {
                changes.push((node.id.clone(), UNIQUE_INPUT, id.clone()));
            }
        }
        request.graph.replace_strings(|_, text| {
            Some(format!("{}/{}", folder(worker), InputName::parse(text)?.file_name()))
        });
        for (node, input, value) in changes {
            request.graph.inputs_mut(&node).expect("it is a node").insert(input, raw(&value));
        }
        if let Some(targets) = &request.partial_execution_targets {
            let targets = BTreeSet::from_iter(targets);
            savers.retain(|node| targets.contains(node));
        }
        let client_id = format!("{}{id}", client_prefix(worker));
        // Without a `client_id`, the history can lack the outputs of cached nodes.
        request.client_id = Some(client_id.clone());
        request.prompt_id = Some(id.clone());
        Ok(Prompt { id, client_id, body: request.to_bytes(), inputs, classes, savers })
    }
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

/// Returns the subfolder of a worker's inputs, or of a prompt's outputs.
pub(super) fn folder(id: &str) -> String {
    format!("{FOLDER}/{id}")
}

/// Returns the start of the `client_id` of one worker's prompts.
pub(super) fn client_prefix(worker: &str) -> String {
    format!("{CLIENT_PREFIX}{worker}-")
}

/// Removes a prompt's folder from the start of a path, which a server on Windows writes with `\`.
pub(super) fn without_folder(path: &str, id: &str) -> String {
    let path = path.replace('\\', "/");
    let rest = path.strip_prefix(&folder(id)).map(|rest| rest.trim_start_matches('/'));
    rest.unwrap_or(&path).to_owned()
}

fn prefix_in(folder: &str, prefix: String) -> Result<String, String> {
    let has_drive = matches!(prefix.as_bytes(), [_, b':', b'/' | b'\\', ..]);
    // `/view` also refuses a name that only contains the two dots.
    if prefix.contains("..") || prefix.starts_with(['/', '\\']) || has_drive {
        let prefix = quoted(&prefix);
        return Err(format!(
            "{PREFIX_INPUT} {prefix} is absolute or contains \"..\"; use a name such as \
             \"portraits/a\""
        ));
    }
    // The server would take the folder's own name for the prefix.
    let is_empty = prefix.split(['/', '\\']).all(|part| ["", "."].contains(&part));
    Ok(format!("{folder}/{}", if is_empty { "ComfyUI" } else { prefix.as_str() }))
}
