//! Encodes and decodes commands.
//!
//! The format of a command is the feature level that it needs: what the version before understands
//! keeps its bytes and its format, so that both can run in one cluster.

use super::records::{author_from_proto, author_to_proto, change_from_proto, change_to_proto};
use super::{
    COMMAND_FORMAT, DecodeError, array, auth, check_format, cluster, fleet, history, pools,
    regions, registry, webhooks,
};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::command::Command as Kind;
use atelier_state::blame::Cause;
use atelier_state::cluster::ClusterChange;
use atelier_state::fleet::FleetChange;
use atelier_state::space::SpaceClaim;
use atelier_state::{
    AllocateNode, Archive, ArtifactRef, Assign, Author, Cancel, ChangeAuth, ChangeRegions,
    ChangeRegistry, Command, Complete, Digest, Expire, Fail, FencingToken, Forget, ForgetKeys,
    JobId, LogIndex, NodeId, NoteAct, RaiseFeatures, RegisterNode, Release, RemoveNode, Revoke,
    RevokeReason, SetArchive, SetNode, SetSettings, Submit, TenantKey, Warning, limits,
};
use bytes::Bytes;

/// Encodes a command.
pub fn command_to_proto(command: &Command) -> pb::Command {
    let kind = match command {
        Command::Submit(submit) => Kind::Submit(submit_to_proto(submit)),
        Command::Assign(assign) => Kind::Assign(pb::Assign {
            job: job_bytes(assign.job),
            node: assign.node.0,
            incarnation: assign.incarnation,
        }),
        Command::Complete(complete) => Kind::Complete(pb::Complete {
            job: job_bytes(complete.job),
            token: complete.token.0,
            artifacts: complete.artifacts.iter().map(artifact_to_proto).collect(),
            warnings: warnings_to_proto(&complete.warnings),
            finished_ms: complete.finished_ms,
        }),
        Command::Fail(fail) => Kind::Fail(fail_to_proto(fail)),
        Command::Revoke(revoke) => Kind::Revoke(pb::Revoke {
            job: job_bytes(revoke.job),
            token: revoke.token.0,
            reason: reason_to_proto(revoke.reason).into(),
        }),
        Command::Cancel(cancel) => Kind::Cancel(pb::Cancel {
            job: job_bytes(cancel.job),
            reason: cancel.reason.clone(),
            finished_ms: cancel.finished_ms,
        }),
        Command::Forget(forget) => {
            Kind::Forget(pb::Forget { jobs: forget.jobs.iter().copied().map(job_bytes).collect() })
        }
        Command::AllocateNode(allocate) => {
            Kind::AllocateNode(pb::AllocateNode { address: allocate.address.clone() })
        }
        Command::RegisterNode(register) => Kind::RegisterNode(register_to_proto(register)),
        Command::RemoveNode(RemoveNode { node, author }) => {
            let author = (*author != Author::default()).then(|| author_to_proto(author));
            Kind::RemoveNode(pb::RemoveNode { node: node.0, author })
        }
        later => later_to_proto(later),
    };
    pb::Command { format: command.features(), command: Some(kind) }
}

/// Encodes what came with the feature levels 2 to 13.
fn later_to_proto(command: &Command) -> Kind {
    match command {
        Command::Release(release) => Kind::Release(pb::Release {
            jobs: release.jobs.iter().copied().map(job_bytes).collect(),
        }),
        Command::Expire(expire) => {
            Kind::Expire(pb::Expire { job: job_bytes(expire.job), finished_ms: expire.finished_ms })
        }
        Command::ForgetKeys(forget) => Kind::ForgetKeys(pb::ForgetKeys {
            keys: forget.keys.iter().map(key_to_proto).collect(),
        }),
        Command::SetSettings(set) => Kind::SetSettings(pb::SetSettings {
            expected_version: set.expected_version,
            changes: set.changes.iter().map(change_to_proto).collect(),
            author: Some(author_to_proto(&set.author)),
        }),
        Command::SetNode(set) => Kind::SetNode(pb::SetNode {
            node: set.node.0,
            draining: set.draining,
            labels_set: set.labels_set.clone(),
            labels_removed: set.labels_removed.clone(),
            author: Some(author_to_proto(&set.author)),
        }),
        Command::RaiseFeatures(RaiseFeatures { level }) => {
            Kind::RaiseFeatures(pb::RaiseFeatures { level: *level })
        }
        Command::Mark => Kind::Mark(pb::Mark {}),
        Command::NoteAct(note) => Kind::NoteAct(pb::NoteAct {
            act: note.act.clone(),
            author: Some(author_to_proto(&note.author)),
        }),
        Command::ChangeRegistry(command) => Kind::ChangeRegistry(pb::ChangeRegistry {
            change: Some(registry::change_to_proto(&command.change)),
            author: Some(author_to_proto(&command.author)),
        }),
        Command::ChangeRegions(command) => Kind::ChangeRegions(pb::ChangeRegions {
            change: Some(regions::change_to_proto(&command.change)),
            author: Some(author_to_proto(&command.author)),
        }),
        Command::ChangeAuth(command) => Kind::ChangeAuth(pb::ChangeAuth {
            change: Some(auth::change_to_proto(&command.change)),
            author: Some(author_to_proto(&command.author)),
        }),
        Command::SetArchive(SetArchive { job, archive }) => {
            Kind::SetArchive(pb::SetArchive { job: job_bytes(*job), archive: *archive as u32 })
        }
        later => level_14_to_proto(later),
    }
}

/// Encodes what came with feature level 14 and later ones.
fn level_14_to_proto(command: &Command) -> Kind {
    match command {
        Command::ChangeCluster(change) => cluster::change_to_proto(change),
        Command::Decline(job, token) => {
            Kind::Decline(pb::Decline { job: job_bytes(*job), token: token.0 })
        }
        &Command::ClaimSpace(job, token, claim) => Kind::ClaimSpace(pb::ClaimSpace {
            job: job_bytes(job),
            token: token.0,
            bytes: claim.bytes(),
            waits: matches!(claim, SpaceClaim::Await(_)),
        }),
        Command::OfferSlot(job, token) => {
            Kind::OfferSlot(pb::OfferSlot { job: job_bytes(*job), token: token.0 })
        }
        Command::FailExternal(fail) => Kind::FailExternal(fail_to_proto(fail)),
        Command::EndAttempt(fail, cause) => Kind::EndAttempt(failure_to_proto(fail, *cause)),
        Command::Defer(fail, cause) => Kind::Defer(failure_to_proto(fail, *cause)),
        Command::LoseLease(fail) => Kind::LoseLease(fail_to_proto(fail)),
        Command::ChangeHistory(change) => history::change_to_proto(*change),
        &Command::TooLarge(ref fail, missing_bytes) => {
            Kind::TooLarge(pb::TooLarge { fail: Some(fail_to_proto(fail)), missing_bytes })
        }
        Command::OnBehalfOf(caller, command) => Kind::OnBehalfOf(Box::new(pb::OnBehalfOf {
            caller: Some(auth::caller_to_proto(*caller)),
            command: Some(Box::new(command_to_proto(command))),
        })),
        Command::Identified(id, command) => Kind::Identified(Box::new(pb::Identified {
            id: Some(crate::requests::id_to_proto(*id)),
            command: Some(Box::new(command_to_proto(command))),
        })),
        Command::ChangeFleet(change) => fleet::change_to_proto(change),
        Command::ChangePools(change) => pools::change_to_proto(change),
        Command::Charge(charge) => Kind::Charge(fleet::charge_to_proto(charge)),
        Command::Metered(consumed, command) => Kind::Metered(Box::new(pb::Metered {
            consumed: fleet::consumption_to_proto(*consumed),
            command: Some(Box::new(command_to_proto(command))),
        })),
        Command::SetArchiveOf(set, accepted) => Kind::SetArchiveOf(pb::SetArchiveOf {
            job: Some(accepted_to_proto((set.job, *accepted))),
            archive: set.archive as u32,
        }),
        Command::Delete(jobs) => Kind::Delete(pb::DeleteAccepted {
            jobs: jobs.iter().copied().map(accepted_to_proto).collect(),
        }),
        Command::WithWebhook(target, command) => webhooks::submit_to_proto(target, command),
        Command::SetDelivery(set) => webhooks::set_to_proto(set),
        other => crate::without_encoding(other),
    }
}

/// Decodes a command. Whether it makes sense is for `State::apply` to say.
///
/// # Errors
/// When a field cannot be what it should be, or the command is of a kind or format that this version does not know.
pub fn command_from_proto(command: pb::Command) -> Result<Command, DecodeError> {
    check_format("command.format", command.format, COMMAND_FORMAT)?;
    let format = command.format;
    let kind = command.command.ok_or_else(|| DecodeError::missing("command").newer())?;
    let command = command_of(kind)?;
    if format < command.features() {
        let needed = command.features();
        let reason = format!("format {format} of a command that needs format {needed}");
        return Err(DecodeError::new("command.format", reason));
    }
    Ok(command)
}

fn command_of(kind: Kind) -> Result<Command, DecodeError> {
    Ok(match kind {
        Kind::Submit(submit) => Command::Submit(submit_from_proto(submit)?),
        Kind::Assign(assign) => Command::Assign(Assign {
            job: job("assign.job", &assign.job)?,
            node: NodeId(assign.node),
            incarnation: assign.incarnation,
        }),
        Kind::Complete(complete) => Command::Complete(Complete {
            job: job("complete.job", &complete.job)?,
            token: FencingToken(complete.token),
            artifacts: artifacts_from_proto("complete.artifacts", complete.artifacts)?,
            warnings: warnings_from_proto(complete.warnings),
            finished_ms: complete.finished_ms,
        }),
        Kind::Fail(fail) => Command::Fail(fail_from_proto(fail)?),
        Kind::Revoke(revoke) => Command::Revoke(Revoke {
            job: job("revoke.job", &revoke.job)?,
            token: FencingToken(revoke.token),
            reason: reason_from_proto(revoke.reason)?,
        }),
        Kind::Cancel(cancel) => Command::Cancel(Cancel {
            job: job("cancel.job", &cancel.job)?,
            reason: cancel.reason,
            finished_ms: cancel.finished_ms,
        }),
        Kind::Forget(forget) => {
            Command::Forget(Forget { jobs: jobs("forget.jobs", &forget.jobs)? })
        }
        Kind::AllocateNode(allocate) => {
            Command::AllocateNode(AllocateNode { address: allocate.address })
        }
        Kind::RegisterNode(register) => Command::RegisterNode(register_from_proto(register)),
        Kind::RemoveNode(remove) => Command::RemoveNode(RemoveNode {
            node: NodeId(remove.node),
            author: author_from_proto(remove.author),
        }),
        later => later_from_proto(later)?,
    })
}

/// Decodes what came with feature level 2 and later ones.
fn later_from_proto(kind: Kind) -> Result<Command, DecodeError> {
    Ok(match kind {
        Kind::Release(release) => {
            Command::Release(Release { jobs: jobs("release.jobs", &release.jobs)? })
        }
        Kind::Expire(expire) => Command::Expire(Expire {
            job: job("expire.job", &expire.job)?,
            finished_ms: expire.finished_ms,
        }),
        Kind::ForgetKeys(forget) => Command::ForgetKeys(ForgetKeys {
            keys: forget.keys.into_iter().map(key_from_proto).collect(),
        }),
        Kind::SetSettings(set) => Command::SetSettings(SetSettings {
            expected_version: set.expected_version,
            changes: set.changes.into_iter().map(change_from_proto).collect::<Result<_, _>>()?,
            author: author_from_proto(set.author),
        }),
        Kind::SetNode(set) => Command::SetNode(SetNode {
            node: NodeId(set.node),
            draining: set.draining,
            labels_set: set.labels_set,
            labels_removed: set.labels_removed,
            author: author_from_proto(set.author),
        }),
        Kind::RaiseFeatures(pb::RaiseFeatures { level }) if level > limits::FEATURES => {
            let latest = limits::FEATURES;
            let reason = format!("feature level {level} is not 1..={latest}; upgrade this node");
            return Err(DecodeError::new("raise_features.level", reason).newer());
        }
        Kind::RaiseFeatures(pb::RaiseFeatures { level }) => {
            Command::RaiseFeatures(RaiseFeatures { level })
        }
        Kind::Mark(pb::Mark {}) => Command::Mark,
        Kind::NoteAct(note) => {
            Command::NoteAct(NoteAct { act: note.act, author: author_from_proto(note.author) })
        }
        Kind::ChangeRegistry(command) => Command::ChangeRegistry(Box::new(ChangeRegistry {
            change: registry::change_from_proto(command.change)?,
            author: author_from_proto(command.author),
        })),
        Kind::ChangeRegions(command) => Command::ChangeRegions(ChangeRegions {
            change: regions::change_from_proto(command.change)?,
            author: author_from_proto(command.author),
        }),
        Kind::ChangeAuth(command) => Command::ChangeAuth(Box::new(ChangeAuth {
            change: auth::change_from_proto(command.change)?,
            author: author_from_proto(command.author),
        })),
        Kind::SetArchive(set) => Command::SetArchive(SetArchive {
            job: job("set_archive.job", &set.job)?,
            archive: archive_from_proto(set.archive)?,
        }),
        later => level_14_from_proto(later)?,
    })
}

fn level_14_from_proto(kind: Kind) -> Result<Command, DecodeError> {
    Ok(match kind {
        Kind::IdentifyCluster(pb::IdentifyCluster { id, upgraded }) => {
            Command::ChangeCluster(ClusterChange::Identify { id, is_upgraded: upgraded })
        }
        Kind::ReportStorage(storage) => {
            let (node, report) = cluster::storage_from_proto(storage);
            Command::ChangeCluster(ClusterChange::ReportStorage(node, report))
        }
        Kind::Decline(it) => Command::Decline(job("decline.job", &it.job)?, FencingToken(it.token)),
        Kind::OfferSlot(it) => {
            Command::OfferSlot(job("offer.job", &it.job)?, FencingToken(it.token))
        }
        Kind::FailExternal(fail) => Command::FailExternal(fail_from_proto(fail)?),
        Kind::EndAttempt(it) => failure_from_proto(it, Command::EndAttempt)?,
        Kind::Defer(it) => failure_from_proto(it, Command::Defer)?,
        Kind::ReportSpace(space) => {
            let (node, space) = cluster::space_from_proto(space);
            Command::ChangeCluster(ClusterChange::ReportSpace(node, space))
        }
        Kind::Restore(at_ms) => Command::ChangeCluster(ClusterChange::Restore(at_ms)),
        Kind::Erase(step) => crate::erasure::step_from_proto(step)?,
        Kind::TooLarge(it) => {
            Command::TooLarge(fail_from_proto(it.fail.unwrap_or_default())?, it.missing_bytes)
        }
        Kind::ReportMemory(memory) => {
            let (node, memory) = fleet::memory_from_proto(&memory);
            Command::ChangeFleet(FleetChange::ReportMemory(node, memory))
        }
        Kind::OnBehalfOf(outer) => {
            let command = outer.command.ok_or_else(|| DecodeError::missing("command"))?;
            let caller = auth::caller_from_proto(outer.caller)?;
            Command::OnBehalfOf(caller, Box::new(command_from_proto(*command)?))
        }
        Kind::JoinFleet(pb::JoinFleet { address, region, nonce }) => {
            Command::ChangeFleet(FleetChange::Join { address, region, nonce })
        }
        Kind::EnrollWorker(it) => Command::ChangeFleet(fleet::enrollment_from_proto(it)?),
        Kind::CreateWorkerKey(it) => Command::ChangeFleet(fleet::new_key_from_proto(it)?),
        Kind::RevokeWorkerKey(it) => {
            Command::ChangeFleet(FleetChange::RevokeKey(it.id, author_from_proto(it.author)))
        }
        Kind::SetDefaults(defaults) => {
            let (label, defaults) = fleet::defaults_from_proto(defaults);
            Command::ChangeFleet(FleetChange::SetDefaults(label, defaults))
        }
        Kind::Charge(charge) => Command::Charge(fleet::charge_from_proto(charge)?),
        Kind::Metered(outer) => {
            let command = outer.command.ok_or_else(|| DecodeError::missing("command"))?;
            let consumed = fleet::consumption_from_proto(outer.consumed);
            Command::Metered(consumed, Box::new(command_from_proto(*command)?))
        }
        Kind::SetArchiveOf(set) => {
            let (job, accepted) = accepted_from_proto(&set.job.unwrap_or_default())?;
            let archive = archive_from_proto(set.archive)?;
            Command::SetArchiveOf(SetArchive { job, archive }, accepted)
        }
        Kind::Delete(delete) => {
            Command::Delete(delete.jobs.iter().map(accepted_from_proto).collect::<Result<_, _>>()?)
        }
        Kind::WithWebhook(outer) => webhooks::submit_from_proto(*outer)?,
        Kind::SetDelivery(set) => webhooks::set_from_proto(&set)?,
        later => level_27_from_proto(later)?,
    })
}

fn level_27_from_proto(kind: Kind) -> Result<Command, DecodeError> {
    Ok(match kind {
        Kind::Identified(outer) => {
            let command = outer.command.ok_or_else(|| DecodeError::missing("command"))?;
            let id = crate::requests::id_from_proto(outer.id)?;
            Command::Identified(id, Box::new(command_from_proto(*command)?))
        }
        Kind::LoseLease(fail) => Command::LoseLease(fail_from_proto(fail)?),
        Kind::MarkStorage(it) => {
            Command::ChangeCluster(ClusterChange::MarkStorage(NodeId(it.node), it.location))
        }
        Kind::ClaimSpace(it) => {
            let claim = if it.waits { SpaceClaim::Await } else { SpaceClaim::Reserve };
            Command::ClaimSpace(job("claim.job", &it.job)?, FencingToken(it.token), claim(it.bytes))
        }
        Kind::DateHistory(date) => history::date_from_proto(date),
        Kind::ResumeLease(resume) => history::resume_from_proto(&resume)?,
        other => Command::pools(pools::change_from_proto(other)?),
    })
}

fn accepted_to_proto((job, accepted): (JobId, LogIndex)) -> pb::AcceptedJob {
    pb::AcceptedJob { job: job_bytes(job), accepted_index: accepted.0 }
}

fn accepted_from_proto(accepted: &pb::AcceptedJob) -> Result<(JobId, LogIndex), DecodeError> {
    Ok((job("accepted_job.job", &accepted.job)?, LogIndex(accepted.accepted_index)))
}

fn failure_to_proto(fail: &Fail, cause: Cause) -> pb::EndAttempt {
    pb::EndAttempt { fail: Some(fail_to_proto(fail)), cause: cause as u32 }
}

fn failure_from_proto(
    failure: pb::EndAttempt,
    command: fn(Fail, Cause) -> Command,
) -> Result<Command, DecodeError> {
    let cause = Cause::from_number(failure.cause).ok_or_else(|| DecodeError::missing("cause"))?;
    Ok(command(fail_from_proto(failure.fail.unwrap_or_default())?, cause))
}

fn fail_to_proto(fail: &Fail) -> pb::Fail {
    let Fail { job, token, error, permanent, finished_ms } = fail.clone();
    pb::Fail { job: job_bytes(job), token: token.0, error, permanent, finished_ms }
}

fn fail_from_proto(fail: pb::Fail) -> Result<Fail, DecodeError> {
    let pb::Fail { job: id, token, error, permanent, finished_ms } = fail;
    let (job, token) = (job("fail.job", &id)?, FencingToken(token));
    Ok(Fail { job, token, error, permanent, finished_ms })
}

pub(crate) fn register_to_proto(register: &RegisterNode) -> pb::RegisterNode {
    pb::RegisterNode {
        node: register.node.0,
        address: register.address.clone(),
        incarnation: register.incarnation,
        slots: register.slots,
        class: register.class.clone(),
        model: register.model.clone(),
        serves: register.serves.as_deref().map(str::to_owned),
        witness: register.witness,
    }
}

pub(crate) fn register_from_proto(register: pb::RegisterNode) -> RegisterNode {
    RegisterNode {
        node: NodeId(register.node),
        address: register.address,
        incarnation: register.incarnation,
        slots: register.slots,
        class: register.class,
        model: register.model,
        serves: register.serves.map(Into::into),
        witness: register.witness,
    }
}

fn key_to_proto(key: &TenantKey) -> pb::TenantKey {
    pb::TenantKey { tenant: key.tenant.to_string(), key: key.key.to_string() }
}

fn key_from_proto(key: pb::TenantKey) -> TenantKey {
    TenantKey { tenant: key.tenant.into(), key: key.key.into() }
}

/// Encodes an accepted job.
pub fn submit_to_proto(submit: &Submit) -> pb::Submit {
    pb::Submit {
        job: job_bytes(submit.job),
        tenant: submit.tenant.to_string(),
        idempotency_key: submit.idempotency_key.as_deref().map(str::to_owned),
        priority: submit.priority.into(),
        kind: submit.kind.to_string(),
        parameters: submit.parameters.clone(),
        traceparent: submit.traceparent.clone(),
        tracestate: submit.tracestate.clone(),
        submitted_ms: submit.submitted_ms,
        attempts_max: submit.attempts_max,
        deadline_ms: submit.deadline_ms,
        max_runtime_s: submit.max_runtime_s,
        // Format 1 has no cost, and 0 is read as 1.
        cost: if submit.cost == 1 { 0 } else { submit.cost },
        retry_of: submit.retry_of.map(job_bytes),
        model: submit.model.as_deref().map(str::to_owned),
        queue: submit.queue.as_deref().map(str::to_owned),
        warnings: warnings_to_proto(&submit.warnings),
        keep: submit.keep,
    }
}

/// Decodes an accepted job.
pub fn submit_from_proto(submit: pb::Submit) -> Result<Submit, DecodeError> {
    let priority = u8::try_from(submit.priority).map_err(|_| {
        DecodeError::new("submit.priority", format!("{} is above {}", submit.priority, u8::MAX))
    })?;
    Ok(Submit {
        job: job("submit.job", &submit.job)?,
        tenant: submit.tenant.into(),
        idempotency_key: submit.idempotency_key.map(Into::into),
        priority,
        kind: submit.kind.into(),
        // A copy: they are kept as long as the job, and would keep all that came with them.
        parameters: Bytes::copy_from_slice(&submit.parameters),
        traceparent: submit.traceparent,
        tracestate: submit.tracestate,
        submitted_ms: submit.submitted_ms,
        attempts_max: submit.attempts_max,
        deadline_ms: submit.deadline_ms,
        max_runtime_s: submit.max_runtime_s,
        cost: submit.cost.max(1),
        retry_of: submit.retry_of.map(|id| job("submit.retry_of", &id)).transpose()?,
        model: submit.model.map(Into::into),
        queue: submit.queue.map(Into::into),
        warnings: warnings_from_proto(submit.warnings),
        keep: submit.keep,
    })
}

/// Decodes a job's archive state.
pub fn archive_from_proto(number: u32) -> Result<Archive, DecodeError> {
    let known = Archive::ALL.into_iter().find(|known| *known as u32 == number);
    known.ok_or_else(|| DecodeError::missing("archive").newer())
}

/// Encodes a job's warnings.
pub fn warnings_to_proto(warnings: &[Warning]) -> Vec<pb::JobWarning> {
    let encode = |Warning { code, field, message }| pb::JobWarning { code, field, message };
    warnings.iter().cloned().map(encode).collect()
}

/// Decodes a job's warnings.
pub fn warnings_from_proto(warnings: Vec<pb::JobWarning>) -> Vec<Warning> {
    let decode = |pb::JobWarning { code, field, message }| Warning { code, field, message };
    kept(warnings.into_iter().map(decode).collect())
}

/// Encodes a reference to an artifact.
pub fn artifact_to_proto(artifact: &ArtifactRef) -> pb::ArtifactRef {
    pb::ArtifactRef {
        digest: Bytes::copy_from_slice(&artifact.digest.0),
        bytes: artifact.bytes,
        media_type: artifact.media_type.clone(),
        holders: artifact.holders.iter().map(|node| node.0).collect(),
    }
}

/// Decodes the artifacts of a job.
pub fn artifacts_from_proto(
    what: &'static str,
    artifacts: Vec<pb::ArtifactRef>,
) -> Result<Vec<ArtifactRef>, DecodeError> {
    let decode = |artifact: pb::ArtifactRef| {
        Ok(ArtifactRef {
            digest: Digest(array(what, &artifact.digest)?),
            bytes: artifact.bytes,
            media_type: artifact.media_type,
            holders: kept(artifact.holders.into_iter().map(NodeId).collect()),
        })
    };
    artifacts.into_iter().map(decode).collect::<Result<_, _>>().map(kept)
}

/// Gives a vector the size of what it holds. A decoded one has room for four at least, and collected in place it keeps
/// that: some 300 bytes in each of a million jobs.
pub fn kept<T>(mut decoded: Vec<T>) -> Vec<T> {
    decoded.shrink_to_fit();
    decoded
}

/// Encodes a job id.
pub fn job_bytes(job: JobId) -> Bytes {
    Bytes::copy_from_slice(&job.to_bytes())
}

/// Decodes a job id.
pub fn job(what: &'static str, bytes: &[u8]) -> Result<JobId, DecodeError> {
    Ok(JobId::from_bytes(array(what, bytes)?))
}

fn jobs(what: &'static str, ids: &[Bytes]) -> Result<Vec<JobId>, DecodeError> {
    ids.iter().map(|bytes| job(what, bytes)).collect()
}

fn reason_to_proto(reason: RevokeReason) -> pb::RevokeReason {
    match reason {
        RevokeReason::Silent => pb::RevokeReason::Silent,
        RevokeReason::Drained => pb::RevokeReason::Drained,
        RevokeReason::Restarted => pb::RevokeReason::Restarted,
    }
}

fn reason_from_proto(number: i32) -> Result<RevokeReason, DecodeError> {
    let reason = pb::RevokeReason::try_from(number).unwrap_or_default();
    match reason {
        pb::RevokeReason::Silent => Ok(RevokeReason::Silent),
        pb::RevokeReason::Drained => Ok(RevokeReason::Drained),
        pb::RevokeReason::Restarted => Ok(RevokeReason::Restarted),
        pb::RevokeReason::Unspecified => {
            Err(DecodeError::new("revoke.reason", format!("{number} is not a reason")))
        }
    }
}
