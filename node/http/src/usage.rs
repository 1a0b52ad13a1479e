//! `GET /api/v1/usage` and `GET /api/v1/scaling`.

use crate::error::Problem;
use crate::native::responses::usage::{Scaling, Usage};
use crate::query::Query;
use crate::request::HttpRequest;
use crate::{HttpState, ok};
use atelier_proto::client::v1 as wire;
use axum::Router;
use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;

pub(super) fn router() -> Router<HttpState> {
    Router::new().route("/api/v1/usage", get(usage)).route("/api/v1/scaling", get(scaling))
}

async fn usage(
    State(http): State<HttpState>,
    call: HttpRequest,
    uri: Uri,
) -> Result<Response, Problem> {
    let query = Query::of(&uri)?;
    let request = wire::GetUsageRequest {
        since: query.get("since").unwrap_or_default().to_owned(),
        until: query.get("until").unwrap_or_default().to_owned(),
        tenant: query.get("tenant").unwrap_or_default().to_owned(),
        daily: query.says("daily"),
    };
    let reply = http.gateway.read_usage(&call.context(), request).await?;
    Ok(ok(&Usage::new(&reply.into_inner())))
}

async fn scaling(State(http): State<HttpState>, call: HttpRequest) -> Result<Response, Problem> {
    Ok(ok(&Scaling::new(&http.gateway.read_scaling(&call.context()).await?)))
}
