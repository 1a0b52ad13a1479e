//! `GET /api/v1/regions`: the regions, the health of the workers, and the last drill.
//!
//! Regions are changed only over gRPC.

use super::error::Problem;
use super::request::Call;
use super::{Front, ok};
use atelier_proto::client::v1 as wire;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use serde_json::{Value, json};
use wire::region_switch::Cause;

pub(super) fn router() -> Router<Front> {
    Router::new().route("/api/v1/regions", get(read))
}

async fn read(State(front): State<Front>, call: Call) -> Result<Response, Problem> {
    let reply = front.gateway.read_regions(&call.context()).await?;
    Ok(ok(&json!({
        "primary": reply.primary,
        "active": reply.active,
        "held": reply.held,
        "last_switch": reply.last_switch.as_ref().map(switch),
        "relapses": reply.relapses,
        "failback_s": reply.failback_s,
        "regions": reply.regions.iter().map(region).collect::<Value>(),
        "workers": reply.workers.iter().map(worker).collect::<Value>(),
        "last_drill": reply.last_drill.as_ref().map(drill),
        "standby_capacity_percent": reply.standby_capacity_percent,
        "features": reply.features,
    })))
}

fn switch(switch: &wire::RegionSwitch) -> Value {
    let cause = match switch.cause() {
        Cause::Unspecified | Cause::Unhealthy => "unhealthy",
        Cause::Slow => "slow",
        Cause::Requested => "requested",
        Cause::Failback => "failback",
    };
    json!({ "from": switch.from, "cause": cause, "at_ms": switch.at_ms })
}

fn region(region: &wire::Region) -> Value {
    json!({
        "name": region.name,
        "nodes": region.nodes,
        "voters": region.voters,
        "ready_slots": region.ready_slots,
        "leases": region.leases,
        "healthy": region.healthy,
        "models": region.models,
    })
}

fn worker(worker: &wire::Worker) -> Value {
    json!({
        "node": worker.node,
        "region": worker.region,
        "alive": worker.alive,
        "in_rotation": worker.in_rotation,
        "unresponsive": worker.unresponsive,
        "breaker_open": worker.breaker_open,
        "responds_slowly": worker.responds_slowly,
        "slow": worker.slow,
        "cost_ns": worker.cost_ns,
    })
}

fn drill(wire::Drill { target, passed, rto_ms, at_ms }: &wire::Drill) -> Value {
    json!({ "target": target, "passed": passed, "rto_ms": rto_ms, "at_ms": at_ms })
}
