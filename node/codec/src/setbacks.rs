//! Encodes and decodes the setbacks of jobs.

use crate::DecodeError;
use crate::command::{job, job_bytes};
use atelier_proto::peer::v1 as pb;
use atelier_state::blame::Cause;
use atelier_state::setbacks::Setbacks;
use atelier_state::{FencingToken, JobId, NodeId};

/// Encodes a job's setbacks for a snapshot.
pub fn setbacks_to_proto((job, setbacks): (&JobId, &Setbacks)) -> pb::JobSetbacks {
    pb::JobSetbacks {
        job: job_bytes(*job),
        lost_leases: setbacks.lost_leases,
        deferrals: setbacks.deferrals,
        workers: setbacks.workers.iter().map(|node| node.0).collect(),
        cause: setbacks.cause.map_or(0, |cause| cause as u32),
        error: setbacks.error.clone(),
        failed_ms: setbacks.failed_ms,
        result_bytes: setbacks.result_bytes,
        reserved_by: setbacks.reserved_by.map_or(0, |token| token.0),
    }
}

/// Decodes what [`setbacks_to_proto`] returns.
///
/// # Errors
/// The job's id has another length.
pub fn setbacks_from_proto(record: pb::JobSetbacks) -> Result<(JobId, Setbacks), DecodeError> {
    let mut setbacks = Setbacks::default();
    setbacks.lost_leases = record.lost_leases;
    setbacks.deferrals = record.deferrals;
    setbacks.workers = record.workers.into_iter().map(NodeId).collect();
    setbacks.cause = Cause::from_number(record.cause);
    setbacks.error = record.error;
    setbacks.failed_ms = record.failed_ms;
    setbacks.result_bytes = record.result_bytes;
    setbacks.reserved_by = (record.reserved_by > 0).then_some(FencingToken(record.reserved_by));
    Ok((job("setbacks.job", &record.job)?, setbacks))
}
