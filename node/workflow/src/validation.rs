//! Finds the errors in a graph for which ComfyUI would refuse it, from the descriptions of its classes.
//!
//! A custom node may replace the checks of its inputs, which its description does not show. So of
//! such a node, only the names of models are checked. Some built-in extras do that for their choices.
//! Whatever is not found here, a server finds later.

use crate::error::excerpt;
use crate::graph::{Node, is_model_file};
use crate::request::Request;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Nodes whose errors are listed.
const LISTED_MAX: usize = 64;
/// The type of the error for a value that is not among an input's choices.
const NOT_IN_LIST: &str = "value_not_in_list";

/// The type and the message of an input's error.
type Problem = (&'static str, String);

/// What ComfyUI's `POST /prompt` would say about a graph.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Verdict {
    /// Its `error`, if it is refused.
    pub error: Option<Value>,
    /// Its `node_errors`. If it is accepted, the outputs that depend on these nodes are skipped.
    pub node_errors: Map<String, Value>,
}

/// Checks a request. `describe` returns the entry of `/object_info` for a class, and a graph with an
/// unknown class is not judged.
pub fn validate(request: &Request, describe: impl Fn(&str) -> Option<Value>) -> Verdict {
    let nodes = request.graph.nodes();
    let mut classes = BTreeMap::new();
    for class in BTreeSet::from_iter(nodes.iter().map(|node| &*node.class_type)) {
        let Some(description) = describe(class) else { return Verdict::default() };
        classes.insert(class, description);
    }

    let targets = request.partial_execution_targets.as_ref().map(BTreeSet::from_iter);
    let is_output = |node: &&Node| {
        classes[&*node.class_type]["output_node"] == true
            && targets.as_ref().is_none_or(|targets| targets.contains(&node.id))
    };
    let outputs = BTreeSet::from_iter(nodes.iter().filter(is_output).map(|node| &*node.id));
    if outputs.is_empty() {
        let error = error("prompt_no_outputs", "Prompt has no outputs", String::new(), json!({}));
        return Verdict { error: Some(error), ..Verdict::default() };
    }

    let consumers = consumers_of(nodes);
    let (mut node_errors, mut failed, mut details) = (Map::new(), BTreeSet::new(), Vec::new());
    let mut lacks_choice = false;
    let invalid = nodes.iter().map(|node| (node, errors_of(node, &classes[&*node.class_type])));
    for (node, errors) in invalid.filter(|(_, errors)| !errors.is_empty()).take(LISTED_MAX) {
        let dependent = &downstream(&node.id, &consumers) & &outputs;
        if dependent.is_empty() {
            continue;
        }
        lacks_choice |= errors.iter().any(|error| error["type"] == NOT_IN_LIST);
        details.extend(errors.iter().filter_map(|it| Some(it["details"].as_str()?.to_owned())));
        let class = &node.class_type;
        let entry =
            json!({ "errors": errors, "dependent_outputs": dependent, "class_type": class });
        node_errors.insert(node.id.clone(), entry);
        failed.extend(dependent);
    }

    // A worker runs no workflow for which its server lacks a model, even in one branch.
    let error = (failed == outputs || lacks_choice).then(|| {
        let (kind, message) =
            ("prompt_outputs_failed_validation", "Prompt outputs failed validation");
        error(kind, message, details.join("\n"), json!({}))
    });
    Verdict { error, node_errors }
}

fn consumers_of(nodes: &[Node]) -> BTreeMap<String, Vec<&str>> {
    let mut consumers = BTreeMap::<String, Vec<&str>>::new();
    for node in nodes {
        node.sources().for_each(|source| consumers.entry(source).or_default().push(&node.id));
    }
    consumers
}

/// Returns a node and all that depend on it.
fn downstream<'a>(id: &'a str, consumers: &BTreeMap<String, Vec<&'a str>>) -> BTreeSet<&'a str> {
    let (mut found, mut next) = (BTreeSet::new(), vec![id]);
    while let Some(id) = next.pop() {
        if found.insert(id) {
            next.extend(consumers.get(id).into_iter().flatten());
        }
    }
    found
}

fn errors_of(node: &Node, class: &Value) -> Vec<Value> {
    let module = class["python_module"].as_str().unwrap_or_default();
    let is_built_in = module == "nodes" || module.starts_with("comfy_extras.");

    let mut errors = Vec::new();
    for group in ["required", "optional"] {
        for (name, input) in class["input"][group].as_object().into_iter().flatten() {
            let value: Option<Value> =
                node.inputs.get(name).and_then(|it| serde_json::from_str(it.get()).ok());
            // The inputs of these types have other names in a graph.
            let is_dynamic = input[0].as_str().is_some_and(|kind| kind.starts_with("COMFY_"));
            let problem = match &value {
                Some(value) if is_choice(input) => missing_choice(name, value, input, module),
                Some(value) => out_of_range(value, input).filter(|_| is_built_in),
                None if group == "required" && is_built_in && !is_dynamic => {
                    Some(("required_input_missing", "Required input is missing".to_owned()))
                }
                None => None,
            };
            errors.extend(problem.map(|(kind, message)| {
                let value =
                    value.map(|it| it.as_str().map_or(it.clone(), |text| excerpt(text).into()));
                let details = format!("{name} of node {}: {message}", node.id);
                error(
                    kind,
                    &message,
                    details,
                    json!({ "input_name": name, "received_value": value }),
                )
            }));
        }
    }
    errors
}

/// An input is `[TYPE, OPTIONS]`, or `[CHOICES, OPTIONS]`.
fn is_choice(input: &Value) -> bool {
    input[0].is_array() || input[0] == "COMBO"
}

fn missing_choice(name: &str, value: &Value, input: &Value, module: &str) -> Option<Problem> {
    let (choices, text) =
        (input[0].as_array().or(input[1]["options"].as_array())?, value.as_str()?);
    // A node without choices may compute them. Other lists of files may hold uploads.
    let is_model = is_model_file(text) && (!choices.is_empty() || name.ends_with("_name"));
    let is_fixed = module == "nodes" && !choices.is_empty() && !text.contains('.');

    let is_missing = (is_model || is_fixed) && !choices.contains(value);
    is_missing.then(|| (NOT_IN_LIST, format!("no server of the pool has {}", excerpt(text))))
}

fn out_of_range(value: &Value, input: &Value) -> Option<Problem> {
    // ComfyUI converts a number to the input's type first.
    let (number, options) = (value.as_f64()?, &input[1]);
    let number = if input[0] == "INT" { number.trunc() } else { number };
    let (min, max) = (&options["min"], &options["max"]);
    if min.as_f64().is_some_and(|min| number < min) {
        return Some((
            "value_smaller_than_min",
            format!("Value {value} smaller than min of {min}"),
        ));
    }
    let is_large = max.as_f64().is_some_and(|max| number > max);
    is_large.then(|| ("value_bigger_than_max", format!("Value {value} bigger than max of {max}")))
}

fn error(kind: &str, message: &str, details: String, extra_info: Value) -> Value {
    json!({ "type": kind, "message": message, "details": details, "extra_info": extra_info })
}
