//! Encodes and decodes the history of leases and the cluster's events.

use crate::DecodeError;
use crate::command::{job, job_bytes};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::command::Command as Kind;
use atelier_state::events::{Event, EventKind};
use atelier_state::history::{History, HistoryChange, LeaseEnd, LeaseRecord};
use atelier_state::{Command, FencingToken, JobId, NodeId};

pub(crate) fn change_to_proto(change: HistoryChange) -> Kind {
    match change {
        HistoryChange::Date { leader, term, at_ms } => {
            Kind::DateHistory(pb::DateHistory { leader: leader.0, term, at_ms })
        }
        HistoryChange::Resume { job, token, image, step } => {
            Kind::ResumeLease(pb::ResumeLease { job: job_bytes(job), token: token.0, image, step })
        }
        other => crate::without_encoding(&other),
    }
}

pub(crate) fn date_from_proto(pb::DateHistory { leader, term, at_ms }: pb::DateHistory) -> Command {
    Command::ChangeHistory(HistoryChange::Date { leader: NodeId(leader), term, at_ms })
}

pub(crate) fn resume_from_proto(resume: &pb::ResumeLease) -> Result<Command, DecodeError> {
    let pb::ResumeLease { token, image, step, .. } = *resume;
    let (job, token) = (job("resume_lease.job", &resume.job)?, FencingToken(token));
    Ok(Command::ChangeHistory(HistoryChange::Resume { job, token, image, step }))
}

/// Encodes the history for a snapshot; `None` if it is empty.
pub fn history_to_proto(history: &History) -> Option<pb::HistorySnapshot> {
    let of_job = |(job, records): (&JobId, &Vec<LeaseRecord>)| pb::JobLeases {
        job: job_bytes(*job),
        leases: records.iter().map(lease_to_proto).collect(),
    };
    (*history != History::default()).then(|| pb::HistorySnapshot {
        jobs: history.leases.iter().map(of_job).collect(),
        events: history.events.iter().cloned().map(event_to_proto).collect(),
        term: history.term,
        below_admin: history.below_admin.iter().copied().collect(),
    })
}

/// Decodes what [`history_to_proto`] returns.
///
/// # Errors
/// A job's id has another length, or an event's kind is unknown.
pub fn history_from_proto(snapshot: pb::HistorySnapshot) -> Result<History, DecodeError> {
    let mut history = History::default();
    history.term = snapshot.term;
    history.below_admin = snapshot.below_admin.into_iter().collect();
    for record in snapshot.jobs {
        let leases = record.leases.iter().map(lease_from_proto).collect();
        history.leases.insert(job("history.job", &record.job)?, leases);
    }
    for record in snapshot.events {
        history.events.push_back(event_from_proto(record)?);
    }
    Ok(history)
}

fn lease_to_proto(record: &LeaseRecord) -> pb::PastLease {
    pb::PastLease {
        number: record.number,
        node: record.node.0,
        token: record.token.0,
        started_ms: record.started_ms,
        ended_ms: record.ended_ms,
        end: record.end.map_or(0, |end| end as u32),
        resumed_image: record.resumed.0,
        resumed_step: record.resumed.1,
    }
}

fn lease_from_proto(lease: &pb::PastLease) -> LeaseRecord {
    let mut record = LeaseRecord::new(lease.number, NodeId(lease.node), FencingToken(lease.token));
    record.started_ms = lease.started_ms;
    record.ended_ms = lease.ended_ms;
    record.end = LeaseEnd::from_number(lease.end);
    record.resumed = (lease.resumed_image, lease.resumed_step);
    record
}

fn event_to_proto(event: Event) -> pb::EventRecord {
    let Event { kind, node, region, cause, count, first_ms, last_ms, ended_ms, .. } = event;
    let (kind, node) = (kind as u32, node.0);
    pb::EventRecord { kind, node, region, cause, count, first_ms, last_ms, ended_ms }
}

fn event_from_proto(record: pb::EventRecord) -> Result<Event, DecodeError> {
    let kind = EventKind::from_number(record.kind);
    let kind = kind.ok_or_else(|| DecodeError::missing("event.kind"))?;

    let mut event = Event::of_node(kind, NodeId(record.node), record.first_ms);
    event.region = record.region;
    event.cause = record.cause;
    event.count = record.count;
    event.last_ms = record.last_ms;
    event.ended_ms = record.ended_ms;
    Ok(event)
}
