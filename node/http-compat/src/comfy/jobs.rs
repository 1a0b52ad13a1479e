//! `/api/jobs`: the queue and the history as one list, which ComfyUI's editor and its SDK use.

use super::prompts::read_object;
use super::{Answer, Place, any_object, invalid, render};
use crate::error::Problem;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{Route, get, post};
use crate::schema::{array, at_least, choice, object, string};
use crate::{HttpState, messages, ok};
use atelier_api::comfy::{Chosen, Ended, HistoryPage, Outcome, Prompt};
use atelier_api::json;
use atelier_workflow::json::{Object, raw};
use axum::extract::{Request, State};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::cmp::Reverse;

const UNFINISHED: [&str; 2] = ["pending", "in_progress"];
const FINISHED: [&str; 3] = ["completed", "failed", "cancelled"];

/// As many as the manifest of a result may have.
const OUTPUT_VALUES_MAX: usize = 100_000;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/jobs", list)
            .named("comfyJobs", "Lists the tenant's unfinished and 1,024 newest finished prompts")
            .query("status", array(choice(&[&UNFINISHED[..], &FINISHED[..]].concat())))
            .query("sort_by", choice(&["created_at"]))
            .query("sort_order", choice(&["desc", "asc"]))
            .query("workflow_id", string())
            .query("limit", at_least(1))
            .query("offset", at_least(0))
            .returns(any_object),
        get("/jobs/{prompt_id}", show)
            .named("comfyJob", "Returns a prompt, with its outputs once it has ended")
            .returns(any_object),
        post("/jobs/{prompt_id}/cancel", cancel)
            .named("comfyCancelJob", "Cancels a prompt of the client")
            .returns(any_object),
        post("/jobs/cancel", cancel)
            .named("comfyCancelJobs", "Cancels prompts of the client")
            .body(|| object([("job_ids", array(string()))]))
            .returns(any_object),
    ]
}

async fn list(
    State(http): State<HttpState>,
    place: Place,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let (comfy, context) = (&http.gateway.comfy, call.context());
    let wants =
        |status: &str| query.get("status").is_none_or(|it| it.split(',').any(|it| it == status));

    let (offset, limit) = (query.number("offset").unwrap_or(0), query.number::<usize>("limit"));

    // The queue first, because a prompt moves from there to the history.
    let (mut jobs, mut omitted) = (Vec::new(), 0);
    if UNFINISHED.into_iter().any(wants) {
        let page_end = limit.unwrap_or(usize::MAX).saturating_add(offset);
        let queue = comfy.read_prompt_queue_ends(&context, &place.pool, page_end).await?;
        // Only a prompt with its graph has a workflow id.
        if wants("pending") && query.get("workflow_id").is_none() {
            omitted = queue.omitted();
        }
        jobs.extend(queue.unfinished_running().iter().map(|it| summary(it, "in_progress")));
        jobs.extend(queue.pending.iter().map(|it| summary(it, "pending")));
    }
    if FINISHED.into_iter().any(wants) {
        let mut page = HistoryPage::default();
        page.max_items = Some(usize::MAX);
        let history = comfy.read_prompt_history(&context, &place.pool, page).await?;
        jobs.extend(history.entries.iter().map(summary_of_ended));
    }

    // Of a prompt that is in both, its end is kept.
    jobs.reverse();
    jobs.sort_by_key(|job| Reverse(job["priority"].as_u64()));
    jobs.dedup_by_key(|job| job["priority"].as_u64());
    jobs.retain(|job| {
        wants(job["status"].as_str().unwrap_or_default())
            && query.get("workflow_id").is_none_or(|id| job["workflow_id"] == id)
    });
    // `Query` has refused any other value.
    debug_assert!(query.get("sort_by").is_none_or(|field| field == "created_at"));
    if query.get("sort_order") == Some("asc") {
        jobs.reverse();
    }

    let total = jobs.len() + omitted;
    let jobs = Vec::from_iter(jobs.into_iter().skip(offset).take(limit.unwrap_or(usize::MAX)));
    let has_more = offset + jobs.len() < total;
    let pagination =
        json!({ "offset": offset, "limit": limit, "total": total, "has_more": has_more });
    Ok(ok(&json!({ "jobs": jobs, "pagination": pagination })))
}

async fn show(State(http): State<HttpState>, place: Place, call: HttpRequest) -> Answer {
    let (comfy, context, id) =
        (&http.gateway.comfy, call.context(), place.item.unwrap_or_default());
    if let Some((prompt, is_running)) =
        comfy.find_unfinished_prompt(&context, &place.pool, &id).await?
    {
        return Ok(ok(&summary(&prompt, UNFINISHED[usize::from(is_running)])));
    }

    let mut page = HistoryPage::default();
    page.prompt_id = Some(id.clone());
    let history = comfy.read_prompt_history(&context, &place.pool, page).await?;
    let ended = history
        .entries
        .first()
        .ok_or_else(|| Problem::not_found(messages::comfy_job_not_found(id)))?;

    let mut job = json::object(raw(&summary_of_ended(ended)).get()).unwrap_or_default();
    let mut entry = render::entry(ended);
    job.insert("outputs", entry.remove("outputs").unwrap_or_default());
    job.insert("execution_status", entry.remove("status").unwrap_or_default());
    if let Some(submitted) = &ended.prompt.submitted {
        let workflow =
            [("prompt", submitted.graph().to_owned()), ("extra_data", raw(submitted.extra_data()))];
        job.insert("workflow", raw(&render::object(workflow)));
    }
    Ok(ok(&job))
}

async fn cancel(State(http): State<HttpState>, place: Place, request: Request) -> Answer {
    let (call, mut body) = read_object(&http, request).await?;
    let ids = match place.item {
        Some(id) => vec![id],
        None => serde_json::from_value(body.take("job_ids").unwrap_or_default())
            .map_err(|_| invalid("job_ids", "a list of prompt ids"))?,
    };
    let cancelled =
        http.gateway.comfy.cancel_prompts(&call.context(), &place.pool, Chosen::Named(ids)).await?;
    Ok(ok(&json!({ "cancelled": cancelled })))
}

fn summary(prompt: &Prompt, status: &str) -> Value {
    let mut job = json!({
        "id": prompt.id, "status": status, "priority": prompt.number,
        "create_time": prompt.accepted_ms, "outputs_count": 0,
    });
    let editor = prompt.submitted.as_ref().and_then(|it| it.extra_data().get("extra_pnginfo"));
    let field = |object: &RawValue, name| json::object(object.get()).ok()?.remove(name);
    let id = editor.and_then(|editor| field(&field(editor, "workflow")?, "id"));
    if let Some(id) = id.and_then(|id| json::parse::<String>(id.get()).ok()) {
        job["workflow_id"] = id.into();
    }
    job
}

fn summary_of_ended(ended: &Ended) -> Value {
    let (status, files) = match &ended.outcome {
        Outcome::Succeeded(outputs) => ("completed", files_in(outputs)),
        Outcome::Cancelled(_) => ("cancelled", Vec::new()),
        _ => ("failed", Vec::new()),
    };
    let mut job = summary(&ended.prompt, status);
    job["execution_start_time"] = ended.submitted_ms.into();
    job["execution_end_time"] = ended.finished_ms.into();
    job["outputs_count"] = files.len().into();
    if status == "failed" {
        job["execution_error"] = render::verdict(ended).1;
    }
    if let Some(preview) = files.into_iter().min_by_key(|file| file["type"] != "output") {
        job["preview_output"] = preview;
    }
    job
}

/// Lists the files in a prompt's outputs, each with its node and the name of its list.
fn files_in(outputs: &Object) -> Vec<Value> {
    let mut files = Vec::new();
    for (node, output) in &outputs.0 {
        let lists: Object<Value> =
            json::parse_up_to(output.get(), OUTPUT_VALUES_MAX).unwrap_or_default();
        for (name, list) in &lists.0 {
            for file in
                list.as_array().into_iter().flatten().filter(|it| it["filename"].is_string())
            {
                let mut file = file.clone();
                (file["nodeId"], file["mediaType"]) = (node.as_str().into(), name.as_str().into());
                files.push(file);
            }
        }
    }
    files
}
