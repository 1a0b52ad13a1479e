//! Maps refusals and failures to gRPC statuses, whose code shows whether a client may retry.
//!
//! The table stands at the head of `client.proto`. An unknown outcome is DEADLINE_EXCEEDED and
//! names
//! the job, so that the client can ask again under the same id.

use super::convert::Invalid;
use crate::messages::webhooks;
use crate::messages::{Message, Messages, errors, pools, status_text};
use atelier_artifacts::FetchError;
use atelier_cluster::proposer::ProposeFailure;
use atelier_ports::members::MembersError;
use atelier_proto::metadata::{BOUND, LEADER, RETRY_AFTER, STORAGE};
use atelier_state::Refusal;
use atelier_state::limits::{NODES_MAX, POOLS_MAX, REGISTERED_LORAS_MAX, VERSIONS_MAX};
use atelier_state::pools::PoolRefusal;
use atelier_state::registry::RegistryRefusal;
use atelier_state::stars::StarLimit;
use atelier_state::usage::KeyLimit;
use atelier_state::webhooks::WebhookRefusal;
use std::sync::Arc;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// Seconds to wait for a leader: the longest election fits in.
const RETRY_ELECTION_S: u64 = 1;
/// Seconds to wait for room in a queue: a few pictures are drawn in this time.
const RETRY_FULL_S: u64 = 5;

/// Makes a status with the leader and the seconds to wait, where they are known.
pub fn status(
    code: Code,
    text: impl Into<Messages>,
    leader: Option<&str>,
    retry_after_s: Option<u64>,
) -> Status {
    let mut metadata = MetadataMap::new();
    if let Some(Ok(leader)) = leader.map(MetadataValue::try_from) {
        metadata.insert(LEADER, leader);
    }
    if let Some(seconds) = retry_after_s {
        metadata.insert(RETRY_AFTER, MetadataValue::from(seconds));
    }
    let messages: Messages = text.into();
    let mut status = Status::with_metadata(code, status_text(messages.to_string()), metadata);
    // The source stays in this process, where the HTTP APIs read the codes from it.
    status.set_source(Arc::new(messages));
    status
}

/// No leader or no quorum: nothing was done, and the same call may be repeated.
pub(crate) fn unavailable(text: impl Into<Messages>, leader: Option<&str>) -> Status {
    status(Code::Unavailable, text, leader, Some(RETRY_ELECTION_S))
}

/// The archive cannot be read. Clients report that soon, instead of retrying until their deadline.
pub(crate) fn storage_unavailable(text: Message) -> Status {
    let mut status = status(Code::Unavailable, text, None, Some(RETRY_FULL_S));
    status.metadata_mut().insert(STORAGE, MetadataValue::from_static("1"));
    status
}

impl From<Invalid> for Status {
    fn from(invalid: Invalid) -> Self {
        status(Code::InvalidArgument, invalid.0, None, None)
    }
}

/// What the state refused.
pub(crate) fn refused(refusal: &Refusal) -> Status {
    let (code, retry_after_s) = match refusal {
        Refusal::Invalid(_) => (Code::InvalidArgument, None),
        Refusal::Webhook(WebhookRefusal::NotAllowed) => (Code::InvalidArgument, None),
        Refusal::Webhook(_) => (Code::ResourceExhausted, Some(RETRY_FULL_S)),
        Refusal::QueueFull(_) | Refusal::TenantsFull(_) | Refusal::TenantFull(_) => {
            (Code::ResourceExhausted, Some(RETRY_FULL_S))
        }
        Refusal::KeyLimitReached { retry_after_s, .. } => (Code::ResourceExhausted, Some(*retry_after_s)),
        Refusal::Registry(refusal) => (of_registry(*refusal).0, None),
        Refusal::Pool(refusal) => (code_of_pool(*refusal), None),
        Refusal::RosterFull => (Code::ResourceExhausted, None),
        Refusal::IdempotencyConflict(_) => (Code::AlreadyExists, None),
        Refusal::UnknownJob | Refusal::UnknownNode => (Code::NotFound, None),
        Refusal::StaleToken(_)
        | Refusal::NotQueued
        | Refusal::Terminal
        | Refusal::StaleIncarnation(_)
        | Refusal::NoSlot
        | Refusal::StaleVersion(_)
        | Refusal::Paused
        | Refusal::Draining
        // Clients would wait for RESOURCE_EXHAUSTED to pass, but this needs an operator.
        | Refusal::ArchiveFull(_)
        | Refusal::StarsFull(..)
        | Refusal::Unsupported(_) => (Code::FailedPrecondition, None),
        Refusal::AccessRevoked => (Code::Unauthenticated, None),
        _ => (Code::FailedPrecondition, None),
    };
    let mut status = status(code, describe(refusal), None, retry_after_s);
    let bound = match refusal {
        Refusal::QueueFull(_) | Refusal::TenantsFull(_) => "queue",
        Refusal::Webhook(WebhookRefusal::ClusterFull) => "queue",
        Refusal::TenantFull(_) | Refusal::Webhook(WebhookRefusal::TenantFull) => "tenant",
        Refusal::KeyLimitReached { .. } => "key",
        _ => return status,
    };
    status.metadata_mut().insert(BOUND, MetadataValue::from_static(bound));
    status
}

fn stars_full(limit: StarLimit, value: u64) -> Message {
    match limit {
        StarLimit::TenantJobs | StarLimit::TenantMb => {
            errors::tenant_stars_full(limit.key(), value)
        }
        StarLimit::Jobs | StarLimit::Mb => errors::cluster_stars_full(limit.key(), value),
        _ => errors::star_records_full(value),
    }
}

fn describe(refusal: &Refusal) -> Messages {
    let message = match refusal {
        Refusal::Invalid(_) => errors::invalid_request(refusal),
        Refusal::QueueFull(limit) => errors::queue_full(limit),
        Refusal::TenantsFull(limit) => errors::too_many_tenants(limit),
        Refusal::TenantFull(limit) => errors::tenant_full(limit),
        Refusal::ArchiveFull(limit) => errors::archive_backlog_full(limit),
        &Refusal::StarsFull(limit, value) => stars_full(limit, value),
        Refusal::Webhook(WebhookRefusal::NotAllowed) => webhooks::webhook_not_allowed(),
        Refusal::Webhook(WebhookRefusal::TenantFull) => webhooks::tenant_webhooks_full(),
        Refusal::Webhook(_) => webhooks::cluster_webhooks_full(),
        Refusal::RosterFull => errors::too_many_nodes(NODES_MAX),
        Refusal::IdempotencyConflict(job) => errors::idempotency_conflict(job),
        Refusal::UnknownJob => errors::job_unknown(),
        Refusal::UnknownNode => errors::node_not_registered(),
        Refusal::StaleToken(token) => errors::lease_ended(token.0),
        Refusal::NotQueued => errors::job_not_queued(),
        Refusal::Terminal => errors::job_ended(),
        Refusal::StaleIncarnation(incarnation) => errors::node_restarted(incarnation),
        Refusal::NoSlot => errors::node_slots_full(),
        Refusal::StaleVersion(version) => errors::settings_version_conflict(version),
        Refusal::Paused => errors::queue_paused(),
        Refusal::Draining => errors::node_draining(),
        Refusal::Registry(refusal) => of_registry(*refusal).1,
        Refusal::Pool(refusal) => pools::pool_refused(refusal),
        Refusal::Unsupported(level) => {
            return vec![errors::feature_level_too_low(level), errors::feature_level_rises()]
                .into();
        }
        Refusal::AccessRevoked => errors::access_revoked(),
        Refusal::KeyLimitReached { kind, limit, retry_after_s } => match kind {
            KeyLimit::JobsPerMinute => errors::key_jobs_limit(limit, retry_after_s),
            _ => errors::key_images_limit(limit, retry_after_s),
        },
        _ => errors::invalid_request(refusal),
    };
    message.into()
}

fn of_registry(refusal: RegistryRefusal) -> (Code, Message) {
    let conflict = |message| (Code::FailedPrecondition, message);
    let full = |message| (Code::ResourceExhausted, message);
    match refusal {
        RegistryRefusal::UnknownVersion => (Code::NotFound, errors::model_unknown()),
        RegistryRefusal::NameTaken => (Code::AlreadyExists, errors::model_name_taken()),
        RegistryRefusal::AlreadyRegistered => (Code::AlreadyExists, errors::model_registered()),
        RegistryRefusal::VersionsFull => full(errors::too_many_models(VERSIONS_MAX)),
        RegistryRefusal::LorasFull => full(errors::too_many_registered_loras(REGISTERED_LORAS_MAX)),
        RegistryRefusal::WrongVersion => conflict(errors::node_model_ineligible()),
        RegistryRefusal::InUse => conflict(errors::model_in_use()),
        RegistryRefusal::RolloutInProgress => conflict(errors::rollout_in_progress()),
        RegistryRefusal::WrongPhase => conflict(errors::rollout_phase_changed()),
        RegistryRefusal::Pinned => conflict(errors::model_pinned()),
        RegistryRefusal::Mixed => conflict(errors::rollout_with_mixed_versions()),
        RegistryRefusal::NoActiveVersion => conflict(errors::no_active_model()),
    }
}

/// As [`refused`], with the names of the pool and of the job's tenant.
pub(crate) fn refused_by_pool(refusal: PoolRefusal, pool: &str, tenant: &str) -> Status {
    let message = match refusal {
        PoolRefusal::Unknown => pools::pool_unknown(pool),
        PoolRefusal::Protocol => pools::pool_protocol_differs(pool),
        PoolRefusal::NameTaken => pools::pool_name_taken(pool),
        PoolRefusal::Tenant => pools::pool_forbids_tenant(pool, tenant),
        PoolRefusal::InUse => pools::pool_in_use(pool),
        PoolRefusal::Full => pools::too_many_pools(POOLS_MAX),
        _ => pools::pool_refused(refusal),
    };
    message.status(code_of_pool(refusal))
}

fn code_of_pool(refusal: PoolRefusal) -> Code {
    match refusal {
        PoolRefusal::Unknown => Code::NotFound,
        PoolRefusal::Tenant | PoolRefusal::KeyScope => Code::PermissionDenied,
        _ => Code::FailedPrecondition,
    }
}

/// A bug or a panic on this node.
pub(crate) fn internal(reason: impl std::fmt::Display) -> Status {
    errors::internal_error(reason).status(Code::Internal)
}

/// Why an artifact could not be fetched.
pub(crate) fn not_fetched(error: FetchError) -> Status {
    match error {
        FetchError::NotFound(digest) => errors::artifact_not_found(digest).status(Code::NotFound),
        FetchError::Unavailable { digest, silent } => {
            unavailable(errors::artifact_unavailable(digest, silent), None)
        }
        FetchError::Archive { digest, detail } => {
            storage_unavailable(errors::archived_image_unreadable(digest, detail))
        }
    }
}

/// The unfinished jobs take all the bytes that they may.
pub(crate) fn bytes_full(bytes: u64, bytes_max: u64) -> Status {
    let text = errors::queue_bytes_full(bytes, bytes_max);
    let mut status = status(Code::ResourceExhausted, text, None, Some(RETRY_FULL_S));
    status.metadata_mut().insert(BOUND, MetadataValue::from_static("queue"));
    status
}

/// Refuses a job because this node's image store is at its limit.
pub(crate) fn image_store_full(bytes: u64, bytes_max: u64) -> Status {
    no_space(errors::image_store_full(bytes / 1_000_000, bytes_max / 1_000_000))
}

/// Refuses a job because this node cannot store its images.
pub(crate) fn no_space(text: Message) -> Status {
    let mut status = status(Code::ResourceExhausted, text, None, Some(RETRY_FULL_S));
    status.metadata_mut().insert(BOUND, MetadataValue::from_static("queue"));
    status
}

/// Why a command did not get into the log, as far as is known. `what` names the thing to ask for
/// again where the outcome is unknown, for example `job 01ABC…`.
pub(crate) fn not_proposed(failure: &ProposeFailure, what: &str, leader: Option<&str>) -> Status {
    match failure {
        ProposeFailure::Unknown(reason) => {
            status(Code::DeadlineExceeded, errors::outcome_unknown(what, reason), leader, None)
        }
        ProposeFailure::Refused(reason) => {
            status(Code::InvalidArgument, errors::invalid_request(reason), leader, None)
        }
        ProposeFailure::Busy => status(
            Code::ResourceExhausted,
            errors::too_many_proposals(),
            leader,
            Some(RETRY_FULL_S),
        ),
        ProposeFailure::Unavailable => unavailable(errors::leader_timeout(), leader),
        ProposeFailure::Stopped(reason) => unavailable(errors::node_stopped(reason), leader),
    }
}

/// Why the membership was not changed.
pub(crate) fn not_changed(error: &MembersError) -> Status {
    match error {
        MembersError::NotLeader { leader } => unavailable(
            errors::leader_unavailable(error),
            leader.as_ref().map(|(_, address)| address.as_str()),
        ),
        MembersError::Refused(_) => {
            errors::membership_change_refused(error).status(Code::FailedPrecondition)
        }
        MembersError::Behind(_) => {
            errors::membership_change_refused(error).status(Code::OutOfRange)
        }
        MembersError::Unknown(_) => {
            errors::membership_change_unknown(error).status(Code::DeadlineExceeded)
        }
    }
}

/// Peers tell a newcomer that is behind by a code of its own; to clients it is one more thing that
/// the state forbids.
pub(crate) fn behind_for_clients(refusal: Status) -> Status {
    if refusal.code() != Code::OutOfRange {
        return refusal;
    }
    errors::membership_change_refused(refusal.message()).status(Code::FailedPrecondition)
}
