//! Requests about many jobs: listing them, listing the kept ones, and deleting.

use super::responses::jobs::{DeletedJobs, Jobs, KeptJobs};
use super::{Answer, invalid};
use crate::admin::act;
use crate::error::{Fault, Problem};
use crate::job::phase_of;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::{HttpState, ok};
use atelier_api::JobFilter;
use atelier_proto::client::v1 as wire;
use axum::extract::{Request, State};
use axum::http::Uri;

pub(super) async fn jobs(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let query = Query::of(&uri)?;
    let mut faults = Vec::new();
    let mut fault = |field: &str, expected: &str| {
        let message = format!("{field}: expected {expected}");
        faults.push(Fault { field: field.to_owned(), message, kind: "value_error" });
    };
    let mut phases = Vec::new();
    for name in query.all("phase").flat_map(|names| names.split(',')) {
        let known = "queued, running, succeeded, failed or cancelled";
        match phase_of(name) {
            Some(phase) => phases.push(i32::from(phase)),
            None => fault("phase", &format!("{known}, got {name:?}")),
        }
    }
    let limit = query.get("limit").map_or(Ok(0), str::parse);
    let limit = limit.inspect_err(|_| fault("limit", "a number from 1 to 1000")).unwrap_or(0);
    let node = filled(query.get("node")).map(str::parse).transpose();
    let node = node.inspect_err(|_| fault("node", "a node's id")).unwrap_or(None);
    if !faults.is_empty() {
        return Err(Problem::invalid(faults));
    }
    let after = query.get("after").unwrap_or_default().to_owned();
    let served_model = query.get("served_model").unwrap_or_default().to_owned();
    let request = wire::ListJobsRequest { phases, limit, after, served_model };
    let filter = JobFilter::new(filled(query.get("tenant")), node, filled(query.get("search")));
    let listed = http.gateway.search_jobs(&call.read_context(&query), request, filter).await?;
    Ok(ok(&Jobs::new(&listed.into_inner(), &http.links(&call.identity))))
}

pub(super) async fn kept(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let query = Query::of(&uri)?;
    let limit = query.get("limit").map(str::parse).transpose();
    let limit = limit.map_err(|_| invalid("limit", "expected a number from 1 to 100"))?;
    let (context, after) = (call.read_context(&query), filled(query.get("after")));
    let purged = query.says("purged");
    let page = http.gateway.search_kept_jobs(&context, limit, after, purged, None).await?;
    Ok(ok(&KeptJobs::new(&page, &http.links(&call.identity))))
}

pub(super) async fn delete(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context, _) = act(&http, request).await?;
    fields.only(&["ids"]);
    let ids = serde_json::from_value::<Vec<String>>(fields.take("ids").unwrap_or_default());
    fields.end()?;
    let ids = ids.map_err(|_| invalid("ids", "expected an array of job ids"))?;
    Ok(ok(&DeletedJobs::new(&http.gateway.delete_jobs(&context, &ids).await?)))
}

fn filled(value: Option<&str>) -> Option<&str> {
    value.filter(|value| !value.is_empty())
}
