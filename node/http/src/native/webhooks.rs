//! Serves the secret of webhooks, and repeats deliveries.

use super::Answer;
use super::responses::jobs::{Job, WebhookSecret};
use super::responses::schema_of;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{Route, get, post};
use crate::schema::string;
use crate::{HttpState, ok};
use axum::extract::{Path, State};
use axum::http::{HeaderValue, header};

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/api/v1/webhooks/secret", secret)
            .named("getWebhookSecret", "The secret that signs a tenant's webhooks")
            .query("tenant", string().about("By default the caller's; another needs an admin"))
            .for_tenant()
            .returns(schema_of::<WebhookSecret>),
        post("/api/v1/jobs/{id}/redeliver", redeliver)
            .named("redeliverWebhook", "Delivers a finished job's webhook again")
            .returns(schema_of::<Job>),
    ]
}

async fn secret(State(http): State<HttpState>, call: HttpRequest, query: Query) -> Answer {
    let tenant = query.get("tenant").unwrap_or_default();
    let secret = http.gateway.webhooks.webhook_secret(&call.context(), tenant).await?;
    let mut response = ok(&WebhookSecret::new(&secret));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

async fn redeliver(
    State(http): State<HttpState>,
    Path(job_id): Path<String>,
    call: HttpRequest,
) -> Answer {
    let job = http.gateway.webhooks.redeliver(&call.context(), &job_id).await?;
    Ok(ok(&Job::with_events_url(&job, &http.links(&call.identity))))
}
