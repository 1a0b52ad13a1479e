//! Encodes and decodes the access policy and its changes.

use super::{DecodeError, array};
use crate::command::{job, job_bytes};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::auth_change::Change;
use atelier_proto::peer::v1::on_behalf_of;
use atelier_state::Digest;
use atelier_state::JobId;
use atelier_state::NodeId;
use atelier_state::auth::{Anonymous, ApiKey, Auth, AuthChange, Caller, Role};
use std::sync::Arc;

pub(crate) fn change_to_proto(change: &AuthChange) -> pb::AuthChange {
    let change = match change {
        AuthChange::Create(key) => Change::Create(key_to_proto(key)),
        AuthChange::Revoke(id) => Change::Revoke(*id),
        AuthChange::SetAnonymous(level) => Change::SetAnonymous(*level as u32),
        AuthChange::Init(key) => Change::Init(key_to_proto(key)),
    };
    pb::AuthChange { change: Some(change) }
}

pub(crate) fn change_from_proto(change: Option<pb::AuthChange>) -> Result<AuthChange, DecodeError> {
    let change = change.and_then(|change| change.change);
    Ok(match change.ok_or_else(|| DecodeError::missing("auth.change").newer())? {
        Change::Create(key) => AuthChange::Create(key_from_proto(key)?),
        Change::Revoke(id) => AuthChange::Revoke(id),
        Change::SetAnonymous(level) => AuthChange::SetAnonymous(anonymous_from_proto(level)?),
        Change::Init(key) => AuthChange::Init(key_from_proto(key)?),
    })
}

pub(crate) fn caller_to_proto(caller: Caller) -> on_behalf_of::Caller {
    match caller {
        Caller::Key(id) => on_behalf_of::Caller::Key(id),
        Caller::Anonymous(level) => on_behalf_of::Caller::Anonymous(level as u32),
        Caller::Worker(node) => on_behalf_of::Caller::Worker(node.0),
        other => crate::without_encoding(&other),
    }
}

pub(crate) fn caller_from_proto(
    caller: Option<on_behalf_of::Caller>,
) -> Result<Caller, DecodeError> {
    Ok(match caller.ok_or_else(|| DecodeError::missing("caller").newer())? {
        on_behalf_of::Caller::Key(id) => Caller::Key(id),
        on_behalf_of::Caller::Anonymous(level) => Caller::Anonymous(anonymous_from_proto(level)?),
        on_behalf_of::Caller::Worker(node) => Caller::Worker(NodeId(node)),
    })
}

/// Encodes the access policy for a snapshot.
pub fn auth_to_proto(auth: &Auth) -> pb::AuthSnapshot {
    pb::AuthSnapshot {
        keys: auth.keys.values().map(|key| key_to_proto(key)).collect(),
        anonymous: auth.anonymous as u32,
        configured: auth.is_configured,
    }
}

/// Decodes the access policy of a snapshot.
///
/// # Errors
/// For a hash of the wrong length, and for a role or level that this version does not know.
pub fn auth_from_proto(auth: pb::AuthSnapshot) -> Result<Auth, DecodeError> {
    let entry = |key| key_from_proto(key).map(|key| (key.id, Arc::new(key)));
    Ok(Auth {
        keys: auth.keys.into_iter().map(entry).collect::<Result<_, _>>()?,
        anonymous: anonymous_from_proto(auth.anonymous)?,
        is_configured: auth.configured,
    })
}

fn key_to_proto(key: &ApiKey) -> pb::StoredKey {
    let ApiKey { id, name, role, tenant, created_ms, expires_ms, hash } = key.clone();
    let (role, hash) = (role as u32, hash.0.to_vec().into());
    pb::StoredKey { id, name, role, tenant, created_ms, expires_ms, hash }
}

fn key_from_proto(key: pb::StoredKey) -> Result<ApiKey, DecodeError> {
    let pb::StoredKey { id, name, role, tenant, created_ms, expires_ms, hash } = key;
    let role = Role::ALL.into_iter().find(|known| *known as u32 == role);
    let role = role.ok_or_else(|| DecodeError::missing("key.role").newer())?;
    let hash = Digest(array("key.hash", &hash)?);
    Ok(ApiKey { id, name, role, tenant, created_ms, expires_ms, hash })
}

fn anonymous_from_proto(level: u32) -> Result<Anonymous, DecodeError> {
    let known = Anonymous::ALL.into_iter().find(|known| *known as u32 == level);
    known.ok_or_else(|| DecodeError::missing("auth.anonymous").newer())
}

/// Encodes the API key of a job for a snapshot.
pub fn job_key_to_proto((job, key): (&JobId, &u64)) -> pb::JobApiKey {
    pb::JobApiKey { job: job_bytes(*job), key: *key }
}

/// Decodes what [`job_key_to_proto`] returns.
///
/// # Errors
/// The job's id has another length.
pub fn job_key_from_proto(record: pb::JobApiKey) -> Result<(JobId, u64), DecodeError> {
    Ok((job("api_keys.job", &record.job)?, record.key))
}
