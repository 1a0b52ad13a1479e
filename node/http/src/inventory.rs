//! `GET /api/v1/inventory`, and the holders that the lists of models and LoRAs take from it.

use crate::error::{Fault, Problem};
use crate::native::responses::inventory::Inventory;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::{HttpState, ok};
use atelier_api::RequestContext;
use atelier_proto::client::v1 as wire;
use axum::Router;
use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use std::num::NonZeroU64;

pub(super) fn router() -> Router<HttpState> {
    Router::new().route("/api/v1/inventory", get(inventory))
}

async fn inventory(
    State(http): State<HttpState>,
    call: HttpRequest,
    uri: Uri,
) -> Result<Response, Problem> {
    let query = Query::of(&uri)?;
    let Ok(without) = query.get("without").map(str::parse::<NonZeroU64>).transpose() else {
        let message = "without: expected the id of a member".to_owned();
        let fault = Fault { field: "without".to_owned(), message, kind: "int_type" };
        return Err(Problem::invalid(vec![fault]));
    };
    let request = wire::GetInventoryRequest {
        registered_only: query.says("registered"),
        without_node: without.map_or(0, NonZeroU64::get),
    };
    Ok(ok(&Inventory::new(&http.gateway.read_inventory(&call.context(), request).await?)))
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
    Ok(http.gateway.read_inventory(context, request).await?.items)
}
