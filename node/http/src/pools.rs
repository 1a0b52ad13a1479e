//! `/api/v1/pools`: lists, creates and removes pools.

use super::admin::{Author, act};
use super::error::Problem;
use super::query::Query;
use super::request::HttpRequest;
use super::{HttpState, ok};
use crate::native::responses::cluster::{Pool, Pools};
use crate::native::responses::schema_of;
use crate::routes::{Route, delete, get, put};
use crate::schema::{Schema, choice, string};
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use atelier_proto::client::v1 as wire;
use atelier_state::pools::Protocol;
use axum::extract::{Path, Request, State};
use axum::response::Response;

type Answer = Result<Response, Problem>;

request_bodies! {
    PoolRequest(strict: true) {
        ..author: Author,
        /// The API of its servers
        protocol: String = choice(&Protocol::ALL.map(Protocol::name)).required(),
    }
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/api/v1/pools", list)
            .named("listPools", "Lists the pools that the caller may see")
            .allows_stale()
            .returns(schema_of::<Pools>),
        put("/api/v1/pools/{pool}", add)
            .named("addPool", "Creates a pool before its first worker does")
            .body(PoolRequest::schema)
            .returns(schema_of::<Pool>),
        delete("/api/v1/pools/{pool}", remove)
            .named("removePool", "Removes a pool that has no workers and no unfinished jobs")
            .returns(schema_of::<Pool>),
    ]
}

pub(super) fn pool_name() -> Schema {
    string().with("pattern", "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")
}

async fn list(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let listed = http.gateway.pools.read_pools(&call.read_context(&query)).await?;
    Ok(ok(&Pools::new(&listed.into_inner())))
}

async fn add(State(http): State<HttpState>, Path(name): Path<String>, request: Request) -> Answer {
    let (mut fields, context) = act(&http, request).await?;
    let sent = PoolRequest::read(&mut fields);
    fields.end()?;
    let (protocol, author) = (sent.protocol.unwrap_or_default(), Some(sent.author.into()));
    let request = wire::AddPoolRequest { name, protocol, author };
    Ok(ok(&Pool::new(&http.gateway.pools.create_pool(&context, request).await?)))
}

async fn remove(
    State(http): State<HttpState>,
    Path(name): Path<String>,
    call: HttpRequest,
) -> Answer {
    let request = wire::RemovePoolRequest { name, author: None };
    Ok(ok(&Pool::new(&http.gateway.pools.delete_pool(&call.context(), request).await?)))
}
