//! Encodes and decodes the ephemeral workers and the usage.

use crate::command::{job, job_bytes};
use crate::records::{author_from_proto, author_to_proto};
use crate::{DecodeError, array};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::command::Command as Kind;
use atelier_state::capacity::WorkerMemory;
use atelier_state::fleet::{Admission, Enrollment, Fleet, FleetChange, ModelDefaults, WorkerKey};
use atelier_state::usage::{Charge, Consumption, KeyUsage, Totals, Usage};
use atelier_state::{Digest, NodeId};
use bytes::Bytes;
use std::sync::Arc;

pub(crate) fn change_to_proto(change: &FleetChange) -> Kind {
    match change.clone() {
        FleetChange::Join { address, region, nonce } => {
            Kind::JoinFleet(pb::JoinFleet { address, region, nonce })
        }
        FleetChange::SetDefaults(label, it) => Kind::SetDefaults(defaults_to_proto(label, it)),
        FleetChange::ReportMemory(node, it) => Kind::ReportMemory(memory_to_proto((&node, &it))),
        FleetChange::Enroll(Enrollment { admission, nonce, host, region, .. }) => {
            let admission = Some(admission_to_proto(&admission));
            Kind::EnrollWorker(pb::EnrollWorker { admission, nonce, host, region })
        }
        FleetChange::CreateKey(key, author) => Kind::CreateWorkerKey(pb::CreateWorkerKey {
            key: Some(key_to_proto(&key)),
            author: Some(author_to_proto(&author)),
        }),
        FleetChange::RevokeKey(id, author) => Kind::RevokeWorkerKey(pb::RevokeWorkerKey {
            id,
            author: Some(author_to_proto(&author)),
        }),
        other => crate::without_encoding(&other),
    }
}

pub(crate) fn enrollment_from_proto(wire: pb::EnrollWorker) -> Result<FleetChange, DecodeError> {
    let admission = admission_from_proto(&wire.admission.unwrap_or_default())?;
    Ok(FleetChange::Enroll(Enrollment::new(admission, wire.nonce, wire.host, wire.region)))
}

pub(crate) fn new_key_from_proto(wire: pb::CreateWorkerKey) -> Result<FleetChange, DecodeError> {
    let key = key_from_proto(wire.key.unwrap_or_default())?;
    Ok(FleetChange::CreateKey(key, author_from_proto(wire.author)))
}

fn admission_to_proto(admission: &Admission) -> pb::Admission {
    pb::Admission {
        key: admission.key,
        receipt_key: Bytes::copy_from_slice(&admission.receipt_key),
    }
}

fn admission_from_proto(wire: &pb::Admission) -> Result<Admission, DecodeError> {
    Ok(Admission::new(wire.key, array("admission.receipt_key", &wire.receipt_key)?))
}

fn key_to_proto(key: &WorkerKey) -> pb::WorkerKey {
    let WorkerKey { id, name, created_ms, expires_ms, hash, pool, .. } = key.clone();
    pb::WorkerKey { id, name, created_ms, expires_ms, hash: Bytes::copy_from_slice(&hash.0), pool }
}

fn key_from_proto(wire: pb::WorkerKey) -> Result<WorkerKey, DecodeError> {
    let hash = Digest(array("key.hash", &wire.hash)?);
    let mut key = WorkerKey::new(wire.id, wire.name, wire.created_ms, wire.expires_ms, hash);
    key.pool = wire.pool;
    Ok(key)
}

fn defaults_to_proto(label: String, defaults: ModelDefaults) -> pb::VersionDefaults {
    let ModelDefaults { width, height, steps, guided, .. } = defaults;
    pb::VersionDefaults { label, width, height, steps, guided }
}

pub(crate) fn defaults_from_proto(defaults: pb::VersionDefaults) -> (String, ModelDefaults) {
    let pb::VersionDefaults { label, width, height, steps, guided } = defaults;
    (label, ModelDefaults::new(width, height, steps, guided))
}

pub(crate) fn memory_to_proto((node, memory): (&NodeId, &WorkerMemory)) -> pb::WorkerMemory {
    let WorkerMemory { class, model, spare_bytes, bits_per_thousand_weights, .. } = memory.clone();
    pb::WorkerMemory { node: node.0, class, model, spare_bytes, bits_per_thousand_weights }
}

pub(crate) fn memory_from_proto(memory: &pb::WorkerMemory) -> (NodeId, WorkerMemory) {
    let pb::WorkerMemory { node, class, model, spare_bytes, bits_per_thousand_weights } = memory;
    (NodeId(*node), WorkerMemory::new(class, model, *spare_bytes, *bits_per_thousand_weights))
}

pub(crate) fn consumption_to_proto(consumed: Consumption) -> Option<pb::Consumption> {
    let Consumption { pixel_steps, engine_us, tokens, packed_files, .. } = consumed;
    Some(pb::Consumption { pixel_steps, engine_us, tokens, packed_files })
}

pub(crate) fn consumption_from_proto(consumed: Option<pb::Consumption>) -> Consumption {
    let pb::Consumption { pixel_steps, engine_us, tokens, packed_files } =
        consumed.unwrap_or_default();
    let mut consumed = Consumption::new(pixel_steps, engine_us, tokens);
    consumed.packed_files = packed_files;
    consumed
}

pub(crate) fn charge_to_proto(charge: &Charge) -> pb::Charge {
    pb::Charge {
        job: job_bytes(charge.job),
        tenant: charge.tenant.to_string(),
        consumed: consumption_to_proto(charge.consumed),
        finished_ms: charge.finished_ms,
    }
}

pub(crate) fn charge_from_proto(charge: pb::Charge) -> Result<Charge, DecodeError> {
    let pb::Charge { job: id, tenant, consumed, finished_ms } = charge;
    let consumed = consumption_from_proto(consumed);
    Ok(Charge::new(job("charge.job", &id)?, tenant.into(), consumed, finished_ms))
}

/// Encodes the ephemeral workers for a snapshot.
pub fn fleet_to_proto(fleet: &Fleet) -> pb::FleetSnapshot {
    let defaults = fleet.defaults.iter().map(|(label, it)| defaults_to_proto(label.clone(), *it));
    pb::FleetSnapshot {
        ephemeral: fleet.ephemeral.iter().map(|(node, nonce)| (node.0, *nonce)).collect(),
        used: fleet.is_used,
        defaults: defaults.collect(),
        memory: fleet.memory.iter().map(memory_to_proto).collect(),
        admissions: fleet
            .admissions
            .iter()
            .map(|(id, it)| (id.0, admission_to_proto(it)))
            .collect(),
        keys: fleet.keys.values().map(|key| key_to_proto(key)).collect(),
        last_id: fleet.last_id,
    }
}

/// Decodes what [`fleet_to_proto`] returns.
pub fn fleet_from_proto(snapshot: pb::FleetSnapshot) -> Fleet {
    let mut fleet = Fleet::default();
    fleet.ephemeral = snapshot.ephemeral.into_iter().map(|(id, it)| (NodeId(id), it)).collect();
    fleet.is_used = snapshot.used;
    fleet.defaults = snapshot.defaults.into_iter().map(defaults_from_proto).collect();
    fleet.memory = snapshot.memory.iter().map(memory_from_proto).collect();
    // A malformed record admits no worker.
    for (node, admission) in &snapshot.admissions {
        fleet.admissions.extend(admission_from_proto(admission).map(|it| (NodeId(*node), it)));
    }
    let keys = snapshot.keys.into_iter().flat_map(key_from_proto);
    fleet.keys = keys.map(|key| (key.id, Arc::new(key))).collect();
    fleet.last_id = snapshot.last_id;
    fleet
}

/// Encodes the usage for a snapshot.
pub fn usage_to_proto(usage: &Usage) -> pb::UsageSnapshot {
    let days = usage.days.iter().flat_map(|(day, tenants)| {
        tenants.iter().map(|(tenant, totals)| pb::DailyTotals {
            day: *day,
            tenant: tenant.to_string(),
            jobs: totals.jobs,
            images: totals.images,
            consumed: consumption_to_proto(totals.consumed),
        })
    });
    let keys = usage.keys.iter().map(|(key, used)| pb::KeyUsage {
        key: *key,
        minute: used.jobs.period,
        jobs: used.jobs.count,
        day: used.images.period,
        images: used.images.count,
    });
    let speed = Consumption::new(usage.speed.pixel_steps, usage.speed.engine_us, 0);
    pb::UsageSnapshot {
        days: days.collect(),
        keys: keys.collect(),
        speed: consumption_to_proto(speed),
        charged: usage.charged.iter().map(|id| job_bytes(*id)).collect(),
    }
}

/// Decodes what [`usage_to_proto`] returns.
pub fn usage_from_proto(snapshot: pb::UsageSnapshot) -> Usage {
    let mut usage = Usage::default();
    for pb::DailyTotals { day, tenant, jobs, images, consumed } in snapshot.days {
        let totals = Totals::new(jobs, images, consumption_from_proto(consumed));
        usage.days.entry(day).or_default().insert(tenant.into(), totals);
    }
    for pb::KeyUsage { key, minute, jobs, day, images } in snapshot.keys {
        let mut used = KeyUsage::default();
        (used.jobs.period, used.jobs.count) = (minute, jobs);
        (used.images.period, used.images.count) = (day, images);
        usage.keys.insert(key, used);
    }
    // An id of another length matches no job.
    usage.charged = snapshot.charged.iter().filter_map(|id| job("charged", id).ok()).collect();
    let speed = consumption_from_proto(snapshot.speed);
    (usage.speed.pixel_steps, usage.speed.engine_us) = (speed.pixel_steps, speed.engine_us);
    usage
}
