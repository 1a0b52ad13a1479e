//! Checks that a kept result is listed, and that no other tenant lists or deletes a result.

use super::caller::Caller;
use super::clients::job_id;
use super::context::{Context, retry};
use super::features::Key;
use super::orders::FIRST;
use super::rest::Broken;
use super::results::Finished;
use bytes::Bytes;
use serde_json::{Value, json};

/// Runs after healing, so every request must succeed.
pub(super) async fn check(
    context: &Context,
    result: &Finished,
    machine: u64,
) -> Result<(), Broken> {
    if !context.host(machine).hardware.serves_http() {
        return Ok(());
    }
    let id = job_id(FIRST + result.order.number).to_string();
    let broken = |rule, what| Err((rule, format!("job {id} through machine {machine}: {what}")));
    let is_listed = async |tenant| {
        let page = call(&context.tenant(tenant), machine, "/api/v1/kept?limit=100", None).await?;
        Ok::<_, Broken>(page["jobs"].as_array().into_iter().flatten().any(|job| job["id"] == id))
    };
    if result.order.keep && !result.is_reused && !is_listed(result.tenant).await? {
        return broken("readable", "it is kept, but not listed");
    }
    let other = if result.tenant == Key::TenantA { Key::TenantB } else { Key::TenantA };
    if context.newest().is_none_or(|view| view.state.auth().key_named(other.name()).is_none()) {
        return Ok(());
    }
    if result.order.keep && is_listed(other).await? {
        return broken("tenants", "another tenant lists it");
    }
    let body = Some(json!({ "ids": [id] }).to_string().into());
    let outcome = call(&context.tenant(other), machine, "/api/v1/jobs/delete", body).await?;
    if outcome["missing"] != json!([id]) {
        return broken("tenants", "another tenant's deletion finds it");
    }
    Ok(())
}

async fn call(
    caller: &Caller,
    machine: u64,
    path: &str,
    body: Option<Bytes>,
) -> Result<Value, Broken> {
    let fetch =
        |_| async { caller.fetch(machine, path, body.clone()).await.filter(|it| it.0 < 500) };
    match retry(fetch).await {
        Some((200, json)) => Ok(serde_json::from_slice(&json).expect("the API returns JSON")),
        other => Err(("liveness", format!("{path} on machine {machine} returns {other:?}"))),
    }
}
