//! Encodes and decodes an ephemeral worker's part of the state.

use crate::command::{job, job_bytes};
use crate::records::{node_from_proto, node_to_proto};
use crate::{DecodeError, array, fleet, regions, registry};
use atelier_proto::peer::v1 as pb;
use atelier_state::part::{LeasedJob, Outcome, Part, Peers, WorkerSettings};
use atelier_state::{Digest, FencingToken, JobId, LogIndex, NodeId};
use bytes::Bytes;
use std::sync::Arc;

/// Encodes the part of the ephemeral worker `id`.
pub fn part_to_proto(id: NodeId, part: &Part) -> pb::WorkerPart {
    pb::WorkerPart {
        applied: part.applied.0,
        features: part.features,
        node: part.node.as_ref().map(|node| node_to_proto(id, node)),
        leases: part.leases.iter().map(lease_to_proto).collect(),
        outcomes: part.outcomes.iter().map(outcome_to_proto).collect(),
        health: Some(regions::worker_to_proto((id, part.health))),
        memory: part.memory.as_ref().map(|memory| fleet::memory_to_proto((&id, memory))),
        peers: part.peers as u32,
        may_probe: part.may_probe,
        settings: Some(settings_to_proto(part.settings)),
        // The state takes a removed worker for a member that has not registered, which sees it all.
        registry: part.is_ephemeral.then(|| registry::registry_to_proto(&part.registry)),
        target: part.target.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default(),
        allows_mixed: part.allows_mixed,
        may_add_model: part.may_add_model,
        labels_generated: part.labels_generated,
        labels_producer: part.labels_producer.as_deref().map(str::to_owned),
        hides_prompts: part.hides_prompts,
        defaults: part.defaults.iter().map(ToString::to_string).collect(),
    }
}

/// Decodes what [`part_to_proto`] returns.
///
/// # Errors
/// A field is missing or malformed.
pub fn part_from_proto(wire: pb::WorkerPart) -> Result<Part, DecodeError> {
    let mut part = Part::default();
    (part.applied, part.features) = (LogIndex(wire.applied), wire.features);
    (part.node, part.is_ephemeral) = (wire.node.map(|node| node_from_proto(node).1), true);
    part.leases = wire.leases.into_iter().map(lease_from_proto).collect::<Result<_, _>>()?;
    part.outcomes = wire.outcomes.iter().map(outcome_from_proto).collect::<Result<_, _>>()?;
    part.health = regions::worker_from_proto(wire.health.unwrap_or_default()).1;
    part.memory = wire.memory.map(|memory| fleet::memory_from_proto(&memory).1);
    let peers = [Peers::Measured, Peers::Faster].into_iter().find(|it| *it as u32 == wire.peers);
    (part.peers, part.may_probe) = (peers.unwrap_or_default(), wire.may_probe);
    part.settings = settings_from_proto(wire.settings.ok_or(DecodeError::missing("settings"))?);
    part.registry = Arc::new(registry::registry_from_proto(wire.registry.unwrap_or_default())?);
    let target = (!wire.target.is_empty()).then(|| array("target", &wire.target));
    part.target = target.transpose()?.map(Digest);
    (part.allows_mixed, part.may_add_model) = (wire.allows_mixed, wire.may_add_model);
    part.defaults = wire.defaults.into_iter().map(Arc::from).collect();
    part.labels_generated = wire.labels_generated;
    part.labels_producer = wire.labels_producer.map(Arc::from);
    part.hides_prompts = wire.hides_prompts;
    Ok(part)
}

fn lease_to_proto(lease: &LeasedJob) -> pb::LeasedJob {
    pb::LeasedJob {
        job: job_bytes(lease.job),
        token: lease.token.0,
        incarnation: lease.incarnation,
        kind: lease.kind.to_string(),
        parameters: lease.parameters.clone(),
        number: lease.number,
        failures: lease.failures,
        submitted_ms: lease.submitted_ms,
        traceparent: lease.traceparent.clone(),
        tracestate: lease.tracestate.clone(),
        model: lease.model.as_deref().map(str::to_owned),
        on_candidate: lease.is_on_candidate,
        last_attempt: lease.is_last_attempt,
        deferrals: lease.deferrals,
        waiting: lease.waiting,
    }
}

fn lease_from_proto(wire: pb::LeasedJob) -> Result<LeasedJob, DecodeError> {
    let id = job("lease.job", &wire.job)?;
    let mut lease = LeasedJob::new(id, FencingToken(wire.token), &wire.kind, wire.parameters);
    (lease.incarnation, lease.submitted_ms) = (wire.incarnation, wire.submitted_ms);
    (lease.number, lease.failures) = (wire.number, wire.failures);
    (lease.traceparent, lease.tracestate) = (wire.traceparent, wire.tracestate);
    (lease.model, lease.is_on_candidate) = (wire.model.map(Arc::from), wire.on_candidate);
    lease.is_last_attempt = wire.last_attempt;
    lease.deferrals = wire.deferrals;
    lease.waiting = wire.waiting;
    Ok(lease)
}

fn outcome_to_proto((job, outcome): (&JobId, &Outcome)) -> pb::JobOutcome {
    let (outcome, token) = match outcome {
        Outcome::Unknown => (0, 0),
        Outcome::Unfinished => (1, 0),
        Outcome::SucceededElsewhere => (2, 0),
        Outcome::SucceededHere(token) => (3, token.0),
        Outcome::Ended => (4, 0),
        other => crate::without_encoding(other),
    };
    pb::JobOutcome { job: job_bytes(*job), outcome, token }
}

fn outcome_from_proto(wire: &pb::JobOutcome) -> Result<(JobId, Outcome), DecodeError> {
    let outcome = match wire.outcome {
        1 => Outcome::Unfinished,
        2 => Outcome::SucceededElsewhere,
        3 => Outcome::SucceededHere(FencingToken(wire.token)),
        4 => Outcome::Ended,
        _ => Outcome::Unknown,
    };
    Ok((job("outcome.job", &wire.job)?, outcome))
}

fn settings_to_proto(settings: WorkerSettings) -> pb::WorkerSettings {
    pb::WorkerSettings {
        breaker_failures: settings.breaker_failures,
        breaker_successes: settings.breaker_successes,
        breaker_open_s: settings.breaker_open_s,
        response_ms_max: settings.response_ms_max,
        response_window_s: settings.response_window_s,
        transfer_mb_per_s: settings.transfer_mb_per_s,
        ttl_s: settings.ttl_s,
    }
}

fn settings_from_proto(wire: pb::WorkerSettings) -> WorkerSettings {
    let mut settings = WorkerSettings::default();
    settings.breaker_failures = wire.breaker_failures;
    settings.breaker_successes = wire.breaker_successes;
    settings.breaker_open_s = wire.breaker_open_s;
    settings.response_ms_max = wire.response_ms_max;
    settings.response_window_s = wire.response_window_s;
    settings.transfer_mb_per_s = wire.transfer_mb_per_s;
    settings.ttl_s = wire.ttl_s;
    settings
}
