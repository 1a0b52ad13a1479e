//! `GET /api/v1/regions`: the regions, the health of the workers, and the last drill.
//!
//! Regions are changed only over gRPC.

use super::error::Problem;
use super::request::HttpRequest;
use super::{HttpState, ok};
use crate::native::responses::cluster::Regions;
use crate::native::responses::schema_of;
use crate::routes::{Route, get};
use axum::extract::State;
use axum::response::Response;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/api/v1/regions", read)
            .named("getRegions", "The regions, the workers' health and the last drill")
            .returns(schema_of::<Regions>),
    ]
}

async fn read(State(http): State<HttpState>, call: HttpRequest) -> Result<Response, Problem> {
    let reply = http.gateway.regions.read_regions(&call.context()).await?;
    Ok(ok(&Regions::new(&reply)))
}
