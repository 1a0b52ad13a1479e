//! The routes of `/api/v1` for model versions, rollouts and LoRAs.
//!
//! Versions are added only over gRPC.

use super::admin::{Author, act};
use super::error::Problem;
use super::fields::Fields;
use super::query::Query;
use super::request::HttpRequest;
use super::{HttpState, ok};
use crate::inventory::holders;
use crate::native::responses::models::{Loras, ModelRegistry};
use crate::native::responses::schema_of;
use crate::routes::{Route, get, post};
use crate::schema::{any, boolean, range, string};
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use atelier_proto::client::v1 as wire;
use axum::extract::{Request, State};
use axum::response::Response;

type Answer = Result<Response, Problem>;

request_bodies! {
    // A misspelled `dry_run` or `manual` must not start an automatic rollout.
    RolloutRequest(strict: true) {
        ..author: Author,
        /// The candidate's name, or at least 8 digits of its id
        name: String = string().with("minLength", 1).required(),
        /// The canary's share of the jobs
        share_percent: u32 = range(0, 100).or(10),
        /// Length of the canary phase
        soak_s: u32 = any().or(300),
        /// Stays in the canary phase until it is promoted
        manual: bool = any().or(false),
        /// Returns the rollout that would start
        dry_run: bool = any().or(false),
    }

    RolloutActionRequest(strict: false) {
        ..author: Author,
        /// The rollout's number; another rollout is left alone
        rollout: u64 = any().required(),
    }
}

pub(super) fn routes() -> Vec<Route> {
    let registry = schema_of::<ModelRegistry>;
    let holders = boolean().about("Asks the members which files they store; not for generate keys");
    vec![
        get("/api/v1/models", list)
            .named("listModelVersions", "The versions, each node's version, and the last rollout")
            .query("holders", holders.clone())
            .returns(registry),
        post("/api/v1/models/rollout", start)
            .named("startRollout", "Starts a rollout")
            .body(RolloutRequest::schema)
            .returns(registry),
        post("/api/v1/models/promote", promote)
            .named("promoteRollout", "Ends the canary phase and switches the other nodes")
            .body(RolloutActionRequest::schema)
            .returns(registry),
        post("/api/v1/models/rollback", roll_back)
            .named("rollBackRollout", "Aborts the rollout, or reverts it if it has succeeded")
            .body(RolloutActionRequest::schema)
            .returns(registry),
        get("/api/v1/loras", loras)
            .named("listLoras", "Registered LoRAs and those in the nodes' loras/ folders")
            .query("refresh", boolean().about("Every node lists its loras/ folder again"))
            .query("holders", holders)
            .returns(schema_of::<Loras>),
    ]
}

async fn list(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let context = call.context();
    let models = http.gateway.models.read_models(&context).await?;
    let items = holders(&http, &context, &query).await?;
    Ok(ok(&ModelRegistry::new(&models, &http.links(&call.identity)).with_holders(&items)))
}

async fn start(State(http): State<HttpState>, request: Request) -> Answer {
    let (mut fields, context) = act(&http, request).await?;
    let sent = RolloutRequest::read(&mut fields);
    let name = sent.name.unwrap_or_default();
    if name.is_empty() {
        let message = "name: expected a model version, got none; GET /api/v1/models lists them";
        fields.fault("name", message.to_owned(), "missing");
    }
    let request = wire::StartRolloutRequest {
        name,
        share_percent: sent.share_percent,
        soak_s: sent.soak_s,
        manual: sent.manual.unwrap_or(false),
        dry_run: sent.dry_run.unwrap_or(false),
        request_id: request_id(&http),
        author: Some(sent.author.into()),
    };
    fields.end()?;
    Ok(ok(&ModelRegistry::new(
        &http.gateway.models.start_rollout(&context, request).await?,
        &http.links(&context.principal.identity),
    )))
}

async fn promote(State(http): State<HttpState>, request: Request) -> Answer {
    let (fields, context) = act(&http, request).await?;
    let (rollout, author) = rollout_action(fields)?;
    let request = wire::PromoteRolloutRequest { rollout, author };
    Ok(ok(&ModelRegistry::new(
        &http.gateway.models.promote_rollout(&context, request).await?,
        &http.links(&context.principal.identity),
    )))
}

async fn roll_back(State(http): State<HttpState>, request: Request) -> Answer {
    let (fields, context) = act(&http, request).await?;
    let (rollout, author) = rollout_action(fields)?;
    let request = wire::RollBackRequest { rollout, request_id: request_id(&http), author };
    Ok(ok(&ModelRegistry::new(
        &http.gateway.models.roll_back(&context, request).await?,
        &http.links(&context.principal.identity),
    )))
}

async fn loras(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let listed = http.gateway.adapters.read_loras(&call.context(), query.says("refresh")).await?;
    let items = holders(&http, &call.context(), &query).await?;
    Ok(ok(&Loras::new(&listed.loras).with_holders(&items)))
}

/// Reads a body that only names a rollout.
fn rollout_action(mut fields: Fields) -> Result<(u64, Option<wire::Author>), Problem> {
    let RolloutActionRequest { rollout, author } = RolloutActionRequest::read(&mut fields);
    if rollout.is_none() {
        let message = "rollout: expected the rollout's number, got none; GET /api/v1/models has \
                       it as rollout.number";
        fields.fault("rollout", message.to_owned(), "missing");
    }
    fields.end()?;
    Ok((rollout.unwrap_or_default(), Some(author.into())))
}

fn request_id(http: &HttpState) -> u64 {
    let mut bytes = [0; 8];
    http.gateway.entropy().fill(&mut bytes);
    u64::from_le_bytes(bytes)
}
