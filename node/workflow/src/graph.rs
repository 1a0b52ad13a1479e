//! A graph in ComfyUI's API format: nodes by id, each with a class and inputs.

use crate::error::{WorkflowError, excerpt, within};
use crate::input_name::InputName;
use crate::json::{Object, raw};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// Nodes of a graph.
pub const NODES_MAX: usize = 4_096;
/// Uploaded files that a graph may name.
pub const INPUT_FILES_MAX: usize = 64;
/// Inputs and other fields of all nodes together.
const FIELDS_MAX: usize = 65_536;
/// Bytes of a node's id.
const ID_BYTES_MAX: usize = 128;
/// Bytes of a node's class.
const CLASS_BYTES_MAX: usize = 256;
/// Bytes of [`Graph::summary`].
const SUMMARY_BYTES_MAX: usize = 512;

/// The extensions of model files.
const MODEL_EXTENSIONS: [&str; 8] =
    ["safetensors", "sft", "ckpt", "gguf", "pt", "pth", "bin", "onnx"];

/// A graph without cycles, within the limits.
#[derive(Clone, Debug)]
pub struct Graph {
    nodes: Vec<Node>,
}

/// One node of a [`Graph`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Node {
    /// Its key in the graph.
    #[serde(skip)]
    pub id: String,
    /// Values, and links as `[id, output]`.
    pub inputs: Object,
    /// The name of its class.
    pub class_type: String,
    /// Its other fields, such as `_meta`.
    #[serde(flatten)]
    pub rest: Object,
}

impl Graph {
    pub(crate) fn read(nodes: Object) -> Result<Graph, WorkflowError> {
        if nodes.get("nodes").is_some_and(|it| it.get().starts_with('[')) {
            return Err(WorkflowError::EditorFormat);
        }
        if nodes.0.is_empty() {
            return Err(WorkflowError::Empty);
        }
        within(nodes.0.len(), NODES_MAX, "nodes")?;
        let (mut graph, mut fields) = (Graph { nodes: Vec::new() }, 0);
        for (id, text) in nodes.0 {
            let node = Node::read(&id, &text);
            let node = node.map_err(|cause| WorkflowError::Node(excerpt(&id), excerpt(&cause)))?;
            fields += node.inputs.0.len() + node.rest.0.len();
            within(fields, FIELDS_MAX, "inputs")?;
            graph.nodes.push(node);
        }
        within(graph.input_files().len(), INPUT_FILES_MAX, "input files")?;
        graph.check_cycles()?;
        Ok(graph)
    }

    /// Returns its nodes in their written order.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the inputs of a node, to be changed.
    pub fn inputs_mut(&mut self, id: &str) -> Option<&mut Object> {
        self.nodes.iter_mut().find(|node| node.id == id).map(|node| &mut node.inputs)
    }

    /// Returns the uploaded files that its inputs name.
    pub fn input_files(&self) -> BTreeSet<InputName> {
        let strings = self.nodes.iter().flat_map(Node::strings);
        strings.filter_map(|(_, text)| InputName::parse(&text)).collect()
    }

    /// Returns a hash of the model files that it names; 0 if there are none. LoRAs are left out,
    /// because they are quick to change.
    pub fn models(&self) -> u64 {
        let strings = self.nodes.iter().flat_map(Node::strings);
        let models = strings.filter(|(input, text)| is_model_file(text) && !input.contains("lora"));
        let models = BTreeSet::from_iter(models.map(|(_, text)| text));
        if models.is_empty() {
            return 0;
        }
        let hash = blake3::hash(Vec::from_iter(models).join("\0").as_bytes());
        u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("it has 32 bytes"))
    }

    /// Returns the ids of the nodes that no other node links to. Only outputs among them run.
    pub fn last_nodes(&self) -> BTreeSet<String> {
        let sources = BTreeSet::from_iter(self.nodes.iter().flat_map(Node::sources));
        self.nodes.iter().map(|node| node.id.clone()).filter(|id| !sources.contains(id)).collect()
    }

    /// Replaces each string input for which `replace`, given its name and value, returns another.
    pub fn replace_strings(&mut self, mut replace: impl FnMut(&str, &str) -> Option<String>) {
        for (name, value) in self.nodes.iter_mut().flat_map(|node| &mut node.inputs.0) {
            if let Some(text) = string(value).and_then(|text| replace(name, &text)) {
                *value = raw(&text);
            }
        }
    }

    /// Returns the start of its likeliest prompt: the longest text that no `negative` input links to.
    pub fn summary(&self) -> String {
        let links = self.nodes.iter().filter_map(|node| node.inputs.get("negative"));
        let negative = BTreeSet::from_iter(links.filter_map(|value| linked_node(value)));
        let nodes = self.nodes.iter().filter(|node| !negative.contains(&node.id));
        let is_prompt = |name: &str| ["text", "prompt", "text_g", "t5xxl"].contains(&name);
        let prompts = nodes.flat_map(Node::strings).filter(|(name, _)| is_prompt(name));
        let mut longest = prompts.map(|(_, text)| text).max_by_key(String::len).unwrap_or_default();
        longest.truncate(longest.floor_char_boundary(SUMMARY_BYTES_MAX));
        longest
    }

    /// Removes nodes whose sources are all removed; what is left depends on a cycle.
    fn check_cycles(&self) -> Result<(), WorkflowError> {
        let positions: BTreeMap<&str, usize> =
            self.nodes.iter().enumerate().map(|(at, node)| (&*node.id, at)).collect();
        let mut waiting = vec![0_usize; self.nodes.len()];
        let mut consumers = vec![Vec::new(); self.nodes.len()];
        for (at, node) in self.nodes.iter().enumerate() {
            for source in node.sources().filter_map(|id| positions.get(&*id)) {
                consumers[*source].push(at);
                waiting[at] += 1;
            }
        }
        let mut ready = Vec::from_iter((0..waiting.len()).filter(|at| waiting[*at] == 0));
        while let Some(at) = ready.pop() {
            for consumer in &consumers[at] {
                waiting[*consumer] -= 1;
                ready.extend((waiting[*consumer] == 0).then_some(*consumer));
            }
        }
        match waiting.iter().position(|count| *count > 0) {
            Some(at) => Err(WorkflowError::Cycle(self.nodes[at].id.clone())),
            None => Ok(()),
        }
    }
}

impl Serialize for Graph {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.nodes.iter().map(|node| (&node.id, node)))
    }
}

impl Node {
    fn read(id: &str, text: &RawValue) -> Result<Node, String> {
        if !(1..=ID_BYTES_MAX).contains(&id.len()) {
            return Err(format!("expected an id of 1 to {ID_BYTES_MAX} bytes"));
        }
        let object = |text: &RawValue| serde_json::from_str::<Object>(text.get());
        let mut rest = object(text).map_err(|error| error.to_string())?;
        let class_type = rest.remove("class_type").and_then(|it| string(&it));
        let class_type = class_type.filter(|it| (1..=CLASS_BYTES_MAX).contains(&it.len())).ok_or(
            "it has no class_type; the ComfyUI that exported it may have lacked a custom node",
        )?;
        let inputs = rest.remove("inputs").map(|it| object(&it)).transpose();
        let inputs = inputs.map_err(|error| format!("inputs: {error}"))?.unwrap_or_default();
        // ComfyUI adds it to the graph in its images, and would take it for the state of its own cache.
        rest.remove("is_changed");
        Ok(Node { id: id.to_owned(), inputs, class_type, rest })
    }

    /// Walks the names and values of its string inputs.
    pub fn strings(&self) -> impl Iterator<Item = (&str, String)> {
        self.inputs.0.iter().filter_map(|(name, value)| Some((&**name, string(value)?)))
    }

    /// Walks the ids of the nodes that its inputs link to.
    pub(crate) fn sources(&self) -> impl Iterator<Item = String> {
        self.inputs.0.iter().filter_map(|(_, value)| linked_node(value))
    }
}

/// Whether a text has the extension of a model's file.
pub fn is_model_file(text: &str) -> bool {
    crate::media::extension_of_name(text).is_some_and(|it| MODEL_EXTENSIONS.contains(&&*it))
}

fn string(value: &RawValue) -> Option<String> {
    value.get().starts_with('"').then(|| serde_json::from_str(value.get()).ok())?
}

pub(crate) fn linked_node(value: &RawValue) -> Option<String> {
    let link = value.get().starts_with('[').then(|| serde_json::from_str(value.get()).ok())?;
    link.map(|(id, _): (String, u64)| id)
}
