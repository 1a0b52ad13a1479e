//! Encodes and decodes a rollout and its steps.

use super::{blob_from_proto, blob_to_proto, digest_from_proto, digest_to_proto, required};
use crate::DecodeError;
use crate::command::{job, job_bytes};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::advance_rollout::Step;
use atelier_state::registry::{
    Blob, PROBE_MEDIA_TYPE, ProbeRun, Rollback, RollbackCause, Rollout, RolloutPhase, RolloutPlan,
    RolloutStep,
};
use atelier_state::{ArtifactRef, LogIndex, NodeId};

pub(super) fn to_proto(rollout: &Rollout) -> pb::RolloutRecord {
    pb::RolloutRecord {
        number: rollout.number.0,
        from: digest_to_proto(rollout.from),
        plan: Some(plan_to_proto(&rollout.plan)),
        candidate: rollout.candidate.to_string(),
        phase: rollout.phase as u32,
        canary: rollout.canary.map_or(0, |node| node.0),
        canaries: rollout.canaries,
        switched: rollout.switched.iter().map(|node| node.0).collect(),
        started_ms: rollout.started_ms,
        phase_ms: rollout.phase_ms,
        leases: rollout.leases,
        candidate_leases: rollout.candidate_leases,
        succeeded: rollout.succeeded,
        failed: rollout.failed.iter().copied().map(job_bytes).collect(),
        strikes: rollout.strikes,
        stable_probes: rollout.stable_probes.as_ref().map(probes_to_proto),
        candidate_probes: rollout.candidate_probes.as_ref().map(probes_to_proto),
        rollback: rollout.rollback.as_ref().map(rollback_to_proto),
    }
}

pub(super) fn from_proto(record: pb::RolloutRecord) -> Result<Rollout, DecodeError> {
    use RolloutPhase::{Canary, Fetching, Probing, RolledBack, Succeeded, Switching};
    let mut phases = [Fetching, Probing, Canary, Switching, Succeeded, RolledBack].into_iter();
    let failed = record.failed.iter().map(|id| job("rollout.failed", id));
    Ok(Rollout {
        number: LogIndex(record.number),
        from: digest_from_proto(&record.from)?,
        plan: plan_from_proto(record.plan)?,
        candidate: record.candidate.into(),
        phase: required("rollout.phase", phases.find(|phase| *phase as u32 == record.phase))?,
        canary: optional_node(record.canary),
        canaries: record.canaries,
        switched: record.switched.into_iter().map(NodeId).collect(),
        started_ms: record.started_ms,
        phase_ms: record.phase_ms,
        leases: record.leases,
        candidate_leases: record.candidate_leases,
        succeeded: record.succeeded,
        failed: failed.collect::<Result<_, _>>()?,
        strikes: record.strikes,
        stable_probes: record.stable_probes.map(probes_from_proto).transpose()?,
        candidate_probes: record.candidate_probes.map(probes_from_proto).transpose()?,
        rollback: record.rollback.map(rollback_from_proto).transpose()?,
    })
}

pub(super) fn plan_to_proto(plan: &RolloutPlan) -> pb::RolloutPlan {
    let RolloutPlan { to, share_percent, soak_s, manual, reverts, request_id } = *plan;
    pb::RolloutPlan { to: digest_to_proto(to), share_percent, soak_s, manual, reverts, request_id }
}

pub(super) fn plan_from_proto(plan: Option<pb::RolloutPlan>) -> Result<RolloutPlan, DecodeError> {
    let pb::RolloutPlan { to, share_percent, soak_s, manual, reverts, request_id } =
        required("rollout.plan", plan)?;
    let to = digest_from_proto(&to)?;
    Ok(RolloutPlan { to, share_percent, soak_s, manual, reverts, request_id })
}

pub(super) fn step_to_proto(step: &RolloutStep) -> Step {
    match step {
        RolloutStep::ChooseCanary(node) => Step::ChooseCanary(node.0),
        RolloutStep::Probed(node, version, run) => Step::Probed(pb::ProbeReport {
            node: node.0,
            version: digest_to_proto(*version),
            run: Some(probes_to_proto(run)),
        }),
        RolloutStep::Promote => Step::Promote(true),
        RolloutStep::Switch(node) => Step::SwitchNode(node.0),
        RolloutStep::Finish => Step::Finish(true),
        RolloutStep::Abort(rollback) => Step::Abort(rollback_to_proto(rollback)),
        RolloutStep::ReleaseCanary => Step::ReleaseCanary(false),
        RolloutStep::DropCanary => Step::ReleaseCanary(true),
        other => crate::without_encoding(other),
    }
}

pub(super) fn step_from_proto(step: Option<Step>) -> Result<RolloutStep, DecodeError> {
    Ok(match step.ok_or_else(|| DecodeError::missing("rollout.step").newer())? {
        Step::ChooseCanary(node) => RolloutStep::ChooseCanary(NodeId(node)),
        Step::Probed(pb::ProbeReport { node, version, run }) => {
            let run = probes_from_proto(required("rollout.probes", run)?)?;
            RolloutStep::Probed(NodeId(node), digest_from_proto(&version)?, run)
        }
        Step::Promote(_) => RolloutStep::Promote,
        Step::SwitchNode(node) => RolloutStep::Switch(NodeId(node)),
        Step::Finish(_) => RolloutStep::Finish,
        Step::ReleaseCanary(false) => RolloutStep::ReleaseCanary,
        Step::ReleaseCanary(true) => RolloutStep::DropCanary,
        Step::Abort(rollback) => RolloutStep::Abort(rollback_from_proto(rollback)?),
    })
}

fn probes_to_proto(run: &ProbeRun) -> pb::ProbeRun {
    let image = |(image, elapsed_ms): &(ArtifactRef, u64)| pb::ProbeImage {
        image: Some(blob_to_proto(Blob { digest: image.digest, bytes: image.bytes })),
        elapsed_ms: *elapsed_ms,
        holders: image.holders.iter().map(|node| node.0).collect(),
    };
    pb::ProbeRun { work: run.work, images: run.images.iter().map(image).collect() }
}

fn probes_from_proto(run: pb::ProbeRun) -> Result<ProbeRun, DecodeError> {
    let image = |pb::ProbeImage { image, elapsed_ms, holders }| {
        let Blob { digest, bytes } = blob_from_proto(image)?;
        let (media_type, holders) = (PROBE_MEDIA_TYPE.into(), holders.into_iter().map(NodeId));
        Ok((ArtifactRef { digest, bytes, media_type, holders: holders.collect() }, elapsed_ms))
    };
    let images = run.images.into_iter().map(image).collect::<Result<_, _>>()?;
    Ok(ProbeRun { work: run.work, images })
}

fn rollback_to_proto(Rollback { cause, node, detail }: &Rollback) -> pb::Rollback {
    let node = node.map_or(0, |node| node.0);
    pb::Rollback { cause: *cause as u32, node, detail: detail.clone() }
}

fn rollback_from_proto(rollback: pb::Rollback) -> Result<Rollback, DecodeError> {
    let causes = [
        RollbackCause::Requested,
        RollbackCause::DiskFull,
        RollbackCause::LoadFailed,
        RollbackCause::ProbeFailed,
        RollbackCause::Slower,
        RollbackCause::JobsFailed,
        RollbackCause::CanariesLost,
        RollbackCause::TimedOut,
    ];
    let cause = causes.into_iter().find(|cause| *cause as u32 == rollback.cause);
    let cause = required("rollback.cause", cause)?;
    Ok(Rollback { cause, node: optional_node(rollback.node), detail: rollback.detail })
}

fn optional_node(node: u64) -> Option<NodeId> {
    (node != 0).then_some(NodeId(node))
}
