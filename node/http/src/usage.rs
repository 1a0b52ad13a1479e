//! `GET /api/v1/usage` and `GET /api/v1/scaling`.

use crate::error::Problem;
use crate::native::responses::schema_of;
use crate::native::responses::usage::{Scaling, Usage};
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{Route, get};
use crate::schema::{boolean, string};
use crate::{HttpState, ok};
use atelier_proto::client::v1 as wire;
use axum::extract::State;
use axum::response::Response;

pub(super) fn routes() -> Vec<Route> {
    let since = string().with("pattern", "^([0-9]{4}-[0-9]{2}-[0-9]{2}|[1-9][0-9]*d)?$");
    let until = string().with("pattern", "^([0-9]{4}-[0-9]{2}-[0-9]{2})?$");
    vec![
        get("/api/v1/usage", usage)
            .named("getUsage", "The usage of each tenant")
            .query("since", since.about("A date, or days up to today; by default 30d"))
            .query("until", until.about("The last day, such as 2026-12-01; by default today"))
            .query("tenant", string().about("Only this tenant"))
            .query("daily", boolean().about("One row for each day and tenant"))
            .allows_stale()
            .returns(schema_of::<Usage>),
        get("/api/v1/scaling", scaling)
            .named("getScaling", "The slots that the backlog needs")
            .query("pool", string().about("This pool instead of the image queue"))
            .returns(schema_of::<Scaling>),
    ]
}

async fn usage(
    State(http): State<HttpState>,
    call: HttpRequest,
    query: Query,
) -> Result<Response, Problem> {
    let request = wire::GetUsageRequest {
        since: query.get("since").unwrap_or_default().to_owned(),
        until: query.get("until").unwrap_or_default().to_owned(),
        tenant: query.get("tenant").unwrap_or_default().to_owned(),
        daily: query.says("daily"),
    };
    let reply = http.gateway.usage.read_usage(&call.read_context(&query), request).await?;
    Ok(ok(&Usage::new(&reply.into_inner())))
}

async fn scaling(
    State(http): State<HttpState>,
    call: HttpRequest,
    query: Query,
) -> Result<Response, Problem> {
    let pool = query.get("pool").unwrap_or_default();
    let signal = match pool {
        "" => http.gateway.usage.read_scaling(&call.context()).await?,
        pool => http.gateway.usage.pool_scaling(pool).await?,
    };
    Ok(ok(&Scaling::new(&signal, pool)))
}
