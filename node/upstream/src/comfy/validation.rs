//! Decides from the response to `POST /prompt` whether this server can run a workflow.
//!
//! Status 200 only says that one output is valid. The server skips the others, and reports success.

use super::excerpt::{excerpt, node_name, quoted};
use super::prompt::Classes;
use super::{failed, refused};
use atelier_engine::port::WorkError;
use atelier_state::Warning;
use atelier_workflow::catalog::Offer;
use atelier_workflow::json::{check_size, without_non_finite};
use reqwest::StatusCode;
use serde_json::Value;
use std::collections::BTreeSet;

/// Values of a response.
const VALUES_MAX: usize = 1_000_000;
/// Problems that an error lists.
const LISTED_MAX: usize = 4;
const INSTALL: &str = "install what is missing on a server of the pool, or correct the workflow";
const UPLOAD: &str = "if it is an input file, upload it with --input, or put the name that the \
                      upload returned into the graph; otherwise";

/// One error of a node. Those that another server may not have come first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    /// The node's own check failed, which usually means that an input file is missing.
    Rejected(String),
    Missing(String),
    Invalid(String),
}

/// Returns the warnings of a prompt that may run. Even after an error, it may be in the queue.
pub(super) fn judge(
    status: StatusCode,
    body: &[u8],
    classes: &Classes,
) -> Result<Vec<Warning>, WorkError> {
    let reply = parse(body);
    let problems = problems(&reply["node_errors"], classes);
    let listed = list(&problems);
    match status {
        StatusCode::OK | StatusCode::BAD_REQUEST
            if matches!(problems.first(), Some(Problem::Rejected(_))) =>
        {
            Err(WorkError::declined(format!("{listed}; {UPLOAD} {INSTALL}")))
        }
        StatusCode::OK | StatusCode::BAD_REQUEST
            if matches!(problems.first(), Some(Problem::Missing(_))) =>
        {
            Err(WorkError::declined(format!("{listed}; {INSTALL}")))
        }
        StatusCode::OK if reply["node_errors"].is_object() => {
            Ok(Vec::from_iter((!problems.is_empty()).then(|| outputs_skipped(&listed))))
        }
        StatusCode::BAD_REQUEST if !problems.is_empty() => {
            Err(refused(format!("ComfyUI refused the workflow: {listed}")))
        }
        StatusCode::BAD_REQUEST => Err(refusal(&reply["error"], classes)),
        StatusCode::PAYLOAD_TOO_LARGE => Err(too_large("the workflow")),
        _ => Err(failed(format!(
            "ComfyUI could not validate the workflow (status {}); see its log",
            status.as_u16()
        ))),
    }
}

/// Lists the values that the server did not find among the choices of their inputs.
pub(super) fn missing_choices(body: &[u8], classes: &Classes) -> Vec<Offer> {
    let mut missing = Vec::new();
    for (id, node) in parse(body)["node_errors"].as_object().into_iter().flatten() {
        let class = classes.get(id).map_or("", String::as_str);
        let errors = node["errors"].as_array().into_iter().flatten();
        for error in errors.filter(|error| error["type"] == "value_not_in_list") {
            let about = &error["extra_info"];
            let input = about["input_name"].as_str().unwrap_or_default();
            missing.push(Offer::of(class, input, &about["received_value"]));
        }
    }
    missing
}

fn parse(body: &[u8]) -> Value {
    let reply = check_size(body, VALUES_MAX).ok();
    let reply = reply.and_then(|()| serde_json::from_slice(&without_non_finite(body)).ok());
    reply.unwrap_or_default()
}

pub(super) fn outputs_skipped(reason: &str) -> Warning {
    Warning {
        code: "outputs_skipped".to_owned(),
        field: "workflow".to_owned(),
        message: format!("some outputs were skipped: {reason}"),
    }
}

pub(super) fn too_large(what: &str) -> WorkError {
    WorkError::declined(format!("{what} is too large for ComfyUI; raise its --max-upload-size"))
}

/// Converts an error that is about the whole prompt.
fn refusal(error: &Value, classes: &Classes) -> WorkError {
    let text = |key: &str| error[key].as_str().unwrap_or_default();
    // Both types also stand for a node without a class, which no stored graph has.
    let unknown = match text("type") {
        "missing_node_type" if error["extra_info"]["class_type"].is_string() => {
            error["extra_info"]["node_id"].as_str()
        }
        // 0.3.64 has the node's id only in the details, as `'#ID'`.
        "invalid_prompt" => text("details").split_once("'#").and_then(|it| it.1.strip_suffix('\'')),
        _ => None,
    };
    match unknown {
        Some(id) => {
            let node = node_name(id, classes);
            WorkError::declined(format!("{node}: its class is not installed; {INSTALL}"))
        }
        None if error.is_null() => refused("ComfyUI refused the workflow; see its log"),
        None => refused(format!("ComfyUI refused the workflow: {}", describe(error))),
    }
}

fn problems(node_errors: &Value, classes: &Classes) -> BTreeSet<Problem> {
    let mut problems = BTreeSet::new();
    for (id, node) in node_errors.as_object().into_iter().flatten() {
        let name = node_name(id, classes);
        for error in node["errors"].as_array().into_iter().flatten() {
            let about = &error["extra_info"];
            problems.insert(match error["type"].as_str().unwrap_or_default() {
                // Its details list the server's files.
                "value_not_in_list" => {
                    let input = excerpt(about["input_name"].as_str().unwrap_or_default());
                    let value = &about["received_value"];
                    let value = value.as_str().map_or_else(|| excerpt(&value.to_string()), quoted);
                    Problem::Missing(format!("{name}: {input} {value} is not available"))
                }
                "custom_validation_failed" => {
                    let details = excerpt(error["details"].as_str().unwrap_or_default());
                    Problem::Rejected(format!("{name}: {details}"))
                }
                _ => Problem::Invalid(format!("{name}: {}", describe(error))),
            });
        }
    }
    problems
}

fn describe(error: &Value) -> String {
    let parts = ["message", "details"].map(|key| error[key].as_str().unwrap_or_default());
    excerpt(parts.join(": ").trim_end_matches([':', ' ']))
}

fn list(problems: &BTreeSet<Problem>) -> String {
    let texts = problems.iter().map(|problem| match problem {
        Problem::Rejected(text) | Problem::Missing(text) | Problem::Invalid(text) => text.as_str(),
    });
    let listed = texts.take(LISTED_MAX).collect::<Vec<_>>().join("; ");
    match problems.len().saturating_sub(LISTED_MAX) {
        0 => listed,
        more => format!("{listed}; and {more} more"),
    }
}
