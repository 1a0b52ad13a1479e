//! Encodes and decodes snapshots: the state and its position in the log.

use super::SNAPSHOT_FORMAT;
use super::chunks::Chunks;
use super::entry::{log_id_from_proto, log_id_to_proto, membership_to_proto, stored_membership};
use crate::types::SnapshotMeta;
use atelier_codec::auth::{auth_from_proto, auth_to_proto, job_key_from_proto, job_key_to_proto};
use atelier_codec::cluster::{cluster_from_proto, cluster_to_proto};
use atelier_codec::command::{
    archive_from_proto, artifact_to_proto, artifacts_from_proto, job, job_bytes, kept,
    submit_from_proto, submit_to_proto, warnings_from_proto, warnings_to_proto,
};
use atelier_codec::erasure::erasures_from_proto;
use atelier_codec::fleet::{fleet_from_proto, fleet_to_proto, usage_from_proto, usage_to_proto};
use atelier_codec::history::{history_from_proto, history_to_proto};
use atelier_codec::pools::{
    file_names_from_proto, file_names_to_proto, pool_from_proto, pool_to_proto,
};
use atelier_codec::records::{
    author_from_proto, author_to_proto, change_from_proto, change_to_proto, node_from_proto,
    node_to_proto, value_from_proto, value_to_proto,
};
use atelier_codec::regions::{regions_from_proto, regions_to_proto};
use atelier_codec::registry::{registry_from_proto, registry_to_proto};
use atelier_codec::requests::{applied_from_proto, applied_to_proto};
use atelier_codec::setbacks::{setbacks_from_proto, setbacks_to_proto};
use atelier_codec::webhooks::{webhook_from_proto, webhook_to_proto};
use atelier_codec::{DecodeError, array, check_format, parse};
use atelier_proto::client::v1::Phase as PhaseNumber;
use atelier_proto::peer::v1 as pb;
use atelier_state::{
    Attempt, Digest, FencingToken, Job, JobId, KeyRecord, Lease, LogIndex, NodeId, Phase,
    QueueRecord, SettingValue, SettingsRecord, Snapshot, State, TenantKey, TrailRecord, features,
    limits,
};
use atelier_storage::frame::{self, FrameError, Sum};
use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, message,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name under which the bytes of a snapshot are summed, on disk and on the wire.
const SEAL: &[u8] = b"snapshot";

/// Encodes a snapshot with its checksum, and hands it out in parts.
///
/// Jobs are turned into records one by one, twice: a million records, or all their bytes, would take as much memory as
/// the state does.
///
/// # Errors
/// As `put`.
pub(crate) fn encode_snapshot<E>(
    meta: &SnapshotMeta,
    state: &State,
    mut put: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let membership = &meta.last_membership;
    let outer = pb::Snapshot {
        last_log_id: meta.last_log_id.as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(membership.membership())),
        membership_log_id: membership.log_id().as_ref().map(log_id_to_proto),
        state: None,
    };
    let snapshot = state.to_snapshot();
    let whole = snapshot.features > limits::FEATURES_FIRST;
    let (head, tail) = (head_to_proto(&snapshot), tail_to_proto(&snapshot, whole));
    let tail = tail.encode_to_vec();
    let mut record = Vec::new();
    let mut each_job = |take: &mut dyn FnMut(&[u8]) -> Result<(), E>| {
        snapshot.jobs.iter().try_for_each(|job| {
            record.clear();
            let engine_ms = state.engine_ms(job.id());
            let webhook = state.webhook(job.id()).map(webhook_to_proto);
            let job = pb::JobRecord { engine_ms, webhook, ..job_to_proto(job, whole) };
            message::encode(JOBS_TAG, &job, &mut record);
            take(&record)
        })
    };
    let (mut jobs, mut jobs_bytes) = (Sum::of_part(), 0);
    each_job(&mut |record| {
        jobs.add(record);
        jobs_bytes += record.len();
        Ok(())
    })?;
    // The fields of a message may be encoded apart, in the order of their tags.
    let mut front = outer.encode_to_vec();
    encode_key(STATE_TAG, WireType::LengthDelimited, &mut front);
    encode_varint((head.encoded_len() + jobs_bytes + tail.len()) as u64, &mut front);
    head.encode_raw(&mut front);
    let mut sum = Sum::of(SEAL);
    sum.add(&front);
    sum.add_part(jobs, jobs_bytes);
    sum.add(&tail);
    put(&sum.head())?;
    put(&front)?;
    each_job(&mut put)?;
    put(&tail)
}

/// Of `Snapshot.state`.
const STATE_TAG: u32 = 4;
/// Of `StateSnapshot.jobs`.
const JOBS_TAG: u32 = 3;
/// Decodes a snapshot that comes in chunks, one job after another, as [`encode_snapshot`] encodes it.
///
/// A chunk is dropped as soon as its jobs are there: all of them beside a million jobs would be a third more memory.
pub(crate) fn decode_snapshot(chunks: Vec<Bytes>) -> Result<(SnapshotMeta, State), DecodeError> {
    let mut body = Chunks::from(chunks);
    open(&mut body).map_err(|error| DecodeError::new("snapshot", error.to_string()))?;
    let mut states = Vec::new();
    let outer: pb::Snapshot = parse_but("snapshot", &mut body, 0, STATE_TAG, |body, end| {
        states.push(decode_state(body, end)?);
        Ok(())
    })?;
    let meta = SnapshotMeta {
        last_log_id: outer.last_log_id.map(log_id_from_proto),
        last_membership: stored_membership(outer.membership_log_id, outer.membership)?,
    };
    let state = states.pop().ok_or_else(|| DecodeError::missing("snapshot.state"))?;
    if !states.is_empty() {
        return Err(DecodeError::new("snapshot.state", "it is there twice".to_owned()));
    }
    let state = State::from_snapshot(state)
        .map_err(|error| DecodeError::new("snapshot.state", error.to_string()))?;
    let last = meta.last_log_id.map_or(0, |id| id.index());
    if state.applied().0 != last {
        let reason = format!("applied {} where the log id says {last}", state.applied().0);
        return Err(DecodeError::new("snapshot.state.applied", reason));
    }
    Ok((meta, state))
}

/// Checks the frame round a snapshot, and takes it off.
fn open(body: &mut Chunks) -> Result<(), FrameError> {
    if body.remaining() < frame::HEAD_BYTES {
        return Err(FrameError::Short(body.remaining()));
    }
    let mut head = [0; frame::HEAD_BYTES];
    body.copy_to_slice(&mut head);
    frame::check(SEAL, &head, body.iter())
}

/// Decodes the state that lies before `end` bytes.
fn decode_state(body: &mut Chunks, end: usize) -> Result<Snapshot, DecodeError> {
    let (mut jobs, mut engine_times) = (Ok(Vec::new()), BTreeMap::new());
    let mut webhooks = BTreeMap::new();
    let rest = parse_but("snapshot.state", body, end, JOBS_TAG, |body, end| {
        let record = body.copy_to_bytes(body.remaining() - end);
        // An error waits until the format is known: that says more of what a later version wrote.
        if let Ok(decoded) = &mut jobs {
            let split = |mut job: pb::JobRecord| {
                let webhook = job.webhook.take().map(webhook_from_proto).transpose()?;
                Ok((job.engine_ms, webhook, job_from_proto(job)?))
            };
            match parse("snapshot.state.jobs", record).and_then(split) {
                Ok((engine_ms, webhook, job)) => {
                    webhooks.extend(webhook.map(|webhook| (job.id(), webhook)));
                    engine_times.extend((engine_ms > 0).then_some((job.id(), engine_ms)));
                    decoded.push(Arc::new(job));
                }
                Err(error) => jobs = Err(error),
            }
        }
        Ok(())
    })?;
    let mut state = state_from_proto(rest, jobs)?;
    state.engine_times = engine_times;
    state.webhooks = webhooks;
    Ok(state)
}

/// Parses a message that lies before `end` bytes, but for the messages under one tag. Each of those is the caller's, who
/// reads all of it that lies before the bytes that he is given.
fn parse_but<M: Message + Default>(
    what: &'static str,
    body: &mut Chunks,
    end: usize,
    tag: u32,
    mut take: impl FnMut(&mut Chunks, usize) -> Result<(), DecodeError>,
) -> Result<M, DecodeError> {
    let malformed = |error: prost::DecodeError| DecodeError::new(what, error.to_string());
    let mut message = M::default();
    while body.remaining() > end {
        let (found, wire_type) = decode_key(body).map_err(malformed)?;
        if (found, wire_type) != (tag, WireType::LengthDelimited) {
            let context = DecodeContext::default();
            message.merge_field(found, wire_type, body, context).map_err(malformed)?;
            continue;
        }
        let bytes = decode_varint(body).map_err(malformed)?;
        let left = body.remaining().saturating_sub(end);
        if bytes > left as u64 {
            let reason = format!("{bytes} bytes where {left} are left");
            return Err(DecodeError::new(what, reason));
        }
        take(body, body.remaining() - bytes as usize)?;
    }
    if body.remaining() < end {
        return Err(DecodeError::new(what, "a field goes beyond its end".to_owned()));
    }
    Ok(message)
}

/// Encodes what comes before the jobs.
fn head_to_proto(snapshot: &Snapshot) -> pb::StateSnapshot {
    let (format, applied) = (snapshot.features, snapshot.applied.0);
    pb::StateSnapshot { format, applied, ..pb::StateSnapshot::default() }
}

/// Encodes what comes behind the jobs; whole, or as much of it as format 1 has.
fn tail_to_proto(snapshot: &Snapshot, whole: bool) -> pb::StateSnapshot {
    let first = pb::StateSnapshot {
        nodes: snapshot.nodes.iter().map(|(id, node)| node_to_proto(*id, node)).collect(),
        forgotten: snapshot.forgotten,
        submit_sequence: snapshot.submit_sequence,
        ..pb::StateSnapshot::default()
    };
    if !whole {
        return first;
    }
    let references = snapshot.reference_models.iter();
    pb::StateSnapshot {
        declined: snapshot.declined.iter().map(declined_to_proto).collect(),
        reference_models: references.map(|(name, it)| (name.to_string(), it.to_string())).collect(),
        assigned: snapshot.assigned,
        virtual_times: snapshot.virtual_times.to_vec(),
        tenants: snapshot.finish_tags.iter().map(tenant_to_proto).collect(),
        keys: snapshot.keys.iter().map(|record| key_to_proto(record)).collect(),
        settings_version: snapshot.settings_version,
        settings: snapshot.settings.iter().map(setting_to_proto).collect(),
        settings_history: snapshot.settings_history.iter().map(version_to_proto).collect(),
        features: snapshot.features,
        marked: snapshot.marked.0,
        pools: snapshot.pools.iter().map(pool_to_proto).collect(),
        offers: snapshot.offers.iter().map(|job| job_bytes(*job)).collect(),
        webhook_ids: snapshot.webhook_ids.iter().copied().map(job_bytes).collect(),
        served: snapshot.served.iter().map(queue_to_proto).collect(),
        ages: snapshot.ages.iter().map(ages_to_proto).collect(),
        setbacks: snapshot.setbacks.iter().map(setbacks_to_proto).collect(),
        named_files: snapshot.file_names.iter().flat_map(file_names_to_proto).collect(),
        requests: snapshot.requests.iter().map(applied_to_proto).collect(),
        history: history_to_proto(&snapshot.history),
        api_keys: snapshot.api_keys.iter().map(job_key_to_proto).collect(),
        trail: snapshot.trail.iter().map(act_to_proto).collect(),
        cluster: (snapshot.features >= features::CLUSTER_ID)
            .then(|| cluster_to_proto(&snapshot.cluster)),
        fleet: (snapshot.features >= features::FLEET).then(|| fleet_to_proto(&snapshot.fleet)),
        usage: (snapshot.features >= features::FLEET).then(|| usage_to_proto(&snapshot.usage)),
        auth: (snapshot.features >= features::API_KEYS).then(|| auth_to_proto(&snapshot.auth)),
        regions: (snapshot.features >= features::REGIONS)
            .then(|| regions_to_proto(&snapshot.regions)),
        registry: (snapshot.features >= features::MODEL_REGISTRY)
            .then(|| registry_to_proto(&snapshot.registry)),
        ..first
    }
}

fn state_from_proto(
    snapshot: pb::StateSnapshot,
    jobs: Result<Vec<Arc<Job>>, DecodeError>,
) -> Result<Snapshot, DecodeError> {
    check_format("snapshot.state.format", snapshot.format, SNAPSHOT_FORMAT)?;
    let mut state = Snapshot::default();
    state.applied = LogIndex(snapshot.applied);
    state.jobs = jobs?;
    state.nodes = snapshot.nodes.into_iter().map(node_from_proto).collect();
    state.submit_sequence = snapshot.submit_sequence;
    state.forgotten = snapshot.forgotten;
    if snapshot.format == 1 {
        return Ok(state);
    }
    state.features = snapshot.features;
    state.assigned = snapshot.assigned;
    state.virtual_times = tags("snapshot.state.virtual_times", &snapshot.virtual_times)?;
    state.finish_tags = decode_all(snapshot.tenants, tenant_from_proto)?;
    state.keys = decode_all(snapshot.keys, key_from_proto)?;
    state.settings_version = snapshot.settings_version;
    state.settings = decode_all(snapshot.settings, setting_from_proto)?;
    state.settings_history = decode_all(snapshot.settings_history, version_from_proto)?;
    state.served = decode_all(snapshot.served, queue_from_proto)?;
    state.ages = decode_all(snapshot.ages, ages_from_proto)?.into_iter().collect();
    state.setbacks = decode_all(snapshot.setbacks, setbacks_from_proto)?.into_iter().collect();
    state.file_names = file_names_from_proto(snapshot.named_files);
    state.requests = decode_all(snapshot.requests, applied_from_proto)?.into_iter().collect();
    state.history = history_from_proto(snapshot.history.unwrap_or_default())?;
    state.api_keys = decode_all(snapshot.api_keys, job_key_from_proto)?.into_iter().collect();
    state.marked = LogIndex(snapshot.marked);
    state.trail = snapshot.trail.into_iter().map(act_from_proto).collect();
    state.auth = Arc::new(auth_from_proto(snapshot.auth.unwrap_or_default())?);
    state.regions = Arc::new(regions_from_proto(snapshot.regions.unwrap_or_default())?);
    state.registry = Arc::new(registry_from_proto(snapshot.registry.unwrap_or_default())?);
    let mut cluster = snapshot.cluster.unwrap_or_default();
    let erasures = erasures_from_proto(std::mem::take(&mut cluster.erasures))?;
    state.cluster = Arc::new(cluster_from_proto(cluster));
    Arc::make_mut(&mut state.cluster).erasures = erasures;
    state.fleet = Arc::new(fleet_from_proto(snapshot.fleet.unwrap_or_default()));
    state.pools = decode_all(snapshot.pools, pool_from_proto)?.into_iter().collect();
    state.offers = decode_all(snapshot.offers, |id| job("offers", &id))?.into_iter().collect();
    state.webhook_ids = decode_all(snapshot.webhook_ids, |id| job("webhook_ids", &id))?;
    state.usage = usage_from_proto(snapshot.usage.unwrap_or_default());
    state.declined = decode_all(snapshot.declined, declined_from_proto)?.into_iter().collect();
    let references = snapshot.reference_models.into_iter();
    state.reference_models = references.map(|(name, label)| (name.into(), label.into())).collect();
    Ok(state)
}

fn decode_all<R, T>(
    records: Vec<R>,
    decode: fn(R) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    records.into_iter().map(decode).collect()
}

fn tags<const N: usize>(what: &'static str, found: &[u64]) -> Result<[u64; N], DecodeError> {
    let wrong = |_| DecodeError::new(what, format!("{} where {N} are expected", found.len()));
    found.try_into().map_err(wrong)
}

fn tenant_to_proto((tenant, finish_tags): &(Arc<str>, [u64; 10])) -> pb::TenantRecord {
    pb::TenantRecord { tenant: tenant.to_string(), finish_tags: finish_tags.to_vec() }
}

fn tenant_from_proto(record: pb::TenantRecord) -> Result<(Arc<str>, [u64; 10]), DecodeError> {
    Ok((record.tenant.into(), tags("tenant.finish_tags", &record.finish_tags)?))
}

fn queue_to_proto(queue: &QueueRecord) -> pb::QueueRecord {
    pb::QueueRecord {
        name: queue.name.to_string(),
        assigned: queue.assigned,
        virtual_times: queue.virtual_times.to_vec(),
        tenants: queue.finish_tags.iter().map(tenant_to_proto).collect(),
    }
}

fn queue_from_proto(queue: pb::QueueRecord) -> Result<QueueRecord, DecodeError> {
    Ok(QueueRecord {
        name: queue.name.into(),
        assigned: queue.assigned,
        virtual_times: tags("queue.virtual_times", &queue.virtual_times)?,
        finish_tags: queue.tenants.into_iter().map(tenant_from_proto).collect::<Result<_, _>>()?,
    })
}

fn ages_to_proto((queue, ages): (&Option<Arc<str>>, &[u64; 10])) -> pb::QueueAges {
    pb::QueueAges { queue: queue.as_deref().map(str::to_owned), ages: ages.to_vec() }
}

fn ages_from_proto(record: pb::QueueAges) -> Result<(Option<Arc<str>>, [u64; 10]), DecodeError> {
    Ok((record.queue.map(Arc::from), tags("queue.ages", &record.ages)?))
}

fn declined_to_proto((job, nodes): (&JobId, &BTreeSet<NodeId>)) -> pb::DeclinedNodes {
    pb::DeclinedNodes { job: job_bytes(*job), nodes: nodes.iter().map(|node| node.0).collect() }
}

fn declined_from_proto(
    record: pb::DeclinedNodes,
) -> Result<(JobId, BTreeSet<NodeId>), DecodeError> {
    Ok((job("declined.job", &record.job)?, record.nodes.into_iter().map(NodeId).collect()))
}

fn key_to_proto(record: &KeyRecord) -> pb::KeyRecord {
    pb::KeyRecord {
        tenant: record.key.tenant.to_string(),
        key: record.key.key.to_string(),
        job: job_bytes(record.job),
        request: Bytes::copy_from_slice(&record.request.0),
        finished_ms: record.finished_ms,
    }
}

fn key_from_proto(record: pb::KeyRecord) -> Result<Arc<KeyRecord>, DecodeError> {
    Ok(Arc::new(KeyRecord {
        key: TenantKey { tenant: record.tenant.into(), key: record.key.into() },
        job: job("key.job", &record.job)?,
        request: Digest(array("key.request", &record.request)?),
        finished_ms: record.finished_ms,
    }))
}

fn setting_to_proto(setting: &(Arc<str>, SettingValue, u64)) -> pb::SettingChange {
    let (key, value, version) = setting;
    pb::SettingChange {
        key: key.to_string(),
        value: Some(value_to_proto(*value)),
        version: *version,
    }
}

fn setting_from_proto(
    setting: pb::SettingChange,
) -> Result<(Arc<str>, SettingValue, u64), DecodeError> {
    let value = setting.value.ok_or_else(|| DecodeError::missing("setting.value"))?;
    Ok((setting.key.into(), value_from_proto(value)?, setting.version))
}

fn version_to_proto(record: &SettingsRecord) -> pb::SettingsRecord {
    pb::SettingsRecord {
        version: record.version,
        before: record.before.iter().map(change_to_proto).collect(),
        after: record.after.iter().map(change_to_proto).collect(),
        author: Some(author_to_proto(&record.author)),
    }
}

fn version_from_proto(record: pb::SettingsRecord) -> Result<SettingsRecord, DecodeError> {
    let changes = |changes: Vec<pb::SettingChange>| {
        changes.into_iter().map(change_from_proto).collect::<Result<_, _>>()
    };
    Ok(SettingsRecord {
        version: record.version,
        before: changes(record.before)?,
        after: changes(record.after)?,
        author: author_from_proto(record.author),
    })
}

fn act_to_proto(record: &TrailRecord) -> pb::TrailRecord {
    pb::TrailRecord {
        log_index: record.index.0,
        act: record.act.clone(),
        author: Some(author_to_proto(&record.author)),
    }
}

fn act_from_proto(record: pb::TrailRecord) -> TrailRecord {
    TrailRecord {
        index: LogIndex(record.log_index),
        act: record.act,
        author: author_from_proto(record.author),
    }
}

/// Encodes one job as a snapshot stores it.
pub fn encode_job(job: &Job) -> Vec<u8> {
    job_to_proto(job, true).encode_to_vec()
}

/// Decodes what [`encode_job`] returns.
///
/// # Errors
/// If the bytes are no job.
pub fn decode_job(bytes: Bytes) -> Result<Job, DecodeError> {
    parse("job", bytes).and_then(job_from_proto)
}

/// Encodes a job; whole, or as much of it as format 1 has.
fn job_to_proto(job: &Job, whole: bool) -> pb::JobRecord {
    let errors = job.attempts.iter().filter(|_| !whole).map(|it| it.error.clone());
    let attempts = job.attempts.iter().filter(|_| whole).map(attempt_to_proto);
    let phase = match &job.phase {
        Phase::Queued => PhaseNumber::Queued,
        Phase::Leased(_) => PhaseNumber::Leased,
        Phase::Succeeded => PhaseNumber::Succeeded,
        Phase::Failed => PhaseNumber::Failed,
        Phase::Cancelled => PhaseNumber::Cancelled,
    };
    pb::JobRecord {
        submit: Some(submit_to_proto(&job.submit)),
        accepted_index: job.accepted.0,
        sequence: job.sequence,
        phase: phase as u32,
        token: job.last_token.map_or(0, |token| token.0),
        node: job.last_node.map_or(0, |node| node.0),
        incarnation: job.lease().map_or(0, |lease| lease.incarnation),
        leases: job.leases,
        errors: errors.collect(),
        artifacts: job.artifacts.iter().map(artifact_to_proto).collect(),
        engine_warnings: warnings_to_proto(&job.engine_warnings),
        finished_ms: job.finished_ms,
        engine_ms: 0,
        webhook: None,
        finished_index: job.finished.0,
        cancel_reason: job.cancel_reason.clone(),
        attempts: attempts.collect(),
        tag: job.tag,
        stamp: job.stamp,
        retry_at_ms: job.retry_at_ms,
        archive: job.archive as u32,
        model: job.model.as_deref().unwrap_or_default().to_owned(),
    }
}

fn attempt_to_proto(attempt: &Attempt) -> pb::AttemptRecord {
    pb::AttemptRecord {
        token: attempt.token.0,
        node: attempt.node.0,
        error: attempt.error.clone(),
        failed_ms: attempt.failed_ms,
    }
}

fn attempt_from_proto(attempt: pb::AttemptRecord) -> Attempt {
    Attempt {
        token: FencingToken(attempt.token),
        node: NodeId(attempt.node),
        error: attempt.error,
        failed_ms: attempt.failed_ms,
    }
}

/// Reads the errors of format 1, which are all that it keeps of an attempt.
fn attempt_of_error(error: String) -> Attempt {
    attempt_from_proto(pb::AttemptRecord { error, ..pb::AttemptRecord::default() })
}

fn job_from_proto(job: pb::JobRecord) -> Result<Job, DecodeError> {
    let submit = job.submit.ok_or_else(|| DecodeError::missing("job.submit"))?;
    let last_token = (job.token != 0).then_some(FencingToken(job.token));
    let last_node = (job.node != 0).then_some(NodeId(job.node));
    let phase = i32::try_from(job.phase).ok().and_then(|number| PhaseNumber::try_from(number).ok());
    let phase = match phase.unwrap_or_default() {
        PhaseNumber::Queued => Phase::Queued,
        PhaseNumber::Leased => Phase::Leased(Lease {
            token: last_token.ok_or_else(|| DecodeError::missing("job.token of a leased job"))?,
            node: last_node.ok_or_else(|| DecodeError::missing("job.node of a leased job"))?,
            incarnation: job.incarnation,
        }),
        PhaseNumber::Succeeded => Phase::Succeeded,
        PhaseNumber::Failed => Phase::Failed,
        PhaseNumber::Cancelled => Phase::Cancelled,
        PhaseNumber::Unspecified => {
            return Err(DecodeError::new("job.phase", format!("{} is not a phase", job.phase)));
        }
    };
    let errors = job.errors.into_iter().map(attempt_of_error);
    let attempts = job.attempts.into_iter().map(attempt_from_proto);
    Ok(Job {
        submit: submit_from_proto(submit)?,
        accepted: LogIndex(job.accepted_index),
        sequence: job.sequence,
        phase,
        last_token,
        last_node,
        model: (!job.model.is_empty()).then(|| job.model.into()),
        leases: job.leases,
        attempts: kept(errors.chain(attempts).collect()),
        artifacts: artifacts_from_proto("job.artifacts", job.artifacts)?,
        engine_warnings: warnings_from_proto(job.engine_warnings),
        finished_ms: job.finished_ms,
        finished: LogIndex(job.finished_index),
        cancel_reason: job.cancel_reason,
        tag: job.tag,
        stamp: job.stamp,
        retry_at_ms: job.retry_at_ms,
        archive: archive_from_proto(job.archive)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::{ArtifactRef, JobId, Submit};

    /// Bounds of the state count jobs by `Job::bytes`, and so bound a snapshot.
    #[test]
    fn no_record_of_a_job_is_longer_than_the_job_is_counted() {
        let most = u64::MAX;
        let text = |bytes: usize| "x".repeat(bytes);
        let artifact = ArtifactRef {
            digest: Digest([0xff; 32]),
            bytes: most,
            media_type: text(limits::NAME_BYTES_MAX),
            holders: vec![NodeId(most); limits::HOLDERS_MAX],
        };
        let attempt = Attempt {
            token: FencingToken(most),
            node: NodeId(most),
            error: text(limits::ERROR_BYTES_MAX),
            failed_ms: most,
        };
        let (code, field) = (text(limits::NAME_BYTES_MAX), text(limits::NAME_BYTES_MAX));
        let warning = atelier_state::Warning { code, field, message: text(limits::TEXT_BYTES_MAX) };
        let lease = Lease { token: FencingToken(most), node: NodeId(most), incarnation: most };
        let largest = Job {
            submit: Submit {
                job: JobId(u128::MAX),
                tenant: text(limits::NAME_BYTES_MAX).into(),
                idempotency_key: Some(text(limits::NAME_BYTES_MAX).into()),
                priority: 9,
                kind: text(limits::NAME_BYTES_MAX).into(),
                parameters: text(limits::PARAMETERS_BYTES_MAX).into(),
                traceparent: text(limits::NAME_BYTES_MAX),
                tracestate: text(limits::TEXT_BYTES_MAX),
                submitted_ms: most,
                attempts_max: u32::MAX,
                deadline_ms: most,
                max_runtime_s: u32::MAX,
                cost: u32::MAX,
                retry_of: Some(JobId(u128::MAX)),
                model: Some(text(limits::TEXT_BYTES_MAX).into()),
                warnings: vec![warning.clone(); limits::WARNINGS_MAX],
                keep: true,
                queue: Some(text(limits::NAME_BYTES_MAX).into()),
            },
            accepted: LogIndex(most),
            sequence: most,
            phase: Phase::Leased(lease),
            last_token: Some(FencingToken(most)),
            last_node: Some(NodeId(most)),
            model: Some(text(limits::TEXT_BYTES_MAX).into()),
            leases: u32::MAX,
            attempts: vec![attempt; limits::ATTEMPTS_MAX as usize],
            artifacts: vec![artifact; limits::ARTIFACTS_MAX],
            engine_warnings: vec![warning; limits::WARNINGS_MAX],
            finished_ms: most,
            finished: LogIndex(most),
            cancel_reason: text(limits::ERROR_BYTES_MAX),
            tag: most,
            stamp: most,
            retry_at_ms: most,
            archive: atelier_state::Archive::Archived,
        };
        for job in [emptied(&largest), largest] {
            let record = message::encoded_len(JOBS_TAG, &job_to_proto(&job, true)) as u64;
            assert!(record <= job.bytes(), "{record} bytes, counted as {}", job.bytes());
        }
    }

    /// Returns the job without any of its texts and lists.
    fn emptied(largest: &Job) -> Job {
        Job {
            submit: Submit {
                idempotency_key: None,
                parameters: Bytes::new(),
                tenant: "".into(),
                kind: "".into(),
                traceparent: String::new(),
                tracestate: String::new(),
                model: None,
                queue: None,
                warnings: Vec::new(),
                ..largest.submit.clone()
            },
            model: None,
            attempts: Vec::new(),
            artifacts: Vec::new(),
            engine_warnings: Vec::new(),
            cancel_reason: String::new(),
            ..largest.clone()
        }
    }
}
