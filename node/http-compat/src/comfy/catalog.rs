//! The routes that describe a server, from the catalogs of a pool's workers.

use super::{Answer, Place, Refusal, any_object, render};
use crate::error::Problem;
use crate::request::HttpRequest;
use crate::routes::{JSON, Route, get};
use crate::schema::{array, string};
use crate::{HttpState, messages, ok};
use atelier_api::beside;
use atelier_api::comfy::Catalog;
use atelier_api::json::{parse, parse_up_to};
use atelier_workflow::json::raw;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use bytes::Bytes;
use serde_json::{Value, json};
use std::sync::Arc;

/// The embeddings of a pool.
const FILES_MAX: usize = 100_000;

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
        get("/embeddings", embeddings)
            .named("comfyEmbeddings", "Lists the embeddings, without their extensions")
            .returns(|| array(string())),
        get("/extensions", || async { ok(&json!([])) })
            .named("comfyExtensions", "Lists the editor's extensions, of which Atelier has none")
            .returns(|| array(string())),
        get("/features", || async { ok(&render::features()) })
            .named("comfyFeatures", "Describes the optional parts of the protocol")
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
    let uploads = http.gateway.comfy.uploaded_names(&call.context());
    let json = if uploads.is_empty() {
        json
    } else {
        beside(move || with_uploads(&json, &uploads)).await?
    };
    Ok(([(header::CONTENT_TYPE, JSON), (header::CACHE_CONTROL, "no-store")], json).into_response())
}

/// Offers uploads in the inputs for images, whose choices a worker has emptied. The editor marks any
/// other file as missing.
fn with_uploads(classes: &[u8], names: &[String]) -> Bytes {
    const MARK: &str = r#",{"image_upload":true"#;
    let filled = format!("{}{MARK}", raw(names));
    String::from_utf8_lossy(classes).replacen(&format!("[]{MARK}"), &filled, 16).into()
}

async fn embeddings(State(http): State<HttpState>, place: Place, call: HttpRequest) -> Answer {
    let catalog = catalog(&http, &call, &place.pool).await?;
    let files = catalog.models("embeddings").and_then(|it| parse_up_to(it.get(), FILES_MAX).ok());
    let files: Vec<String> = files.unwrap_or_default();
    Ok(ok(&Vec::from_iter(
        files.iter().map(|it| it.rsplit_once('.').map_or(&**it, |(name, _)| name)),
    )))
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
    let stats = catalog.system_stats().and_then(|it| parse(it.get()).ok());
    let mut stats: Value = stats.unwrap_or_else(|| json!({ "system": {}, "devices": [] }));

    // Clients read these fields, which a catalog lacks because they change. All memory shows as free.
    if let Some(system) = stats.get_mut("system").and_then(Value::as_object_mut)
        && let Some(total) = system.get("ram_total").cloned()
    {
        system.extend([("ram_free".to_owned(), total), ("argv".to_owned(), json!([]))]);
    }
    let devices = stats.get_mut("devices").and_then(Value::as_array_mut);
    for device in devices.into_iter().flatten().filter_map(Value::as_object_mut) {
        let total = device.get("vram_total").cloned().unwrap_or_default();
        for field in ["vram_free", "torch_vram_total", "torch_vram_free"] {
            device.insert(field.to_owned(), total.clone());
        }
    }
    Ok(ok(&stats))
}
