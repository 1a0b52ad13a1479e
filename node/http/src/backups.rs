//! `/api/v1/backups`: lists backups, and starts one.

use crate::admin::act;
use crate::error::Problem;
use crate::native::responses::backups::{Backups, StartedBackup};
use crate::native::responses::schema_of;
use crate::request::HttpRequest;
use crate::routes::{Route, get, post};
use crate::{HttpState, ok, reply};
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;

request_bodies! {
    BackupRequest(strict: true) {
        /// Makes a full backup even if none is due
        full: bool,
    }
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/api/v1/backups", list)
            .named("listBackups", "Lists backups")
            .returns(schema_of::<Backups>),
        post("/api/v1/backups", start)
            .named("startBackup", "Backs up to object storage; 202 if it continues after 10 s")
            .body(BackupRequest::schema)
            .returns(schema_of::<StartedBackup>),
    ]
}

async fn list(State(http): State<HttpState>, call: HttpRequest) -> Response {
    let (storage, directory) = http.gateway.backups.read_all_backups(&call.context()).await;
    ok(&Backups::new(http.gateway.replica.raft_status().node.0, &storage, &directory))
}

async fn start(State(http): State<HttpState>, request: Request) -> Result<Response, Problem> {
    let (mut fields, context) = act(&http, request).await?;
    let is_full = BackupRequest::read(&mut fields).full.unwrap_or(false);
    fields.end()?;
    let backup = http.gateway.backups.back_up_to_storage(&context, is_full).await?;
    let status = if backup.is_some() { StatusCode::CREATED } else { StatusCode::ACCEPTED };
    Ok(reply(status, &StartedBackup::new(backup.as_ref())))
}
