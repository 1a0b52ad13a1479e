//! The routes of `/api/v1` for model versions, rollouts and LoRAs.
//!
//! Versions and LoRAs are added only over gRPC.

use super::admin::act;
use super::error::Problem;
use super::fields::Fields;
use super::links::Links;
use super::query::Query;
use super::request::Call;
use super::{Front, ok};
use atelier_proto::client::v1 as wire;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};
use serde_json::{Value, json};

type Answer = Result<Response, Problem>;

/// A misspelled `dry_run` or `manual` must not start an automatic rollout.
const ROLLOUT_FIELDS: [&str; 7] =
    ["name", "share_percent", "soak_s", "manual", "dry_run", "who", "why"];

pub(super) fn router() -> Router<Front> {
    Router::new()
        .route("/api/v1/models", get(list))
        .route("/api/v1/models/rollout", post(start))
        .route("/api/v1/models/promote", post(promote))
        .route("/api/v1/models/rollback", post(roll_back))
        .route("/api/v1/loras", get(loras))
}

async fn list(State(front): State<Front>, call: Call) -> Answer {
    Ok(ok(&models(
        &front.gateway.read_models(&call.context()).await?,
        &front.links(&call.identity),
    )))
}

async fn start(State(front): State<Front>, request: Request) -> Answer {
    let (mut fields, context, author) = act(&front, request).await?;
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
        request_id: request_id(&front),
        author,
    };
    fields.only(&ROLLOUT_FIELDS);
    fields.end()?;
    Ok(ok(&models(
        &front.gateway.start_rollout(&context, request).await?,
        &front.links(&context.principal.identity),
    )))
}

async fn promote(State(front): State<Front>, request: Request) -> Answer {
    let (fields, context, author) = act(&front, request).await?;
    let request = wire::PromoteRolloutRequest { rollout: rollout_number(fields)?, author };
    Ok(ok(&models(
        &front.gateway.promote_rollout(&context, request).await?,
        &front.links(&context.principal.identity),
    )))
}

async fn roll_back(State(front): State<Front>, request: Request) -> Answer {
    let (fields, context, author) = act(&front, request).await?;
    let rollout = rollout_number(fields)?;
    let request = wire::RollBackRequest { rollout, request_id: request_id(&front), author };
    Ok(ok(&models(
        &front.gateway.roll_back(&context, request).await?,
        &front.links(&context.principal.identity),
    )))
}

async fn loras(State(front): State<Front>, call: Call, uri: Uri) -> Answer {
    let query = Query::of(&uri)?;
    let listed = front.gateway.read_loras(&call.context(), query.says("refresh")).await?;
    let lora = |lora: &wire::LoraEntry| {
        json!({
            "name": lora.name,
            "registered": lora.registered,
            "digest": lora.digest,
            "bytes": lora.bytes,
            "nodes": lora.nodes,
        })
    };
    Ok(ok(&json!({ "loras": listed.loras.iter().map(lora).collect::<Value>() })))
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

fn request_id(front: &Front) -> u64 {
    let mut bytes = [0; 8];
    front.gateway.entropy().fill(&mut bytes);
    u64::from_le_bytes(bytes)
}

fn models(reply: &wire::ModelsReply, links: &Links) -> Value {
    json!({
        "active": reply.active,
        "pinned": reply.pinned,
        "mixed": reply.mixed,
        "previous": reply.previous,
        "versions": reply.versions.iter().map(version).collect::<Value>(),
        "nodes": reply.nodes.iter().map(node).collect::<Value>(),
        "rollout": reply.rollout.as_ref().map(|it| rollout(it, links)),
        "features": reply.features,
    })
}

fn version(version: &wire::ModelVersion) -> Value {
    let file = |file: &wire::VersionFile| {
        let wire::Blob { digest, bytes } = file.content.clone().unwrap_or_default();
        json!({ "path": file.path, "digest": digest, "bytes": bytes })
    };
    json!({
        "id": version.id,
        "name": version.name,
        "model": version.model,
        "bytes": version.bytes,
        "added_ms": version.added_ms,
        "files": version.files.iter().map(file).collect::<Value>(),
    })
}

fn node(node: &wire::NodeModel) -> Value {
    let fault = |fault: &wire::StorageFault| {
        let kind = word(fault.kind().as_str_name());
        json!({ "kind": kind, "version": fault.version, "detail": fault.detail })
    };
    json!({
        "node": node.node,
        "alive": node.alive,
        "loaded": node.loaded,
        "target": node.target,
        "eligible": node.eligible,
        "stored": node.stored,
        "differing_files": node.differing_files,
        "fault": node.fault.as_ref().map(fault),
        "fetched_bytes": node.fetched_bytes,
        "fetch_total_bytes": node.fetch_total_bytes,
    })
}

fn rollout(rollout: &wire::Rollout, links: &Links) -> Value {
    let rollback = |rollback: &wire::Rollback| {
        let cause = word(rollback.cause().as_str_name());
        json!({ "cause": cause, "node": rollback.node, "detail": rollback.detail })
    };
    json!({
        "number": rollout.number,
        "from": rollout.from,
        "to": rollout.to,
        "phase": word(rollout.phase().as_str_name()),
        "share_percent": rollout.share_percent,
        "soak_s": rollout.soak_s,
        "manual": rollout.manual,
        "reverts": rollout.reverts,
        "canary": rollout.canary,
        "switched": rollout.switched,
        "started_ms": rollout.started_ms,
        "phase_ms": rollout.phase_ms,
        "candidate_succeeded": rollout.candidate_succeeded,
        "candidate_failed": rollout.candidate_failed,
        "strikes": rollout.strikes,
        "probes": rollout.probes.iter().map(|it| probe(it, links)).collect::<Value>(),
        "rollback": rollout.rollback.as_ref().map(rollback),
    })
}

fn probe(probe: &wire::Probe, links: &Links) -> Value {
    let image = |image: &wire::ProbeImage| {
        let url = links.public(&format!("/api/v1/artifacts/{}", image.digest));
        json!({ "digest": image.digest, "elapsed_ms": image.elapsed_ms, "url": url })
    };
    json!({
        "prompt": probe.prompt,
        "stable": probe.stable.as_ref().map(image),
        "candidate": probe.candidate.as_ref().map(image),
    })
}

/// Converts an enum value such as `PHASE_ROLLED_BACK` to `rolled_back`.
fn word(name: &str) -> String {
    name.split_once('_').map_or(name, |(_, word)| word).to_ascii_lowercase()
}
