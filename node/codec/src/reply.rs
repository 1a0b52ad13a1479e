//! Encodes and decodes replies, which a node receives when it forwards a proposal.

use super::DecodeError;
use super::command::{job, job_bytes};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::RefusalKind as Kind;
use atelier_proto::peer::v1::reply::Reply as Body;
use atelier_state::pools::PoolRefusal;
use atelier_state::stars::StarLimit;
use atelier_state::usage::KeyLimit;
use atelier_state::webhooks::WebhookRefusal;
use atelier_state::{FencingToken, JobId, LogIndex, NodeId, Refusal, Reply, limits};

/// What a full queue is full of, where that is not jobs. Earlier versions read over it, and would not know a kind of its own.
const TENANTS: &str = "tenants";

/// Encodes a reply.
pub fn reply_to_proto(reply: &Reply) -> pb::Reply {
    let body = match reply {
        Reply::Submitted { job, duplicate, log_index } => Body::Submitted(pb::Submitted {
            job: job_bytes(*job),
            duplicate: *duplicate,
            log_index: log_index.0,
        }),
        Reply::Assigned { token } => Body::Assigned(pb::Assigned { token: token.0 }),
        Reply::NodeAllocated { node } => Body::NodeAllocated(pb::NodeAllocated { node: node.0 }),
        Reply::Done => Body::Done(pb::Done {}),
        Reply::Refused(refusal) => Body::Refused(refusal_to_proto(refusal)),
    };
    pb::Reply { reply: Some(body) }
}

/// Decodes a reply.
///
/// # Errors
/// When a field cannot be what it should be, or the reply is of a kind that this version does not know.
pub fn reply_from_proto(reply: pb::Reply) -> Result<Reply, DecodeError> {
    let body = reply.reply.ok_or_else(|| DecodeError::missing("reply"))?;
    Ok(match body {
        Body::Submitted(submitted) => Reply::Submitted {
            job: job("submitted.job", &submitted.job)?,
            duplicate: submitted.duplicate,
            log_index: LogIndex(submitted.log_index),
        },
        Body::Assigned(assigned) => Reply::Assigned { token: FencingToken(assigned.token) },
        Body::NodeAllocated(allocated) => Reply::NodeAllocated { node: NodeId(allocated.node) },
        Body::Done(pb::Done {}) => Reply::Done,
        Body::Refused(refused) => Reply::Refused(refusal_from_proto(refused)?),
    })
}

fn refusal_to_proto(refusal: &Refusal) -> pb::Refused {
    let plain = |kind: Kind| pb::Refused { kind: kind.into(), ..pb::Refused::default() };
    match refusal {
        Refusal::Invalid(detail) => pb::Refused { detail: detail.clone(), ..plain(Kind::Invalid) },
        Refusal::QueueFull(bound) => pb::Refused { number: *bound, ..plain(Kind::QueueFull) },
        Refusal::TenantsFull(bound) => {
            pb::Refused { number: *bound, detail: TENANTS.to_owned(), ..plain(Kind::QueueFull) }
        }
        Refusal::IdempotencyConflict(job) => {
            pb::Refused { detail: job.to_string(), ..plain(Kind::IdempotencyConflict) }
        }
        Refusal::UnknownJob => plain(Kind::UnknownJob),
        Refusal::StaleToken(token) => pb::Refused { number: token.0, ..plain(Kind::StaleToken) },
        Refusal::NotQueued => plain(Kind::NotQueued),
        Refusal::Terminal => plain(Kind::Terminal),
        Refusal::UnknownNode => plain(Kind::UnknownNode),
        Refusal::StaleIncarnation(number) => {
            pb::Refused { number: *number, ..plain(Kind::StaleIncarnation) }
        }
        Refusal::NoSlot => plain(Kind::NoSlot),
        Refusal::NoSpace => plain(Kind::NoSpace),
        Refusal::RosterFull => plain(Kind::RosterFull),
        Refusal::TenantFull(bound) => pb::Refused { number: *bound, ..plain(Kind::TenantFull) },
        Refusal::StaleVersion(version) => {
            pb::Refused { number: *version, ..plain(Kind::StaleVersion) }
        }
        Refusal::ArchiveFull(limit) => pb::Refused { number: *limit, ..plain(Kind::ArchiveFull) },
        &Refusal::StarsFull(limit, number) => {
            pb::Refused { number, detail: limit.key().to_owned(), ..plain(Kind::StarsFull) }
        }
        &Refusal::Webhook(it) => pb::Refused { number: it as u64, ..plain(Kind::Webhook) },
        Refusal::Paused => plain(Kind::Paused),
        Refusal::Draining => plain(Kind::Draining),
        Refusal::Unsupported(level) => {
            pb::Refused { number: u64::from(*level), ..plain(Kind::Unsupported) }
        }
        Refusal::Registry(refusal) => {
            pb::Refused { number: *refusal as u64, ..plain(Kind::Registry) }
        }
        Refusal::Pool(refusal) => pb::Refused { number: *refusal as u64, ..plain(Kind::Pool) },
        Refusal::AccessRevoked => plain(Kind::AccessRevoked),
        &Refusal::KeyLimitReached { kind, limit, retry_after_s } => {
            let kind = match kind {
                KeyLimit::JobsPerMinute => Kind::JobsPerMinute,
                _ => Kind::ImagesPerDay,
            };
            pb::Refused { number: limit, retry_after_s, ..plain(kind) }
        }
        other => pb::Refused { detail: other.to_string(), ..plain(Kind::Invalid) },
    }
}

fn refusal_from_proto(refused: pb::Refused) -> Result<Refusal, DecodeError> {
    let (number, retry_after_s) = (refused.number, refused.retry_after_s);
    let key_limit = |kind| Refusal::KeyLimitReached { kind, limit: number, retry_after_s };
    Ok(match Kind::try_from(refused.kind).unwrap_or_default() {
        Kind::Unspecified => {
            return Err(DecodeError::new(
                "refused.kind",
                format!("{} is not a kind", refused.kind),
            ));
        }
        Kind::Invalid => Refusal::Invalid(refused.detail),
        Kind::QueueFull if number == 0 => Refusal::QueueFull(limits::QUEUE_JOBS_MAX_FIRST as u64),
        Kind::QueueFull if refused.detail == TENANTS => Refusal::TenantsFull(number),
        Kind::QueueFull => Refusal::QueueFull(number),
        Kind::IdempotencyConflict => {
            let job: Result<JobId, _> = refused.detail.parse();
            let job = job.map_err(|e| DecodeError::new("refused.detail", e.to_string()))?;
            Refusal::IdempotencyConflict(job)
        }
        Kind::JobsPerMinute => key_limit(KeyLimit::JobsPerMinute),
        Kind::ImagesPerDay => key_limit(KeyLimit::ImagesPerDay),
        Kind::UnknownJob => Refusal::UnknownJob,
        Kind::StaleToken => Refusal::StaleToken(FencingToken(number)),
        Kind::NotQueued => Refusal::NotQueued,
        Kind::Terminal => Refusal::Terminal,
        Kind::UnknownNode => Refusal::UnknownNode,
        Kind::StaleIncarnation => Refusal::StaleIncarnation(number),
        Kind::NoSlot => Refusal::NoSlot,
        Kind::NoSpace => Refusal::NoSpace,
        Kind::RosterFull => Refusal::RosterFull,
        Kind::TenantFull => Refusal::TenantFull(number),
        Kind::StaleVersion => Refusal::StaleVersion(number),
        Kind::ArchiveFull => Refusal::ArchiveFull(number),
        Kind::StarsFull => {
            let limit = StarLimit::ALL.into_iter().find(|it| it.key() == refused.detail);
            Refusal::StarsFull(limit.ok_or_else(|| DecodeError::missing("refused.detail"))?, number)
        }
        Kind::Webhook => {
            let known = WebhookRefusal::ALL.iter().find(|it| **it as u64 == number);
            Refusal::Webhook(*known.ok_or_else(|| DecodeError::missing("refused.number"))?)
        }
        Kind::AccessRevoked => Refusal::AccessRevoked,
        Kind::Paused => Refusal::Paused,
        Kind::Draining => Refusal::Draining,
        Kind::Registry => Refusal::Registry(super::registry::refusal_from_proto(number)?),
        Kind::Pool => {
            let refusal = PoolRefusal::from_number(number);
            Refusal::Pool(refusal.ok_or_else(|| DecodeError::missing("refused.number"))?)
        }
        Kind::Unsupported => {
            let level = u32::try_from(number);
            let level = level.map_err(|e| DecodeError::new("refused.number", e.to_string()))?;
            Refusal::Unsupported(level)
        }
    })
}
