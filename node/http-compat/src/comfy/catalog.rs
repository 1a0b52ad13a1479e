//! `/object_info`, `/models` and `/system_stats`, from the catalogs of a pool's workers.

use super::{Answer, Place, Refusal, any_object};
use crate::error::Problem;
use crate::request::HttpRequest;
use crate::routes::{JSON, Route, get};
use crate::schema::{array, string};
use crate::{HttpState, messages, ok};
use atelier_api::comfy::Catalog;
use atelier_workflow::json::raw;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use bytes::Bytes;
use serde_json::json;
use std::sync::Arc;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/object_info", classes)
            .named("comfyClasses", "Describes the node classes of the pool's servers")
            .returns(any_object),
        get("/object_info/{node_class}", classes)
            .named("comfyClass", "Describes a node class, or returns {}")
            .returns(any_object),
        get("/models", models)
            .named("comfyModelFolders", "Lists the folders of models")
            .returns(|| array(string())),
        get("/models/{folder}", models)
            .named("comfyModels", "Lists the models that any server of the pool has in a folder")
            .returns(|| array(string())),
        get("/system_stats", system_stats)
            .named("comfySystemStats", "Describes the commonest kind of server in the pool")
            .returns(any_object),
    ]
}

async fn catalog(
    http: &HttpState,
    call: &HttpRequest,
    pool: &str,
) -> Result<Arc<Catalog>, Refusal> {
    let pool = http.gateway.pools.comfy_pool(&call.context(), pool).await?;
    Ok(http.gateway.catalogs.pool_catalog(&pool).await?)
}

async fn classes(State(http): State<HttpState>, place: Place, call: HttpRequest) -> Answer {
    let catalog = catalog(&http, &call, &place.pool).await?;
    let json = match place.item.map(|name| (catalog.class(&name), name)) {
        None => catalog.object_info(),
        Some((None, _)) => Bytes::from_static(b"{}"),
        Some((Some(class), name)) => {
            Bytes::from([format!("{{{}:", raw(&name)).as_bytes(), &class[..], &b"}"[..]].concat())
        }
    };
    Ok(([(header::CONTENT_TYPE, JSON), (header::CACHE_CONTROL, "no-store")], json).into_response())
}

async fn models(State(http): State<HttpState>, place: Place, call: HttpRequest) -> Answer {
    let catalog = catalog(&http, &call, &place.pool).await?;
    let Some(folder) = place.item else { return Ok(ok(&catalog.folders())) };
    let missing = || Problem::not_found(messages::comfy_folder_not_found(&folder));
    Ok(ok(&catalog.models(&folder).ok_or_else(missing)?))
}

/// Clients use it as a probe, so it succeeds for a pool that has yet to get a worker.
async fn system_stats(State(http): State<HttpState>, place: Place, call: HttpRequest) -> Answer {
    let catalog = catalog(&http, &call, &place.pool).await?;
    Ok(match catalog.system_stats() {
        Some(stats) => ok(&stats),
        None => ok(&json!({ "system": {}, "devices": [] })),
    })
}
