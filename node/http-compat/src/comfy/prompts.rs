//! `/prompt`, `/queue`, `/history` and `/interrupt`.
//!
//! Bodies are JSON whatever their `Content-Type`: comfy-cli and SillyTavern send other types.

use super::{Answer, Place, any_object, invalid, render};
use crate::error::Problem;
use crate::fields::Fields;
use crate::headers::{put, tell_replayed};
use crate::query::Query;
use crate::request::{BODY_BYTES_MAX, HttpRequest};
use crate::routes::{Route, get, post};
use crate::schema::{Schema, array, at_least, boolean, integer, object, record, string};
use crate::{HttpState, ok};
use atelier_api::comfy::{Chosen, HistoryPage};
use atelier_api::{KeyOrigin, beside};
use atelier_workflow::REQUEST_BYTES_MAX;
use atelier_workflow::validation::Verdict;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};

pub(super) fn routes() -> Vec<Route> {
    let done = |route: Route| route.response("2XX", "Success, without a body", None);
    vec![
        post("/prompt", submit)
            .named("comfySubmit", "Submits a workflow in ComfyUI's API format")
            .submits_job()
            .body(any_object)
            .returns(accepted_schema),
        get("/prompt", count)
            .named("comfyCount", "Counts the tenant's unfinished prompts")
            .returns(any_object),
        get("/queue", queue)
            .named("comfyQueue", "Lists the tenant's unfinished prompts")
            .returns(any_object),
        done(post("/queue", dequeue))
            .named("comfyDequeue", "Cancels waiting prompts of the client")
            .body(chosen_schema),
        get("/history", history)
            .named("comfyHistory", "Lists the tenant's newest finished prompts")
            .query("max_items", at_least(0).about("64 by default; at most 1,024 are returned"))
            .query("offset", string().about("Counts from the oldest prompt; -1 is the default"))
            .query("prompt_id", string().about("Returns only this prompt"))
            .returns(any_object),
        get("/history/{prompt_id}", history)
            .named("comfyHistoryEntry", "Returns a prompt's outputs, or {} until it has ended")
            .returns(any_object),
        done(post("/history", delete))
            .named("comfyDeleteHistory", "Deletes finished prompts of the client, with their files")
            .body(chosen_schema),
        done(post("/interrupt", interrupt))
            .named("comfyInterrupt", "Cancels a prompt of the client, or its oldest that runs")
            .body(|| object([("prompt_id", string())])),
        done(post("/free", free))
            .named("comfyFree", "Does nothing, because the servers are shared"),
    ]
}

fn accepted_schema() -> Schema {
    record([("prompt_id", string()), ("number", integer()), ("node_errors", any_object())])
        .named("ComfyAccepted")
}

fn chosen_schema() -> Schema {
    object([("clear", boolean()), ("delete", array(string()))]).named("ComfyChosenPrompts")
}

async fn submit(State(http): State<HttpState>, place: Place, request: Request) -> Answer {
    let (call, body) = HttpRequest::read_without_images(&http, request, REQUEST_BYTES_MAX).await?;
    let (context, key) = (call.context(), http.stored_key(&call, "", call.key(&body)?));
    let request = http.gateway.pools.read_workflow(&context, body).await?;
    let Verdict { error, node_errors, .. } =
        http.gateway.comfy.validate_prompt(&context, &place.pool, &key, &request).await?;
    if let Some(error) = error {
        let mut response = ok(&json!({ "error": error, "node_errors": node_errors }));
        *response.status_mut() = StatusCode::BAD_REQUEST;
        return Ok(response);
    }

    let origin = if request.prompt_id.is_some() { KeyOrigin::Client } else { call.key_origin() };
    let mut claim = http.gateway.jobs.claim(key, origin, false);
    claim.set_caller(&context, "");
    let (reply, prompt) = loop {
        let (key, request) = (claim.key(), request.clone());
        let outcome = http.gateway.comfy.submit_prompt(&context, &place.pool, key, request).await;
        if claim.accepts(outcome.as_ref().map(|(reply, _)| reply)).await {
            break outcome?;
        }
    };
    claim.answered();

    let mut response =
        ok(&json!({ "prompt_id": prompt.id, "number": prompt.number, "node_errors": node_errors }));
    put(response.headers_mut(), "x-job-id", &reply.job_id);
    tell_replayed(&reply, response.headers_mut());
    Ok(response)
}

async fn count(State(http): State<HttpState>, place: Place, call: HttpRequest) -> Answer {
    Ok(ok(&render::remaining(
        http.gateway.comfy.count_prompts(&call.context(), &place.pool).await?,
    )))
}

async fn queue(State(http): State<HttpState>, place: Place, call: HttpRequest) -> Answer {
    let queue = http.gateway.comfy.read_prompt_queue(&call.context(), &place.pool).await?;
    Ok(beside(move || ok(&render::queue(&queue))).await?)
}

async fn history(
    State(http): State<HttpState>,
    place: Place,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let mut page = HistoryPage::default();
    page.prompt_id = place.item.or(query.get("prompt_id").map(str::to_owned));
    page.max_items = query.number("max_items");
    page.offset = query.number("offset");
    if page.offset.is_none() && query.get("offset").is_some_and(|offset| offset != "-1") {
        return Err(invalid("offset", "an integer of at least -1").into());
    }
    let history =
        http.gateway.comfy.read_prompt_history(&call.context(), &place.pool, page).await?;
    Ok(beside(move || ok(&render::history(&history))).await?)
}

async fn dequeue(State(http): State<HttpState>, place: Place, request: Request) -> Answer {
    let (call, body) = read_object(&http, request).await?;
    http.gateway.comfy.dequeue_prompts(&call.context(), &place.pool, chosen(body)?).await?;
    Ok(Response::default())
}

async fn delete(State(http): State<HttpState>, place: Place, request: Request) -> Answer {
    let (call, body) = read_object(&http, request).await?;
    http.gateway.comfy.delete_prompts(&call.context(), &place.pool, chosen(body)?).await?;
    Ok(Response::default())
}

async fn interrupt(State(http): State<HttpState>, place: Place, request: Request) -> Answer {
    let (call, mut body) = read_object(&http, request).await?;
    let id = match body.take("prompt_id").unwrap_or_default() {
        Value::Null => None,
        Value::String(id) => Some(id).filter(|id| !id.is_empty()),
        _ => return Err(invalid("prompt_id", "a string").into()),
    };
    http.gateway.comfy.interrupt_prompts(&call.context(), &place.pool, id).await?;
    Ok(Response::default())
}

async fn free(State(http): State<HttpState>, request: Request) -> Answer {
    read_object(&http, request).await?;
    Ok(Response::default())
}

/// Reads a JSON object. An empty body counts as one.
pub(super) async fn read_object(
    http: &HttpState,
    request: Request,
) -> Result<(HttpRequest, Fields), Problem> {
    let (call, body) = HttpRequest::read_without_images(http, request, BODY_BYTES_MAX).await?;
    Ok((call, Fields::read(&body)?))
}

fn chosen(mut body: Fields) -> Result<Chosen, Problem> {
    let mut field = |name: &str| body.take(name).unwrap_or_default();
    let clear: Option<bool> =
        serde_json::from_value(field("clear")).map_err(|_| invalid("clear", "true or false"))?;
    let ids: Option<Vec<String>> = serde_json::from_value(field("delete"))
        .map_err(|_| invalid("delete", "a list of prompt ids"))?;
    Ok(if clear == Some(true) { Chosen::All } else { Chosen::Named(ids.unwrap_or_default()) })
}
