//! The routes of `/api/v1` for model versions, rollouts and LoRAs.
//!
//! Versions and LoRAs are added only over gRPC.

use super::admin::act;
use super::error::Problem;
use super::fields::Fields;
use super::query::Query;
use super::request::HttpRequest;
use super::{HttpState, ok};
use crate::inventory::holders;
use crate::native::responses::models::{Loras, Registry};
use atelier_proto::client::v1 as wire;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};

type Answer = Result<Response, Problem>;

/// A misspelled `dry_run` or `manual` must not start an automatic rollout.
const ROLLOUT_FIELDS: [&str; 8] =
    ["name", "share_percent", "soak_s", "manual", "dry_run", "who", "reason", "why"];

pub(super) fn router() -> Router<HttpState> {
    Router::new()
        .route("/api/v1/models", get(list))
        .route("/api/v1/models/rollout", post(start))
        .route("/api/v1/models/promote", post(promote))
        .route("/api/v1/models/rollback", post(roll_back))
        .route("/api/v1/loras", get(loras))
}

async fn list(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let (query, context) = (Query::of(&uri)?, call.context());
    let models = http.gateway.read_models(&context).await?;
    let items = holders(&http, &context, &query).await?;
    Ok(ok(&Registry::new(&models, &http.links(&call.identity)).with_holders(&items)))
}

async fn start(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context, author) = act(&http, request).await?;
    let name = fields.text("name").unwrap_or_default();
    if name.is_empty() {
        let message = "name: expected a model version, got none; GET /api/v1/models lists them";
        fields.fault("name", message.to_owned(), "missing");
    }
    let request = wire::StartRolloutRequest {
        name,
        share_percent: fields.small("share_percent"),
        soak_s: fields.small("soak_s"),
        manual: fields.flag("manual").unwrap_or(false),
        dry_run: fields.flag("dry_run").unwrap_or(false),
        request_id: request_id(&http),
        author,
    };
    fields.only(&ROLLOUT_FIELDS);
    fields.end()?;
    Ok(ok(&Registry::new(
        &http.gateway.start_rollout(&context, request).await?,
        &http.links(&context.principal.identity),
    )))
}

async fn promote(State(http): State<HttpState>, request: Request) -> Answer {
    let (fields, context, author) = act(&http, request).await?;
    let request = wire::PromoteRolloutRequest { rollout: rollout_number(fields)?, author };
    Ok(ok(&Registry::new(
        &http.gateway.promote_rollout(&context, request).await?,
        &http.links(&context.principal.identity),
    )))
}

async fn roll_back(State(http): State<HttpState>, request: Request) -> Answer {
    let (fields, context, author) = act(&http, request).await?;
    let rollout = rollout_number(fields)?;
    let request = wire::RollBackRequest { rollout, request_id: request_id(&http), author };
    Ok(ok(&Registry::new(
        &http.gateway.roll_back(&context, request).await?,
        &http.links(&context.principal.identity),
    )))
}

async fn loras(State(http): State<HttpState>, call: HttpRequest, uri: Uri) -> Answer {
    let query = Query::of(&uri)?;
    let listed = http.gateway.read_loras(&call.context(), query.says("refresh")).await?;
    let items = holders(&http, &call.context(), &query).await?;
    Ok(ok(&Loras::new(&listed.loras).with_holders(&items)))
}

/// Reads a body that only names a rollout.
fn rollout_number(mut fields: Fields) -> Result<u64, Problem> {
    let number = fields.number("rollout");
    if number.is_none() {
        let message = "rollout: expected the rollout's number, got none; GET /api/v1/models has \
                       it as rollout.number";
        fields.fault("rollout", message.to_owned(), "missing");
    }
    fields.end()?;
    Ok(number.unwrap_or_default())
}

fn request_id(http: &HttpState) -> u64 {
    let mut bytes = [0; 8];
    http.gateway.entropy().fill(&mut bytes);
    u64::from_le_bytes(bytes)
}
