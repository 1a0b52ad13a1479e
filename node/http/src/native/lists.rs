//! Requests about many jobs: listing them, listing the kept ones, and deleting.

use super::responses::jobs::{DeletedJobs, Jobs, KeptJobs};
use super::responses::schema_of;
use super::{Answer, invalid, job_id};
use crate::admin::act;
use crate::error::Problem;
use crate::job::phase_of;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{Route, get, post};
use crate::schema::{array, at_least, boolean, choice, range, string};
use crate::{HttpState, ok};
use atelier_api::JobFilter;
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use atelier_proto::client::v1 as wire;
use axum::extract::{Request, State};
use serde_json::Value;

/// Each word is looked for in every prompt.
const WORDS_MAX: usize = 32;

request_bodies! {
    DeleteJobsRequest(strict: true) {
        ids: Value = array(job_id()).with("minItems", 1).with("maxItems", 1_000).required(),
    }
}

pub(super) fn routes() -> Vec<Route> {
    let page = |route: Route| {
        route
            .query("after", string().about("The next cursor of the previous page"))
            .query("tenant", string().about("Only this tenant's jobs"))
            .query("pool", string().about("Only this pool's jobs"))
            .query(
                "search",
                string().about("Only jobs whose prompt or summary has this text, in any case"),
            )
            .query("words", string().about("As search, for each of up to 32 words in any order"))
            .allows_stale()
    };
    let phases = choice(&["queued", "running", "leased", "succeeded", "failed", "cancelled"]);
    let node = at_least(0).with("allowEmptyValue", true);
    vec![
        page(get("/api/v1/jobs", jobs))
            .named("listJobs", "Lists jobs, newest first")
            .query("limit", range(0, 1_000).about("Jobs per page; by default, or if 0, 100"))
            .query("phase", array(phases).about("Comma-separated or repeated; leased is running"))
            .query("node", node.about("Only jobs that this node runs or ran last"))
            .query(
                "count",
                boolean()
                    .about("If false, a filtered list is faster, but its total may be too low"),
            )
            .query("served_model", string().about("Lists the requests to this model instead"))
            .returns(schema_of::<Jobs>),
        page(get("/api/v1/kept", kept))
            .named("listKeptJobs", "Lists kept jobs, including purged ones")
            .query("limit", range(1, 100).about("Jobs per page before filtering; by default 50"))
            .query("purged", boolean().about("Only those that /api/v1/jobs no longer lists"))
            .returns(schema_of::<KeptJobs>),
        post("/api/v1/jobs/delete", delete)
            .named("deleteJobs", "Deletes finished jobs that are not kept, with their images")
            .body(DeleteJobsRequest::schema)
            .returns(schema_of::<DeletedJobs>),
    ]
}

async fn jobs(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let names = query.all("phase").flat_map(|names| names.split(','));
    let phases = names.filter_map(phase_of).map(i32::from).collect();
    let (limit, node) = (query.number("limit").unwrap_or(0), query.number("node"));
    let after = query.get("after").unwrap_or_default().to_owned();
    let served_model = query.get("served_model").unwrap_or_default().to_owned();
    let pool = query.get("pool").unwrap_or_default().to_owned();
    let request = wire::ListJobsRequest { phases, limit, after, served_model, pool };
    let mut filter = JobFilter::new(filled(query.get("tenant")), node, filled(query.get("search")))
        .with_words(&words(&query)?);
    if query.get("count").is_some() && !query.says("count") {
        filter = filter.without_count();
    }
    let listed = http.gateway.jobs.search_jobs(&call.read_context(&query), request, filter).await?;
    Ok(ok(&Jobs::new(&listed.into_inner(), &http.links(&call.identity))))
}

async fn kept(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let by_words = JobFilter::default().with_words(&words(&query)?);
    let (context, limit) = (call.read_context(&query), query.number("limit"));
    let (after, search) = (filled(query.get("after")), filled(query.get("search")));
    let purged = query.says("purged");
    let mut page =
        http.gateway.archive.search_kept_jobs(&context, limit, after, purged, search).await?;
    page.jobs.retain(|job| by_words.matches_prompt_of(job));
    if let Some(tenant) = filled(query.get("tenant")) {
        page.jobs.retain(|job| job.tenant == tenant);
    }
    if let Some(pool) = filled(query.get("pool")) {
        page.jobs.retain(|job| job.pool == pool);
    }
    Ok(ok(&KeptJobs::new(&page, &http.links(&call.identity))))
}

async fn delete(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context) = act(&http, request).await?;
    let ids = DeleteJobsRequest::read(&mut fields).ids.unwrap_or_default();
    let ids = serde_json::from_value::<Vec<String>>(ids);
    fields.end()?;
    let ids = ids.map_err(|_| invalid("ids", "expected an array of job ids"))?;
    Ok(ok(&DeletedJobs::new(&http.gateway.jobs.delete_jobs(&context, &ids).await?)))
}

/// Splits the parameter `words` at white space and commas.
fn words(query: &Query) -> Result<Vec<&str>, Problem> {
    let is_separator = |letter: char| letter.is_whitespace() || matches!(letter, ',' | '，');
    let words = query.all("words").flat_map(|text| text.split(is_separator));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    match words.len() {
        0 if filled(query.get("words")).is_some() => Err(invalid("words", "expected a word")),
        0..=WORDS_MAX => Ok(words),
        _ => Err(invalid("words", "expected at most 32; use search for a whole prompt")),
    }
}

fn filled(value: Option<&str>) -> Option<&str> {
    value.filter(|value| !value.is_empty())
}
