//! Prints the details of one job.

use std::time::Duration;

use atelier_client::{ArchiveState, Artifact, Client, Job, JobInfo, LeaseRecord};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::{dash, note, rfc3339};
use crate::cli::output::wording::Wording;

/// How long the cluster may take to confirm that an image is lost.
const LOST_CHECK_MAX: Duration = Duration::from_secs(2);

/// Returns the images of a job that no node has.
pub(super) async fn lost_images<'a>(client: &Client, job: &'a Job) -> Vec<&'a Artifact> {
    let check = |image| async move {
        let is_lost = timeout(LOST_CHECK_MAX, client.is_artifact_lost(image)).await;
        is_lost.unwrap_or(false).then_some(image)
    };
    join_all(job.artifacts.iter().map(check)).await.into_iter().flatten().collect()
}

/// Warns about each lost image of a job.
pub(super) async fn warn_if_lost(client: &Client, job: &Job) {
    for Artifact { digest, .. } in lost_images(client, job).await {
        let id = job.job;
        note(&format!(
            "warning: the image {digest} is lost; regenerate it: atelier job retry {id}"
        ));
    }
}

/// Prints a job as text, with what only `info` has. The archive state is shown only for a kept job.
pub(super) fn table(context: &Context, job: &Job, info: Option<&JobInfo>) -> Result<Exit, Failure> {
    let archive = info.map_or(ArchiveState::NotKept, JobInfo::archive);
    let wording = Wording::stdout();
    let mut rows = vec![
        ("job", job.job.to_string()),
        ("phase", wording.phase(job.phase)),
        ("position", dash(job.position)),
        ("node", dash(job.node)),
        ("tenant", job.tenant.clone()),
        ("priority", job.priority.to_string()),
        ("submitted", context.output.moment(job.submitted_ms)),
        ("finished", dash(job.finished_ms.map(|ms| context.output.moment(ms)))),
        (wording.choose("attempts", "leases"), job.leases.to_string()),
        ("failed attempts", job.attempts.to_string()),
        ("error", dash((!job.error.is_empty()).then_some(&job.error))),
    ];
    rows.extend(info.and_then(JobInfo::waiting_reason).map(|it| ("waiting", it.to_string())));
    let moment = |ms: u64| context.output.moment(ms);
    rows.extend((!job.model.is_empty()).then(|| ("model", job.model.clone())));
    rows.extend(info.and_then(JobInfo::pool).map(|pool| ("pool", pool.to_owned())));
    rows.extend(info.and_then(JobInfo::path).map(|path| ("path", path.to_owned())));
    let is_kept = archive != ArchiveState::NotKept;
    rows.extend(is_kept.then(|| (wording.name("archive"), wording.kept(archive))));
    rows.extend(job.retry_at_ms.map(|ms| ("retry at", moment(ms))));
    rows.extend(job.deadline_ms.map(|ms| ("deadline", moment(ms))));
    rows.extend(job.max_runtime_s.map(|s| ("max runtime", format!("{s} s"))));
    rows.extend(job.retry_of.map(|job| ("retry of", job.to_string())));
    if let Some(webhook) = info.and_then(JobInfo::webhook) {
        rows.extend([("webhook", webhook.url), ("webhook state", webhook.state.to_string())]);
        rows.extend(webhook.error.map(|error| ("webhook error", error)));
    }
    let leases = info.into_iter().flat_map(JobInfo::lease_history);
    rows.extend(leases.map(|lease| (wording.choose("attempt", "lease"), describe_lease(&lease))));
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
        let loras = parameters.loras.iter();
        rows.extend(loras.map(|lora| ("lora", format!("{}:{}", lora.name, lora.weight))));
    }
    if let Some(workflow) = info.and_then(JobInfo::workflow) {
        let nodes = wording.count(workflow.nodes, "node", "nodes");
        rows.push(("workflow", format!("{} ({nodes})", workflow.request)));
        rows.push(("prompt", dash(Some(workflow.summary).filter(|text| !text.is_empty()))));
        rows.extend(workflow.inputs.into_iter().map(|name| ("input", name)));
    }
    rows.extend(info.into_iter().flat_map(JobInfo::options));
    rows.extend(info.and_then(JobInfo::control_image).map(|it| ("control_image", it.to_owned())));
    let warnings = info.into_iter().flat_map(JobInfo::warnings);
    rows.extend(warnings.map(|warning| ("warning", warning.to_string())));
    for artifact in &job.artifacts {
        let text =
            format!("{} ({}, {} bytes)", artifact.digest, artifact.media_type, artifact.bytes);
        rows.push(("artifact", text));
    }
    rows.extend(info.into_iter().flat_map(JobInfo::objects).map(|name| ("object", name.clone())));
    let rows: Vec<_> = rows.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    context.output.table(&["field", "value"], &rows)?;
    Ok(Exit::Ok)
}

fn describe_lease(lease: &LeaseRecord) -> String {
    let moment = |ms: Option<u64>| dash(ms.map(rfc3339));
    let mut text = format!("{}: node {}, {}", lease.number, lease.node, moment(lease.started_ms));
    text += &match &lease.cause {
        Some(cause) => format!(" to {}, {cause}", moment(lease.ended_ms)),
        None => ", running".to_owned(),
    };

    match (lease.resumed_image, lease.resumed_step) {
        (0, 0) => text,
        (0, step) => format!("{text}, resumed after step {step}"),
        (image, step) => format!("{text}, resumed after step {step} of image {}", image + 1),
    }
}
