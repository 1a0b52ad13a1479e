//! Writes prompts and their events as ComfyUI does.

use atelier_api::comfy::{Ended, History, Outcome, Prompt, Queue};
use atelier_workflow::json::{Object, raw};
use serde_json::value::RawValue;
use serde_json::{Value, json};

type Json = Box<RawValue>;

pub(super) fn remaining(count: usize) -> Value {
    json!({ "exec_info": { "queue_remaining": count } })
}

pub(super) fn queue(queue: &Queue) -> Object<Vec<Json>> {
    let items = |prompts: &[Prompt]| Vec::from_iter(prompts.iter().map(|it| item(it, &[])));
    object([("queue_running", items(&queue.running)), ("queue_pending", items(&queue.pending))])
}

pub(super) fn history(history: &History) -> Object {
    history.entries.iter().map(|ended| (ended.prompt.id.clone(), raw(&entry(ended)))).collect()
}

/// Returns `[number, prompt_id, graph, extra_data, output_ids]`.
fn item(prompt: &Prompt, outputs: &[&str]) -> Json {
    let Some(submitted) = &prompt.submitted else {
        return raw(&(prompt.number, &prompt.id, json!({}), json!({}), outputs));
    };
    let mut extra_data = submitted.extra_data().clone();
    if !submitted.client_id.is_empty() {
        extra_data.insert("client_id", raw(&submitted.client_id));
    }
    extra_data.insert("create_time", raw(&submitted.at_ms));
    raw(&(prompt.number, &prompt.id, submitted.graph(), extra_data, outputs))
}

pub(super) fn entry(ended: &Ended) -> Object {
    let none = Object::default();
    let (outputs, has_succeeded) = match &ended.outcome {
        Outcome::Succeeded(outputs) => (&**outputs, true),
        _ => (&none, false),
    };
    let nodes = Vec::from_iter(outputs.0.iter().map(|(node, _)| &**node));
    let [start, cached] = start(&ended.prompt.id, ended.submitted_ms);
    let status = json!({
        "status_str": if has_succeeded { "success" } else { "error" },
        "completed": has_succeeded,
        "messages": [start, cached, verdict(ended)],
    });
    let meta = |node: &&str| {
        let names = json!({
            "node_id": node, "display_node": node, "parent_node": null, "real_node_id": node,
        });
        ((*node).to_owned(), raw(&names))
    };
    object([
        ("prompt", item(&ended.prompt, &nodes)),
        ("outputs", raw(outputs)),
        ("status", raw(&status)),
        ("meta", raw(&Object::from_iter(nodes.iter().map(meta)))),
    ])
}

/// Returns the type and the data of a prompt's first events.
pub(super) fn start(id: &str, at_ms: u64) -> [(&'static str, Value); 2] {
    [
        ("execution_start", json!({ "prompt_id": id, "timestamp": at_ms })),
        ("execution_cached", json!({ "nodes": [], "prompt_id": id, "timestamp": at_ms })),
    ]
}

/// Returns the type and the data of the event that says how a prompt has ended. A job's error is
/// one text, which names the node if there is one.
pub(super) fn verdict(ended: &Ended) -> (&'static str, Value) {
    let (id, at_ms) = (&ended.prompt.id, ended.finished_ms);
    let (kind, exception, message) = match &ended.outcome {
        Outcome::Failed(cause) => ("execution_error", "JobFailed", cause),
        Outcome::Cancelled(reason) => ("execution_interrupted", "JobCancelled", reason),
        _ => return ("execution_success", json!({ "prompt_id": id, "timestamp": at_ms })),
    };
    let data = json!({
        "prompt_id": id, "timestamp": at_ms, "node_id": "", "node_type": "workflow", "executed": [],
        "exception_type": exception, "exception_message": message, "traceback": [],
        "current_inputs": {}, "current_outputs": [],
    });
    (kind, data)
}

/// Returns the data of `executed`.
pub(super) fn executed(id: &str, node: &str, output: &RawValue) -> Json {
    let fields = [("node", raw(node)), ("display_node", raw(node)), ("prompt_id", raw(id))];
    let mut data = object(fields);
    data.insert("output", output.to_owned());
    raw(&data)
}

/// Returns the data of `progress_state`, from which the editor shows the running node.
pub(super) fn progress_state(id: &str, node: &str, value: u32, max: u32) -> Value {
    let state = json!({
        "value": value, "max": max, "state": "running", "node_id": node, "prompt_id": id,
        "display_node_id": node, "parent_node_id": null, "real_node_id": node,
    });
    json!({ "prompt_id": id, "nodes": { node: state } })
}

/// Returns `/features`.
pub(super) fn features() -> Value {
    json!({ "supports_preview_metadata": true, "max_upload_size": crate::request::PICTURE_BODY_BYTES_MAX })
}

/// Returns a socket's text message.
pub(super) fn event(kind: &str, data: &RawValue) -> String {
    format!("{{\"type\":\"{kind}\",\"data\":{}}}", data.get())
}

pub(super) fn object<T, const N: usize>(fields: [(&str, T); N]) -> Object<T> {
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
