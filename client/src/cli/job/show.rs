//! Prints the details of one job.

use atelier_client::Job;

use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::dash;

pub(super) fn show(context: &Context, job: &Job) -> Result<Exit, Failure> {
    if context.output.is_json() {
        context.output.document(&Document::from(Body::Job { job: job.into() }))?;
        return Ok(Exit::Ok);
    }
    let mut rows = vec![
        ("job", job.job.to_string()),
        ("phase", job.phase.to_string()),
        ("position", dash(job.position)),
        ("node", dash(job.node)),
        ("tenant", job.tenant.clone()),
        ("priority", job.priority.to_string()),
        ("submitted", context.output.moment(job.submitted_ms)),
        ("finished", dash(job.finished_ms.map(|ms| context.output.moment(ms)))),
        ("leases", job.leases.to_string()),
        ("failed attempts", job.attempts.to_string()),
        ("error", dash((!job.error.is_empty()).then_some(&job.error))),
    ];
    let moment = |ms: u64| context.output.moment(ms);
    rows.extend((!job.model.is_empty()).then(|| ("model", job.model.clone())));
    rows.extend(job.retry_at_ms.map(|ms| ("retry at", moment(ms))));
    rows.extend(job.deadline_ms.map(|ms| ("deadline", moment(ms))));
    rows.extend(job.max_runtime_s.map(|s| ("max runtime", format!("{s} s"))));
    rows.extend(job.retry_of.map(|job| ("retry of", job.to_string())));
    for attempt in &job.failed_attempts {
        let when = attempt.failed_ms.map(moment);
        let text = format!("node {}, {}: {}", dash(attempt.node), dash(when), attempt.error);
        rows.push(("failed attempt", text));
    }
    if let Some(parameters) = &job.parameters {
        let or_model = |value: u32| dash((value > 0).then_some(value));
        rows.push(("prompt", parameters.prompt.clone()));
        rows.push(("width", or_model(parameters.width)));
        rows.push(("height", or_model(parameters.height)));
        rows.push(("steps", or_model(parameters.steps)));
        rows.push(("seed", parameters.seed.to_string()));
        rows.push(("images", parameters.images.to_string()));
    }
    for artifact in &job.artifacts {
        let text =
            format!("{} ({}, {} bytes)", artifact.digest, artifact.media_type, artifact.bytes);
        rows.push(("artifact", text));
    }
    let rows: Vec<_> = rows.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    context.output.table(&["field", "value"], &rows)?;
    Ok(Exit::Ok)
}
