//! `GET /api/v1/regions`: the regions, the health of the workers, and the last drill.
//!
//! Regions are changed only over gRPC.

use super::error::Problem;
use super::request::HttpRequest;
use super::{HttpState, ok};
use crate::native::responses::cluster::Regions;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;

pub(super) fn router() -> Router<HttpState> {
    Router::new().route("/api/v1/regions", get(read))
}

async fn read(State(http): State<HttpState>, call: HttpRequest) -> Result<Response, Problem> {
    let reply = http.gateway.read_regions(&call.context()).await?;
    Ok(ok(&Regions::new(&reply)))
}
