//! `/api/v1/backups`: lists backups, and starts one.

use crate::admin::act;
use crate::error::Problem;
use crate::native::responses::backups::{Backups, StartedBackup};
use crate::request::HttpRequest;
use crate::{HttpState, ok, reply};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;

pub(super) fn router() -> Router<HttpState> {
    Router::new().route("/api/v1/backups", get(list).post(start))
}

async fn list(State(http): State<HttpState>, call: HttpRequest) -> Response {
    let (storage, directory) = http.gateway.read_all_backups(&call.context()).await;
    ok(&Backups::new(http.gateway.raft_status().node.0, &storage, &directory))
}

async fn start(State(http): State<HttpState>, request: Request) -> Result<Response, Problem> {
    let (mut fields, context, _) = act(&http, request).await?;
    fields.only(&["full"]);
    let is_full = fields.flag("full").unwrap_or(false);
    fields.end()?;
    let backup = http.gateway.back_up_to_storage(&context, is_full).await?;
    let status = if backup.is_some() { StatusCode::CREATED } else { StatusCode::ACCEPTED };
    Ok(reply(status, &StartedBackup::new(backup.as_ref())))
}
