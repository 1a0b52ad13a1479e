//! `GET /api/v1/inventory`, and the holders that the lists of models and LoRAs take from it.

use crate::error::Problem;
use crate::native::responses::inventory::Inventory;
use crate::native::responses::schema_of;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{Route, get};
use crate::schema::{at_least, boolean};
use crate::{HttpState, ok};
use atelier_api::RequestContext;
use atelier_proto::client::v1 as wire;
use axum::extract::State;
use axum::response::Response;

pub(super) fn routes() -> Vec<Route> {
    let registered = "Only model versions, LoRAs and ControlNets, which is cheap";
    vec![
        get("/api/v1/inventory", inventory)
            .named("getInventory", "Which members store what")
            .query("registered", boolean().about(registered))
            .query("without", at_least(1).about("Reports as if this member were gone"))
            .returns(schema_of::<Inventory>),
    ]
}

async fn inventory(
    State(http): State<HttpState>,
    call: HttpRequest,
    query: Query,
) -> Result<Response, Problem> {
    let request = wire::GetInventoryRequest {
        registered_only: query.says("registered"),
        without_node: query.number("without").unwrap_or(0),
    };
    Ok(ok(&Inventory::new(&http.gateway.inventory.read_inventory(&call.context(), request).await?)))
}

/// Returns the registered items if the query asks for `holders`, and none otherwise.
pub(super) async fn holders(
    http: &HttpState,
    context: &RequestContext,
    query: &Query,
) -> Result<Vec<wire::InventoryItem>, Problem> {
    if !query.says("holders") {
        return Ok(Vec::new());
    }
    let request = wire::GetInventoryRequest { registered_only: true, without_node: 0 };
    Ok(http.gateway.inventory.read_inventory(context, request).await?.items)
}
