//! Encodes and decodes erasures and their steps.

use crate::command::{job, job_bytes};
use crate::records::{author_from_proto, author_to_proto};
use crate::{DecodeError, array};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::erasure_step::Step;
use atelier_state::erasure::{Erasure, ErasureStep, Erasures, Scope};
use atelier_state::{Command, Digest, LogIndex, NodeId};
use bytes::Bytes;

pub(crate) fn step_to_proto(scope: &Scope, step: &ErasureStep) -> pb::ErasureStep {
    let step = match step {
        &ErasureStep::Begin(generation, ref author) => {
            Step::Begin(pb::BeginErasure { generation, author: Some(author_to_proto(author)) })
        }
        ErasureStep::AddFiles(files) => {
            Step::AddFiles(pb::ErasedFiles { digests: files.iter().map(file_to_proto).collect() })
        }
        ErasureStep::DropNames(files) => {
            Step::DropNames(pb::ErasedFiles { digests: files.iter().map(file_to_proto).collect() })
        }
        ErasureStep::Cleared(node, changed) => {
            Step::Cleared(pb::ErasureCleared { node: node.0, changed: changed.0 })
        }
        ErasureStep::Finish(changed) => Step::Finish(changed.0),
        other => crate::without_encoding(other),
    };
    pb::ErasureStep { scope: Some(scope_to_proto(scope)), step: Some(step) }
}

pub(crate) fn step_from_proto(message: pb::ErasureStep) -> Result<Command, DecodeError> {
    let step = match message.step.ok_or_else(|| DecodeError::missing("erasure.step"))? {
        Step::Begin(it) => ErasureStep::Begin(it.generation, author_from_proto(it.author)),
        Step::AddFiles(it) => ErasureStep::AddFiles(files_from_proto(&it.digests)?),
        Step::DropNames(it) => ErasureStep::DropNames(files_from_proto(&it.digests)?),
        Step::Cleared(it) => ErasureStep::Cleared(NodeId(it.node), LogIndex(it.changed)),
        Step::Finish(changed) => ErasureStep::Finish(LogIndex(changed)),
    };
    Ok(Command::erase(&scope_from_proto(message.scope)?, step))
}

pub(crate) fn erasure_to_proto((scope, erasure): (&Scope, &Erasure)) -> pb::Erasure {
    pb::Erasure {
        scope: Some(scope_to_proto(scope)),
        begun: erasure.begun.0,
        begun_ms: erasure.begun_ms,
        generation: erasure.generation,
        changed: erasure.changed.0,
        files: erasure.files.iter().map(file_to_proto).collect(),
        cleared: erasure.cleared.iter().map(|node| node.0).collect(),
    }
}

/// Decodes the erasures of a snapshot.
///
/// # Errors
/// When a job id or a digest has the wrong length.
pub fn erasures_from_proto(records: Vec<pb::Erasure>) -> Result<Erasures, DecodeError> {
    let mut erasures = Erasures::new();
    for record in records {
        let erasure = erasures.entry(scope_from_proto(record.scope)?).or_default();
        erasure.begun = LogIndex(record.begun);
        erasure.begun_ms = record.begun_ms;
        erasure.generation = record.generation;
        erasure.changed = LogIndex(record.changed);
        erasure.files = files_from_proto(&record.files)?.into_iter().collect();
        erasure.cleared = record.cleared.into_iter().map(NodeId).collect();
    }
    Ok(erasures)
}

fn scope_to_proto(scope: &Scope) -> pb::ErasureScope {
    pb::ErasureScope { tenant: scope.tenant.to_string(), job: scope.job.map(job_bytes) }
}

fn scope_from_proto(scope: Option<pb::ErasureScope>) -> Result<Scope, DecodeError> {
    let scope = scope.ok_or_else(|| DecodeError::missing("erasure.scope"))?;
    Ok(Scope::new(scope.tenant, scope.job.map(|id| job("erasure.job", &id)).transpose()?))
}

fn file_to_proto(file: &Digest) -> Bytes {
    Bytes::copy_from_slice(&file.0)
}

fn files_from_proto(files: &[Bytes]) -> Result<Vec<Digest>, DecodeError> {
    files.iter().map(|file| array("erasure.file", file).map(Digest)).collect()
}
