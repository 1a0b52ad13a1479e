//! Accessors of a job that all HTTP APIs share.

use atelier_proto::client::v1 as wire;
use serde_json::{Value, json};

/// Warnings of one response.
const WARNINGS_MAX: usize = 64;

/// The word for a phase.
pub fn phase_name(phase: wire::Phase) -> &'static str {
    match phase {
        wire::Phase::Unspecified => "unknown",
        wire::Phase::Queued => "queued",
        wire::Phase::Leased => "running",
        wire::Phase::Succeeded => "succeeded",
        wire::Phase::Failed => "failed",
        wire::Phase::Cancelled => "cancelled",
    }
}

/// Parses a phase. `leased`, its name in gRPC, is accepted for `running`.
pub fn phase_of(name: &str) -> Option<wire::Phase> {
    use wire::Phase::{Cancelled, Failed, Leased, Queued, Succeeded};
    let name = if name == "leased" { "running" } else { name };
    [Queued, Leased, Succeeded, Failed, Cancelled].into_iter().find(|p| phase_name(*p) == name)
}

pub fn is_terminal(phase: wire::Phase) -> bool {
    matches!(phase, wire::Phase::Succeeded | wire::Phase::Failed | wire::Phase::Cancelled)
}

pub fn picture_of(job: &wire::Job) -> wire::TextToImage {
    match &job.parameters {
        Some(wire::job::Parameters::TextToImage(asked)) => asked.clone(),
        None => wire::TextToImage::default(),
    }
}

/// Returns the first distinct warnings of a response that no job bounds, and counts the others.
pub fn first_warnings(warnings: impl IntoIterator<Item = wire::Warning>) -> Vec<wire::Warning> {
    let (mut first, mut omitted) = (Vec::new(), 0_usize);
    for warning in warnings {
        match first.contains(&warning) {
            true => {}
            false if first.len() < WARNINGS_MAX => first.push(warning),
            false => omitted += 1,
        }
    }
    first.extend((omitted > 0).then(|| wire::Warning {
        code: "warnings_omitted".to_owned(),
        field: String::new(),
        message: format!("{omitted} more warnings were omitted"),
    }));
    first
}

/// Returns warnings as a JSON array.
pub fn warnings_json(warnings: &[wire::Warning]) -> Value {
    let one =
        |it: &wire::Warning| json!({ "code": it.code, "field": it.field, "message": it.message });
    warnings.iter().map(one).collect()
}
