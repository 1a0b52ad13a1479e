//! Reads request headers, and writes those that give a job's id and the queue's remaining capacity.
//!
//! Room is told as the draft of the IETF has it (`RateLimit-Policy`, `RateLimit`): of unfinished jobs, for the tenant
//! where it has a bound, and for the queue.

use super::HttpState;
use crate::error::Problem;
use crate::messages;
use atelier_proto::client::v1 as wire;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};

/// The request headers whose loss would change the result. Others are ignored unless they are valid.
const TEXT_HEADERS: [&str; 9] = [
    "authorization",
    "content-encoding",
    "content-type",
    "grpc-timeout",
    "idempotency-key",
    "last-event-id",
    "origin",
    "sec-fetch-site",
    "x-tenant",
];

/// Returns a request header if it is UTF-8.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Checks that the headers or gRPC metadata that decide a request's result can be read.
///
/// # Errors
/// 400 for one that is not UTF-8.
pub fn check_text(headers: &HeaderMap) -> Result<(), Problem> {
    let is_unreadable = |name: &&str| headers.contains_key(*name) && text(headers, name).is_none();
    let Some(name) = TEXT_HEADERS.into_iter().find(is_unreadable) else { return Ok(()) };
    Err(Problem::new(StatusCode::BAD_REQUEST, "invalid_argument", messages::header_not_utf8(name)))
}

/// Puts a header in the place of any before; a value that no header can hold is left out.
pub fn put(headers: &mut HeaderMap, name: &'static str, value: impl AsRef<str>) {
    if let Ok(value) = HeaderValue::try_from(value.as_ref()) {
        headers.insert(HeaderName::from_static(name), value);
    }
}

/// Returns whether text is a host name or IP address with an optional port, and nothing else.
pub fn is_host(text: &str) -> bool {
    let with_port = text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = with_port.map_or(text, |(host, _)| host);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(is_plain),
    }
}

/// Says that a call was a repeat, whose job there was already.
pub fn tell_replayed(accepted: &wire::SubmitReply, headers: &mut HeaderMap) {
    if accepted.duplicate {
        put(headers, "idempotent-replayed", "true");
    }
}

/// Says which job it was, what became of it, and how much room there is for further ones.
pub fn tell_job(http: &HttpState, job: &wire::Job, headers: &mut HeaderMap) {
    put(headers, "x-job-id", &job.job_id);
    put(headers, "x-attempt", job.leases.to_string());
    put(headers, "x-model-version", http.gateway.models.model_of(job));
    put(headers, "x-queue-position", job.position.to_string());
    let (mut policies, mut left) = (Vec::new(), Vec::new());
    for (name, max, free) in http.gateway.jobs.queue_limits_in(&job.pool, &job.tenant) {
        policies.push(format!("\"{name}\";q={max};qu=\"concurrent-requests\""));
        left.push(format!("\"{name}\";r={free}"));
    }
    put(headers, "ratelimit-policy", policies.join(", "));
    put(headers, "ratelimit", left.join(", "));
}

/// Says which job was accepted, and of it what this peer knows by now: it may lag behind the one that accepted it.
pub fn tell_accepted(
    http: &HttpState,
    accepted: &wire::SubmitReply,
    tenant: &str,
    headers: &mut HeaderMap,
) {
    put(headers, "x-job-id", &accepted.job_id);
    put(headers, "x-request-id", &accepted.job_id);
    put(headers, "x-model-version", http.gateway.models.active_model());
    tell_replayed(accepted, headers);
    if let Some(job) =
        http.gateway.jobs.job_in_view(&accepted.job_id).filter(|job| job.tenant == tenant)
    {
        tell_job(http, &job, headers);
    }
    tell_openai(http, tenant, headers);
}

/// The same room in the headers that OpenAI's libraries show: of whichever bound is nearer.
pub fn tell_openai(http: &HttpState, tenant: &str, headers: &mut HeaderMap) {
    let limits = http.gateway.jobs.queue_limits(tenant).into_iter();
    let Some((_, max, free)) = limits.min_by_key(|(.., free)| *free) else { return };
    put(headers, "x-ratelimit-limit-requests", max.to_string());
    put(headers, "x-ratelimit-remaining-requests", free.to_string());
    // A place is free as soon as a job ends.
    put(headers, "x-ratelimit-reset-requests", if free > 0 { "0s" } else { "5s" });
}
