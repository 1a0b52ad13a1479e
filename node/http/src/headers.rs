//! Response headers that give a job's id, its worker and the queue's remaining capacity.
//!
//! Room is told as the draft of the IETF has it (`RateLimit-Policy`, `RateLimit`): of unfinished jobs, for the tenant
//! where it has a bound, and for the queue.

use super::Front;
use atelier_proto::client::v1 as wire;
use atelier_state::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue};

/// What one bound says.
struct Room {
    name: &'static str,
    bound: usize,
    left: usize,
}

/// Puts a header in the place of any before; a value that no header can hold is left out.
pub(super) fn put(headers: &mut HeaderMap, name: &'static str, value: impl AsRef<str>) {
    if let Ok(value) = HeaderValue::try_from(value.as_ref()) {
        headers.insert(HeaderName::from_static(name), value);
    }
}

/// Returns whether text is a host name or IP address with an optional port, and nothing else.
pub(super) fn is_host(text: &str) -> bool {
    let with_port = text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = with_port.map_or(text, |(host, _)| host);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(is_plain),
    }
}

/// Says that a call was a repeat, whose job there was already.
pub(super) fn tell_replayed(accepted: &wire::SubmitReply, headers: &mut HeaderMap) {
    if accepted.duplicate {
        put(headers, "idempotent-replayed", "true");
    }
}

/// Says which job it was, what became of it, and how much room there is for further ones.
pub(super) fn tell_job(front: &Front, job: &wire::Job, headers: &mut HeaderMap) {
    put(headers, "x-job-id", &job.job_id);
    put(headers, "x-attempt", job.leases.to_string());
    put(headers, "x-model-version", front.model_of(job));
    put(headers, "x-queue-position", job.position.to_string());
    let rooms = rooms(&front.gateway.view().state, &job.tenant);
    let list = |text: fn(&Room) -> String| rooms.iter().map(text).collect::<Vec<_>>().join(", ");
    let policy = |r: &Room| format!("\"{}\";q={};qu=\"concurrent-requests\"", r.name, r.bound);
    put(headers, "ratelimit-policy", list(policy));
    put(headers, "ratelimit", list(|r| format!("\"{}\";r={}", r.name, r.left)));
}

/// Says which job was accepted, and of it what this peer knows by now: it may lag behind the one that accepted it.
pub(super) fn tell_accepted(
    front: &Front,
    accepted: &wire::SubmitReply,
    tenant: &str,
    headers: &mut HeaderMap,
) {
    put(headers, "x-job-id", &accepted.job_id);
    put(headers, "x-request-id", &accepted.job_id);
    put(headers, "x-model-version", front.model());
    tell_replayed(accepted, headers);
    if let Some(job) =
        front.gateway.job_in_view(&accepted.job_id).filter(|job| job.tenant == tenant)
    {
        tell_job(front, &job, headers);
    }
    tell_openai(front, tenant, headers);
}

/// The same room in the headers that OpenAI's libraries show: of whichever bound is nearer.
pub(super) fn tell_openai(front: &Front, tenant: &str, headers: &mut HeaderMap) {
    let rooms = rooms(&front.gateway.view().state, tenant);
    let Some(least) = rooms.iter().min_by_key(|room| room.left) else { return };
    put(headers, "x-ratelimit-limit-requests", least.bound.to_string());
    put(headers, "x-ratelimit-remaining-requests", least.left.to_string());
    // A place is free as soon as a job ends.
    put(headers, "x-ratelimit-reset-requests", if least.left > 0 { "0s" } else { "5s" });
}

fn rooms(state: &State, tenant: &str) -> Vec<Room> {
    let settings = state.settings();
    let room = |name, bound: usize, taken| Room { name, bound, left: bound.saturating_sub(taken) };
    let own = settings.queue_tenant_jobs_max();
    let own = (own > 0).then(|| room("tenant", own, state.tenant_jobs_count(tenant)));
    let all = room("queue", settings.queue_jobs_max(), state.queue_counts(None).queued);
    own.into_iter().chain([all]).collect()
}
